package cli_test

import (
	"fmt"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
)

func TestServiceFenceShowsTheNewestToken(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Managers: 3}, func(s *clitest.Swarm) {
		s.Ctl("service create --name db --replicas 2 --exclusive postgres")
		s.Ctl("service update --force db")
		want := map[uint64]uint64{}
		for task := range s.Snapshot().Tasks() {
			if !task.Terminal() {
				want[task.Slot] = task.CreatedIndex
			}
		}
		s.Want("service update --args missing db", 1) // a newer task is held, and never starts
		for slot := uint64(1); slot <= 2; slot++ {
			check(t, s.RunLine(fmt.Sprint("service fence db.", slot)), 0, fmt.Sprintln(want[slot]))
		}
		s.Want("service fence db.3", 1, "service db has no replica 3")
		for _, arg := range []string{"db", "db.", "db.0", ".1", "db.one"} {
			s.Want("service fence "+arg, 2, "want SERVICE.REPLICA, such as db.1")
		}
	})
}

func TestSwarmUpdateSetsTheExclusiveGracePeriod(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		check(t, s.RunLine("swarm update --exclusive-grace 1m"), 0, "Swarm updated.\n")
		if got := s.Snapshot().Cluster().GetSpec().GetExclusiveGrace(); got != 60_000_000_000 {
			t.Errorf("exclusive grace period %d ns, want a minute", got)
		}
		check(t, s.RunLine("info"), 0, "Exclusive Grace Period: 1m")
		for _, text := range []string{"1ms", "2h", "-1s", "x"} {
			check(t, s.RunArgs("swarm", "update", "--exclusive-grace="+text), 2, "", "--exclusive-grace")
		}
	})
}
