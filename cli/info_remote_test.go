package cli_test

import (
	"strings"
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const asViewer = modelv1.UserRole_USER_ROLE_VIEWER

// wantLines fails the test unless text contains each of lines as a complete line.
func wantLines(t *testing.T, text string, lines ...string) {
	t.Helper()
	for _, l := range lines {
		if !strings.Contains("\n"+text, "\n"+l+"\n") {
			t.Errorf("the line %q is missing in:\n%s", l, text)
		}
	}
}

func TestRemoteInfoOfViewer(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Nodes[2].Node.Status.State = modelv1.NodeState_NODE_STATE_DOWN
	s.Nodes[2].Manager.Reachability = controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
	s.Nodes[2].Manager.UnreachableSince = clitest.Ago(3 * time.Minute)
	s.Nodes[3].Node.Status = nil
	c := s.RemoteClient(t, asViewer)
	r := c.Run("--context", "far", "info")
	check(t, r, 0, "User: alice (viewer) until 20")
	wantLines(t, r.Out, "Context: far", "Manager: tcp://"+c.Address, "Name: dev01", "Server Version: v0.1.0", "Runtime: containerd 2.3.7, runc 1.5.2",
		"CPUs: 4", "Swarm: active", " NodeID: aafxassx3u1qhkhg9y96rbf1b", " Is Manager: true", " Managers: 3", "  Leader: dev01 (192.0.2.1:2377)",
		" Nodes: 4", "  Ready: 2", "  Down: 1", "  Unknown: 1", " Node Address: 192.0.2.1", " Unreachable Managers:",
		"  dev03 (192.0.2.3:2377) since 2026-03-01 11:57:00 +0000 UTC",
		"Not Available Remotely: state directory, containers, certificate and raft timing: run ctl info on the node itself")
	for _, absent := range []string{"State Directory: ", "Containers: ", "Election Tick", "Error"} {
		if strings.Contains(r.Out, absent) {
			t.Errorf("info contains %q:\n%s", absent, r.Out)
		}
	}
	if strings.Contains(strings.Join(s.Calls, " "), "Info") {
		t.Errorf("got calls %v, want none of the node's local service", s.Calls)
	}
}

func TestRemoteInfoNeedsContext(t *testing.T) {
	t.Parallel()
	c := clitest.ThreeManagers().RemoteClient(t, asViewer)
	check(t, c.Run("--host", "tcp://"+c.Address, "info"), 2, "", "no context is selected")
	check(t, c.Run("context", "use", "far"), 0, "far\n")
	check(t, c.Run("--host", "tcp://"+c.Address, "info", "--format", "{{.Context.User}} {{.Swarm.Leader}} {{.Swarm.States.Ready}}"), 0, "alice dev01 (192.0.2.1:2377) 4\n")
	r := c.Run("info", "--format", "json")
	check(t, r, 0, `"Context":{"Name":"far","User":"alice","Role":"viewer"`)
	if strings.Contains(r.Out, `"Containers"`) || strings.Contains(r.Out, `"StateDir"`) {
		t.Errorf("info contains fields that only the node's socket serves: %s", r.Out)
	}
}

func TestRemoteInfoWithoutQuorumIsStale(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	c := s.RemoteClient(t, asViewer)
	s.Edit(func(s *clitest.Swarm) { s.Isolated = true })
	r := c.Run("--context", "far", "info")
	check(t, r, 0, " Error: tcp://"+c.Address+" has no contact with the quorum\n", "stale: the last state that this manager received; it lost contact with the quorum about a minute ago")
	wantLines(t, r.Out, " Nodes: 4", "  Ready: 4")
}

func TestRemoteVersion(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	c := s.RemoteClient(t, asViewer)
	r := c.Run("--context", "far", "version")
	check(t, r, 0, "Server:\n Name:                  dev01\n Version:               v0.1.0\n Runtime:               containerd 2.3.7, runc 1.5.2\n")
	check(t, c.Run("--context", "far", "version", "--format", "{{.Server.Version}}"), 0, "v0.1.0\n")
	check(t, c.Run("--host", "tcp://127.0.0.1:1", "version"), 0, "Client:\n", "server: ")
}

func TestWrongClockIsReportedBeforeChanges(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.ClockAhead = 3 * time.Hour
	c := s.RemoteClient(t, modelv1.UserRole_USER_ROLE_ROTATOR)
	for _, args := range [][]string{{"swarm", "ca", "--rotate"}, {"swarm", "unlock-key", "--rotate", "-q"}, {"swarm", "join-token", "--rotate", "-q", "worker"}} {
		r := c.Run(append([]string{"--context", "far"}, args...)...)
		check(t, r, 3, "", "no manager of the swarm answers: tcp://"+c.Address+": certificate of ", " expired at ", " and the local clock shows "+time.Now().UTC().Format("2006-01-02T"))
	}
	if len(s.Calls) > 0 {
		t.Errorf("got calls %v, want none", s.Calls)
	}
}

func TestRefusalNamesRequiredRole(t *testing.T) {
	t.Parallel()
	c := clitest.ThreeManagers().AddPing().RemoteClient(t, asViewer)
	check(t, c.Run("--context", "far", "service", "scale", "-d", "ping=5"), 1, "",
		"ctl: the role operator is required to change a service, and user alice is a viewer\n",
		"ctl: hint: ask an admin for a user who has it: ctl user create NAME --role operator -o FILE\n")
}

func TestAManagerWithAnUnknownRootIsARefusalThatNamesANewContext(t *testing.T) {
	t.Parallel()
	c, restored := clitest.ThreeManagers().RemoteClient(t, asViewer), clitest.ThreeManagers().RemoteClient(t, asViewer)
	check(t, c.Run("--context", "far", "--host", "tcp://"+restored.Address, "node", "ls"), 1, "", "another root CA", "ctl user renew ")
}
