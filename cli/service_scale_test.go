package cli_test

import (
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
)

func TestScalingToZeroWaitsUntilTheTasksHaveStopped(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("service create --quiet --name db --replicas 3 alpine stubborn")
		if r := s.Want("service scale db=2", 0); r.Took > time.Minute {
			t.Errorf("scaling to 2 took %v, want no wait for the task that stops", r.Took)
		}
		s.Want("service scale --timeout 1m db=0", 1, "0 of 0 tasks run, 3 more to stop")
		s.Want("service scale --timeout 2h db=0", 0)
		for task := range s.Snapshot().Tasks() {
			if !task.Terminal() {
				t.Errorf("task %d is %v after the command, want it ended", task.Slot, task.Observed)
			}
		}
	})
}
