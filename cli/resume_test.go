package cli_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
)

// pause creates the service ping with the program first, and updates it to the program second. With rollback, it then rolls back. The last
// step must fail, and pause returns its result.
func pause(s *clitest.Swarm, first, second string, rollback bool) clitest.Result {
	s.Helper()
	s.RunLine("service create --name ping --timeout 10s alpine " + first) // it fails with some programs
	last := "service update --args " + second + " ping"
	if rollback {
		s.Ctl(last)
		last = "service rollback ping"
	}
	return s.Want(last, 1, "paused")
}

func TestAResumedUpdateThatIsPausedAgainIsReported(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		first, second string
		rollback      bool
		want          string
	}{{"serve", "missing", false, "service update paused: "}, {"missing", "serve", true, "service rollback paused: "}} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			pause(s, tt.first, tt.second, tt.rollback)
			check(t, s.RunLine("service update -q ping"), 1, "ping\n", tt.want, "no such image")
			check(t, s.RunLine("service scale -q ping=3"), 0, "ping scaled to 3\n", "the update of service ping stays paused")
		})
	}
}

func TestAPausedUpdateSaysWhetherItsServiceIsDown(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		first, second        string
		rollback, down, hint bool
	}{
		"a task serves":          {first: "serve", second: "missing"},
		"the program has failed": {first: "serve", second: "crash", down: true, hint: true},
		"the slot cannot return": {first: "missing", second: "rejected", down: true, hint: true},
		"the slot will return":   {first: "serve", second: "rejected"},
		"a rollback has failed":  {first: "rejected", second: "serve", rollback: true, down: true},
	} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			r := pause(s, tt.first, tt.second, tt.rollback)
			if strings.Contains(r.Err, "service ping is down") != tt.down || strings.Contains(r.Err, "ctl service rollback ping") != tt.hint {
				t.Errorf("%s: got %q; want down %v, rollback %v", name, r.Err, tt.down, tt.hint)
			}
		})
	}
}
