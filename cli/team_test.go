package cli_test

import (
	"slices"
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
)

func TestAnAdoptionOrAReleaseListsItsObjectsAndAsksOrWarns(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, team  string
		answer      string // empty: there is no terminal
		listed      int
		asked, done bool
	}{
		{"a script", "ping", "", 1, false, true},
		{"yes", "ping", "y\n", 1, true, true},
		{"no answer", "ping", "\n", 1, true, false},
		{"no objects", "shop", "\n", 0, false, true},
	} {
		for command, method := range map[string]string{"create": "CreateTeam", "rm": "RemoveTeam"} {
			s, streams := clitest.ThreeManagers().AddPing(), iostreams.Streams{}
			if tt.answer != "" {
				streams = onTerminal(strings.NewReader(tt.answer))
			}
			r := clitest.RunIn(t, t.Context(), s, streams, "team", command, tt.team)
			done := slices.Contains(s.Calls, method)
			if strings.Count(r.Err, "service ping\n") != tt.listed || strings.Contains(r.Err, "[y/N]") != tt.asked || done != tt.done {
				t.Errorf("%s, %s: done %v with the messages %q; want listed %d, asked %v, done %v", command, tt.name, done, r.Err, tt.listed, tt.asked, tt.done)
			}
			if strings.Contains(r.Err, "warning") != (tt.answer == "") {
				t.Errorf("%s, %s: got the messages %q, want a warning only without a terminal", command, tt.name, r.Err)
			}
		}
	}
}

func TestAReleaseCountsServices(t *testing.T) {
	t.Parallel()
	check(t, clitest.Run(t, clitest.ThreeManagers().AddPing(), "team", "rm", "ping"), 0, "", "will release 1 service:")
}
