package cli_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

func TestTeamCreateShowsWhatItAdoptsAndAsksOnATerminal(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, team     string
		streams        iostreams.Streams
		listed         int
		asked, created bool
	}{
		{"a script", "ping", iostreams.Streams{}, 1, false, true},
		{"yes", "ping", onTerminal(strings.NewReader("y\n")), 1, true, true},
		{"no answer", "ping", onTerminal(strings.NewReader("\n")), 1, true, false},
		{"nothing to adopt", "shop", onTerminal(strings.NewReader("")), 0, false, true},
	} {
		s := clitest.ThreeManagers().AddPing()
		r := clitest.RunIn(t, t.Context(), s, tt.streams, "team", "create", tt.team)
		created := slices.Contains(s.Calls, "CreateTeam")
		if strings.Count(r.Err, "service ping\n") != tt.listed || strings.Contains(r.Err, "[y/N]") != tt.asked || created != tt.created {
			t.Errorf("%s: created %v with the messages %q; want listed %d, asked %v, created %v", tt.name, created, r.Err, tt.listed, tt.asked, tt.created)
		}
	}
}
