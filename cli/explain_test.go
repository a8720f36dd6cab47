package cli_test

import (
	"strings"
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestExplainPrintsCausesWithTheirCommands(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Explanation = &controlv1.ExplainResponse{Object: "service web", Findings: []*controlv1.Finding{
		{Cause: "web.1: no suitable node among 2 (1 is down, 1 is drained)", Evidence: []string{"dev01 is down", "dev02 is drained"}, Command: "ctl node update --availability active dev02"},
		{Cause: "web.2: task: non-zero exit (1)", Command: "ctl service logs --tail 20 6yjcspe7v581"},
	}}
	const text = "web.1: no suitable node among 2 (1 is down, 1 is drained)\n" +
		"  dev01 is down\n  dev02 is drained\n  next: ctl node update --availability active dev02\n" +
		"web.2: task: non-zero exit (1)\n  next: ctl service logs --tail 20 6yjcspe7v581\n"
	r := clitest.Run(t, s, "explain", "web")
	if r.Code != 0 || r.Out != text {
		t.Errorf("exit %d, output:\n%swant:\n%s", r.Code, r.Out, text)
	}
	check(t, clitest.Run(t, s, "explain", "web", "--format", "json"), 0,
		`{"Object":"service web","Findings":[{"Cause":"web.1: no suitable node among 2 (1 is down, 1 is drained)","Evidence":["dev01 is down","dev02 is drained"],"Command":"ctl node update --availability active dev02"},`)
	check(t, clitest.Run(t, s, "explain", "web", "db"), 2, "", "ctl: explain: want at most one service, task or node, got 2 arguments\n")

	s = clitest.ThreeManagers()
	s.Explanation = &controlv1.ExplainResponse{Object: "node dev01"}
	check(t, clitest.Run(t, s, "explain", "dev01"), 0, "node dev01: no fault found\n")
}

func TestExplainAnswersWithoutAQuorum(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Explanation = &controlv1.ExplainResponse{Object: "service web", Findings: []*controlv1.Finding{{Cause: "web.1: task: non-zero exit (1)", Command: "ctl service logs --tail 20 6yjcspe7v581"}}}
	s.Isolated = true
	s.Daemon.UnreachableManagers, s.Daemon.UnreachableSince = []string{"dev02 (192.0.2.2:2377)"}, []int64{clitest.Ago(3 * time.Minute)}
	const text = "the swarm has no leader, because too few managers respond\n" +
		"  dev02 (192.0.2.2:2377) has not responded since 2026-03-01 11:57 UTC\n" +
		"  dev03 (192.0.2.3:2377) does not respond\n" +
		"  start them again: the command shows on each machine what its daemon reports\n" +
		"  only if their disks are lost: ctl swarm init --force-new-cluster\n" +
		"  next: journalctl -u skep -n 50\n" +
		"web.1: task: non-zero exit (1)\n  next: ctl service logs --tail 20 6yjcspe7v581\n"
	check(t, clitest.Run(t, s, "explain", "web"), 0, text, "ctl: stale: the last state that this manager received")
	s.Daemon.OutOfContact = true
	s.Daemon.UnreachableManagers = append(s.Daemon.UnreachableManagers, "dev03 (192.0.2.3:2377)")
	check(t, clitest.Run(t, s, "explain", "web"), 0, text, "ctl: stale: the last state that this manager received")

	known := s.Daemon.GetUnreachableManagers()
	s.Daemon.UnreachableManagers = nil // a leader steps down before it calls its followers unreachable
	if r := clitest.Run(t, s, "explain", "web"); !strings.Contains(r.Out, "because too few managers respond") {
		t.Errorf("just after the loss of the quorum: output:\n%swant the managers that the refusal names", r.Out)
	}
	s.Daemon.UnreachableManagers = known

	s.Daemon.Error = "no session with a manager for 20s" // because there is no leader
	check(t, clitest.Run(t, s, "explain", "web"), 0, text, "ctl: stale: the last state that this manager received")
	s.Daemon.State, s.Daemon.Error = localv1.State_STATE_ERROR, "consensus: it must rejoin"
	const own = "dev01: consensus: it must rejoin\n" +
		"  it knows these managers: 192.0.2.1:2377, 192.0.2.2:2377, 192.0.2.3:2377\n" +
		"  next: journalctl -u skep -n 50\n"
	check(t, clitest.Run(t, s, "explain", "self"), 0, own)
	s.Daemon.State, s.Daemon.Error = localv1.State_STATE_ACTIVE, ""

	const advice = "  two managers tolerate no failure; later, let a worker vote: ctl node promote --witness NODE\n"
	for witness, want := range map[string]bool{"": true, "dev10": false} {
		s.Cluster.Managers, s.Cluster.Witness = 2, witness
		if r := clitest.Run(t, s, "explain", "web"); strings.Contains(r.Out, advice) != want {
			t.Errorf("two managers and the witness %q: output:\n%swant the advice to add one: %v", witness, r.Out, want)
		}
	}
}

func TestExplainAnswersOnALockedManager(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Daemon.State, s.Daemon.LockNumber, s.Daemon.LockSince = localv1.State_STATE_LOCKED, 3, clitest.Ago(time.Hour)
	const text = "dev01: this manager is locked, and needs unlock key 3\n" +
		"  the key protects the disk of the manager since 2026-03-01 11:00 UTC\n" +
		"  with autolock, a manager needs the key each time it starts\n" +
		"  a manager that is not locked shows the key: ctl swarm unlock-key\n" +
		"  next: ctl swarm unlock\n"
	check(t, clitest.Run(t, s, "explain", "web"), 0, text)
}

func TestExplainAnswersOnAHostWithoutManagers(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Daemon.Role = modelv1.Role_ROLE_WORKER
	stranger := rpc.RefuseNotManager(s.Daemon.GetManagerAddresses())
	s.Fail["Explain self"], s.Fail["Explain web"] = []error{stranger}, []error{stranger}
	check(t, clitest.Run(t, s, "explain", "self"), 1, "", "this node is not a manager", "192.0.2.2:2377")
	s.Daemon.Error = "no session with a manager for 20s; retrying all managers, last error: timeout"
	const text = "dev01: no session with a manager for 20s; retrying all managers, last error: timeout\n" +
		"  it knows these managers: 192.0.2.1:2377, 192.0.2.2:2377, 192.0.2.3:2377\n" +
		"  next: journalctl -u skep -n 50\n"
	check(t, clitest.Run(t, s, "explain", "web"), 0, text)
	s.Daemon.Witness, s.Fail["Explain web"] = true, []error{stranger}
	check(t, clitest.Run(t, s, "explain", "web"), 0, "192.0.2.3:2377\n"+
		"  it is the witness: it stores the log of the swarm and cannot read it, so it cannot replace them\n"+
		"  only if the disks of all managers are lost, restore a backup: ctl swarm restore\n"+
		"  next: journalctl -u skep -n 50\n")
}

func TestExplainWithoutAnObjectBeginsWithTheFullDiskOfTheManager(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Nodes, s.Services, s.Tasks = s.Nodes[:1], nil, nil
	s.Explanation = &controlv1.ExplainResponse{Findings: []*controlv1.Finding{
		{Cause: hostfault.FullDisk("dev01"), Evidence: []string{"all images: 9GiB"}, Command: "ctl image prune"},
		{Cause: "dev01: it is drained"},
	}}
	check(t, clitest.Run(t, s, "explain"), 0, "dev01: its disk is too full for the log of the swarm\n  all images: 9GiB\n  next: ctl image prune\nNo services yet.\n")
}

func TestExplainNamesTheHungDiskOfItsManager(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"explain self", "explain"} {
		s := clitest.ThreeManagers()
		s.Explanation = &controlv1.ExplainResponse{Object: "node dev01"}
		s.Fail = map[string][]error{"Explain self": {rpc.RefuseLeftBehind()}}
		if r := clitest.Run(t, s, strings.Fields(line)...); !strings.HasPrefix(r.Out, rpc.LeftBehind) || !strings.Contains(r.Out, "another manager") {
			t.Errorf("%s: got %+v, want the disk and another manager", line, r)
		}
	}
}
