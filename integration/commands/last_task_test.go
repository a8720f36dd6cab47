package commands

import (
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
)

// wantServing checks that a task of s_app still serves after the crash loops have become visible.
func wantServing(s *clitest.Swarm) {
	s.Helper()
	time.Sleep(30 * time.Second)
	if got := s.View("s_app").GetStatus(); got.GetDown() {
		s.Errorf("want a task that serves, got %d of %d: %s", got.GetReady(), got.GetDesired(), got.GetCause())
	}
}

func TestARollbackToABrokenVersionKeepsTheLastTask(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		with("--replicas 3 --network isolated")(s)
		s.Want(update+"--args crash s_app", 1)
		s.Ctl("service rollback s_app")
		s.Want("service rollback --timeout 1m s_app", 1)
		wantServing(s)
	})
}

func TestATaskWithoutProofDoesNotReplaceTheLastTask(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--update-parallelism 2", "--update-parallelism 2 --update-order start-first", "--update-max-failure-ratio 0.5"} {
		t.Run(flags, func(t *testing.T) {
			clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
				with("--replicas 2 --network isolated " + flags)(s)
				s.Want(update+"--args crash s_app", 1)
				wantServing(s)
			})
		})
	}
}

func TestAMistypedConstraintKeepsAGlobalTask(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		with(global)(s)
		s.Want(update+"--constraint-add node.labels.edeg==true s_app", 1, "the tasks of the previous version keep running")
		wantServing(s)
		s.Ctl(update + "--constraint-rm node.labels.edeg==true --constraint-add node.role==worker s_app")
		s.Want(update+"--constraint-rm node.role==worker --constraint-add node.role==manager --args missing s_app", 1)
		wantServing(s)
		s.Ctl(update + "--args serve s_app")
		s.Await("one task", func() bool { return s.View("s_app").GetStatus().GetActive() == 1 })
	})
}

func TestAnUpdateToAProgramOnLoopbackKeepsATaskThatClientsReach(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--replicas 3", "--replicas 2 --update-order start-first", global} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			with(flags + " --network isolated --publish 8080:80")(s)
			s.Want(update+"--args loopback s_app", 1, "update paused", "listens on a published port only on loopback")
			time.Sleep(time.Minute)
			if got := s.View("s_app").GetStatus(); got.GetOutdated() == 0 {
				t.Errorf("%s: got %v, want a task of the former version", flags, got)
			}
			s.Ctl("service rollback s_app")
			s.Ctl("service update --timeout 3m --args init s_app")
		})
	}
}
