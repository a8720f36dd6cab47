package cli_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestExplainPrintsCausesWithTheirCommands(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		check(t, s.RunLine("explain dev01"), 0, "node dev01: no fault found\n")
		s.Ctl("node update --availability drain dev02")
		s.PowerOff(3)
		s.Want("service create --name web --constraint node.role==worker --timeout 2s alpine", 1)
		const text = "web.1: no suitable node among 3 (1 is down, 1 is drained, 1 does not satisfy node.role==worker)\n" +
			"  dev02 is drained\n  dev03 is down\n  dev01 does not satisfy node.role==worker\n  next: ctl node update --availability active dev02\n"
		if got := s.Ctl("explain web"); got != text {
			t.Errorf("output:\n%swant:\n%s", got, text)
		}
		check(t, s.RunLine("explain web --format json"), 0,
			`{"Object":"service web","Findings":[{"Cause":"web.1: no suitable node among 3 (1 is down, 1 is drained, 1 does not satisfy node.role==worker)",`+
				`"Evidence":["dev02 is drained","dev03 is down","dev01 does not satisfy node.role==worker"],"Command":"ctl node update --availability active dev02"}]}`)
		s.Want("explain web db", 2, "ctl: explain: want at most one service, task or node, got 2 arguments\n")
	})
}

func TestExplainDoesNotAdviseABalanceIfNoTaskHasANode(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Want("service create --constraint node.labels.gpu==yes --timeout 1s alpine", 1)
		check(t, s.RunLine("explain dev01"), 0, "node dev01: no fault found\n")
	})
}

func TestExplainAnswersWithoutAQuorum(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Managers: 3}, func(s *clitest.Swarm) {
		s.Want("service create --name web --restart-condition none alpine crash", 1)
		s.Isolate(true)
		s.Daemon.State.UnreachableManagers, s.Daemon.State.UnreachableSince = []string{"dev02 (192.0.2.2:2377)"}, []int64{clitest.Epoch.Add(-3 * time.Minute).UnixNano()}
		const text = "the swarm has no leader, because too few managers respond\n" +
			"  dev02 (192.0.2.2:2377) has not responded since 2026-03-01 11:57 UTC\n" +
			"  dev03 (192.0.2.3:2377) does not respond\n" +
			"  start them again: the command shows on each machine what its daemon reports\n" +
			"  only if their disks are lost: ctl swarm init --force-new-cluster\n" +
			"  next: journalctl -u skep -n 50\n" +
			"web.1: "
		check(t, s.RunLine("explain web"), 0, text, "ctl: stale: the last state that this manager received")
		s.Daemon.State.OutOfContact = true
		s.Daemon.State.UnreachableManagers = append(s.Daemon.State.UnreachableManagers, "dev03 (192.0.2.3:2377)")
		check(t, s.RunLine("explain web"), 0, text, "ctl: stale: the last state that this manager received")

		known := s.Daemon.State.GetUnreachableManagers()
		s.Daemon.State.UnreachableManagers = nil // a leader steps down before it calls its followers unreachable
		if r := s.RunLine("explain web"); !strings.Contains(r.Out, "because too few managers respond") {
			t.Errorf("just after the loss of the quorum: output:\n%swant the managers that the refusal names", r.Out)
		}
		s.Daemon.State.UnreachableManagers = known

		s.Daemon.State.Error = "no session with a manager for 20s" // because there is no leader
		check(t, s.RunLine("explain web"), 0, text, "ctl: stale: the last state that this manager received")
		s.Daemon.State.State, s.Daemon.State.Error = localv1.State_STATE_ERROR, "consensus: it must rejoin"
		const own = "dev01: consensus: it must rejoin\n" +
			"  it knows these managers: 192.0.2.1:2377\n" +
			"  next: journalctl -u skep -n 50\n"
		check(t, s.RunLine("explain self"), 0, own)
		s.Daemon.State.State, s.Daemon.State.Error = localv1.State_STATE_ACTIVE, ""
	})
}

func TestExplainAdvisesAWitnessToTwoManagersWithoutAQuorum(t *testing.T) {
	t.Parallel()
	const advice = "  two managers tolerate no failure; later, let a worker vote: ctl node promote --witness NODE\n"
	clitest.InSwarm(t, clitest.Config{Managers: 2}, func(s *clitest.Swarm) {
		s.Isolate(true)
		check(t, s.RunLine("explain self"), 0, advice)
		s.Isolate(false)
		s.Ctl("node promote --witness dev03")
		s.Isolate(true)
		if got := s.Ctl("explain self"); strings.Contains(got, advice) {
			t.Errorf("with a witness: output:\n%swant no advice to add one", got)
		}
	})
}

func TestExplainAnswersOnALockedManager(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Daemon.State.State, s.Daemon.State.LockNumber, s.Daemon.State.LockSince = localv1.State_STATE_LOCKED, 3, clitest.Epoch.Add(-time.Hour).UnixNano()
		const text = "dev01: this manager is locked, and needs unlock key 3\n" +
			"  the key protects the disk of the manager since 2026-03-01 11:00 UTC\n" +
			"  with autolock, a manager needs the key each time it starts\n" +
			"  a manager that is not locked shows the key: ctl swarm unlock-key\n" +
			"  next: ctl swarm unlock\n"
		check(t, s.RunLine("explain web"), 0, text)
	})
}

func TestExplainAnswersOnAHostWithoutManagers(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{OnWorker: true}, func(s *clitest.Swarm) {
		s.Want("explain self", 1, "this node is not a manager")
		s.Daemon.State.Error = "no session with a manager for 20s; retrying all managers, last error: timeout"
		const text = "dev03: no session with a manager for 20s; retrying all managers, last error: timeout\n" +
			"  it knows these managers: 192.0.2.1:2377\n" +
			"  next: journalctl -u skep -n 50\n"
		check(t, s.RunLine("explain web"), 0, text)
		s.Daemon.State.Witness = true
		check(t, s.RunLine("explain web"), 0, "192.0.2.1:2377\n"+
			"  it is the witness: it stores the log of the swarm and cannot read it, so it cannot replace them\n"+
			"  only if the disks of all managers are lost, restore a backup: ctl swarm restore\n"+
			"  next: journalctl -u skep -n 50\n")
	})
}

func TestExplainWithoutAnObjectBeginsWithTheFullDiskOfTheManager(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Nodes: 1}, func(s *clitest.Swarm) {
		s.SetAvailability("dev01", modelv1.Availability_AVAILABILITY_DRAIN)
		s.Group.DiskErr = syscall.ENOSPC
		wantInOrder(s.T, s.Ctl("explain"), "dev01: its disk is too full for the log of the swarm\n  no space left on device\n", "  next: ctl image prune\nNo services yet.\n")
	})
}

func TestExplainNamesTheHungDiskOfItsManager(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"explain self", "explain"} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Fail("Explain", rpc.RefuseLeftBehind())
			if r := s.RunLine(line); !strings.HasPrefix(r.Out, rpc.LeftBehind) || !strings.Contains(r.Out, "another manager") {
				t.Errorf("%s: got %+v, want the disk and another manager", line, r)
			}
		})
	}
}
