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

func TestAScaleDownDoesNotMonitorTheTasksAgain(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("service create --quiet --name web --replicas 5 --update-monitor 1m nginx")
		for _, line := range []string{"service scale web=4", "service update --replicas 3 web"} {
			if r := s.Want(line, 0); r.Took > time.Second {
				t.Errorf("%s took %v, want no monitoring", line, r.Took)
			}
		}
		s.Ctl("service create --detach --name young --replicas 5 --update-monitor 1m nginx")
		for _, line := range []string{"service scale young=4", "service scale web=4", "service update --replicas 2 --label-add a=b web"} {
			if r := s.Want(line, 0); r.Took < 55*time.Second {
				t.Errorf("%s took %v, want the monitoring time", line, r.Took)
			}
		}
	})
}

func TestAScaleMonitorsSeveralServicesTogether(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, name := range []string{"a", "b", "c"} {
			s.Ctl("service create --quiet --update-monitor 1m --name " + name + " nginx")
		}
		if r := s.Want("service scale a=2 b=2 c=2", 0, "overall progress: 3 out of 3 services"); r.Took < time.Minute || r.Took > 70*time.Second {
			t.Errorf("the command took %v, want one monitoring time", r.Took)
		}
		check(s.T, s.RunLine("service scale a=3 missing=1 c=3"), 1, "a scaled to 3\nc scaled to 3\n", "2 out of 2 services", "service missing not found")
	})
}
