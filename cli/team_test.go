package cli_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

// createForTeam creates a service that follows the default rules of a team.
const createForTeam = "service create -d --name web --constraint node.role==worker --limit-memory 64m --network web --userns private alpine"

func TestAnAdoptionOrAReleaseListsItsObjectsAndAsksOrWarns(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, team  string
		answer      string // empty: there is no terminal
		listed      int
		asked, done bool
	}{
		{"a script", "web", "", 1, false, true},
		{"yes", "web", "y\n", 1, true, true},
		{"no answer", "web", "\n", 1, true, false},
		{"no objects", "shop", "\n", 0, false, true},
	} {
		for _, command := range []string{"create", "rm"} {
			clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
				s.Network("web")
				s.Ctl(createForTeam)
				if command == "rm" {
					s.Ctl("team create " + tt.team)
				}
				var streams iostreams.Streams
				if tt.answer != "" {
					streams = onTerminal(strings.NewReader(tt.answer))
				}
				r := s.RunIn(s.Context(), streams, "team", command, tt.team)
				done := (s.RunLine("team inspect "+tt.team).Code == 0) == (command == "create")
				if strings.Count(r.Err, "service web\n") != tt.listed || strings.Contains(r.Err, "[y/N]") != tt.asked || done != tt.done {
					t.Errorf("%s, %s: done %v with the messages %q; want listed %d, asked %v, done %v", command, tt.name, done, r.Err, tt.listed, tt.asked, tt.done)
				}
				if isWarned := regexp.MustCompile("warning: the (team's operators|released services)").MatchString(r.Err); isWarned != (tt.answer == "") {
					t.Errorf("%s, %s: got the messages %q, want a warning only without a terminal", command, tt.name, r.Err)
				}
			})
		}
	}
}

func TestAReleaseCountsServices(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Network("web")
		s.Ctl(createForTeam)
		s.Ctl("team create web")
		s.Want("team rm web", 0, "will release 1 service:")
	})
}
