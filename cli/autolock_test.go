package cli_test

import (
	"testing"

	"github.com/skep-project/skep/cli/clitest"
)

func TestTurningAutolockOffNamesTheManagersThatStillNeedTheKey(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Managers: 3}, func(s *clitest.Swarm) {
		s.Ctl("swarm update --autolock")
		s.Group.Unreachable[3] = true
		shows(s, "swarm update --autolock=false", "Swarm updated.\n", "ctl: warning: keep the unlock key", "once more: dev03\n")
		if r := s.RunLine("swarm update --autolock=false"); r.Code != 0 || r.Err != "" {
			s.Errorf("without autolock before: got %+v, want no warning", r)
		}
	})
}
