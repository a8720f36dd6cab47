package cli_test

import (
	"strings"
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/manager/control/swarmtest"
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
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		s.PowerOff(3)
		s.Group.Unreachable[3] = true
		s.Silence(4)
		c := s.Client("alice", asViewer)
		r := c.Run("--context far info")
		check(s.T, r, 0, "User: alice (viewer) until 20")
		wantLines(s.T, r.Out, "Context: far", "Manager: tcp://"+clitest.ManagerAddress, "Name: dev01", "Server Version: v0.5.0", "Runtime: containerd 2.3.7, runc 1.5.2",
			"CPUs: 1", "Swarm: active", " NodeID: "+swarmtest.Num(1).String(), " Is Manager: true", " Managers: 3", "  Leader: dev01 (192.0.2.1:2377)",
			" Nodes: 4", "  Ready: 2", "  Down: 1", "  Unknown: 1", " Node Address: 192.0.2.1", " Unreachable Managers:",
			"  dev03 (192.0.2.3:2377) since "+time.Unix(0, s.Group.MissedSince(3)).UTC().String(),
			"Not Available Remotely: state directory, containers, certificate and raft timing: run ctl info on the node itself")
		for _, absent := range []string{"State Directory: ", "Containers: ", "Election Tick", "Error"} {
			if strings.Contains(r.Out, absent) {
				s.Errorf("info contains %q:\n%s", absent, r.Out)
			}
		}
		if strings.Contains(strings.Join(s.Calls(), " "), "Info") {
			s.Errorf("got calls %v, want none of the node's local service", s.Calls())
		}
	})
}

func TestRemoteInfoNeedsContext(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		c := s.Client("alice", asViewer)
		check(s.T, c.RunArgs("--host", "tcp://"+clitest.ManagerAddress, "info"), 2, "", "no context is selected")
		check(s.T, c.Run("context use far"), 0, "far\n")
		check(s.T, c.RunArgs("--host", "tcp://"+clitest.ManagerAddress, "info", "--format", "{{.Context.User}} {{.Swarm.Leader}} {{.Swarm.States.Ready}}"), 0, "alice dev01 (192.0.2.1:2377) 4\n")
		r := c.Run("info --format json")
		check(s.T, r, 0, `"Context":{"Name":"far","User":"alice","Role":"viewer"`)
		if strings.Contains(r.Out, `"Containers"`) || strings.Contains(r.Out, `"StateDir"`) {
			s.Errorf("info contains fields that only the node's socket serves: %s", r.Out)
		}
	})
}

func TestRemoteInfoWithoutQuorumIsStale(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		c := s.Client("alice", asViewer)
		s.Isolate(true)
		r := c.Run("--context far info")
		check(s.T, r, 0, " Error: tcp://"+clitest.ManagerAddress+" has no contact with the quorum\n", "stale: the last state that this manager received; it lost contact with the quorum about a minute ago")
		wantLines(s.T, r.Out, " Nodes: 4", "  Ready: 4")
	})
}

func TestRemoteVersion(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		c := s.Client("alice", asViewer)
		r := c.Run("--context far version")
		check(s.T, r, 0, "Server:\n Name:                  dev01\n Version:               v0.5.0\n Runtime:               containerd 2.3.7, runc 1.5.2\n")
		check(s.T, c.Run("--context far version --format {{.Server.Version}}"), 0, "v0.5.0\n")
		check(s.T, c.Run("--host tcp://127.0.0.1:1 version"), 0, "Client:\n", "server: ")
	})
}

func TestWrongClockIsReportedBeforeChanges(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Ctl("swarm update --manager-cert-expiry 1h")
		s.RenewAt(time.Now().Add(-3 * time.Hour))
		s.ForgetCalls()
		c := s.Client("alice", modelv1.UserRole_USER_ROLE_ROTATOR)
		for _, args := range [][]string{{"swarm", "ca", "--rotate"}, {"swarm", "unlock-key", "--rotate", "-q"}, {"swarm", "join-token", "--rotate", "-q", "worker"}} {
			r := c.RunArgs(append([]string{"--context", "far"}, args...)...)
			check(s.T, r, 3, "", "no manager of the swarm answers: tcp://"+clitest.ManagerAddress+": certificate of ", " expired at ", " and the local clock shows "+time.Now().UTC().Format("2006-01-02T"))
		}
		if len(s.Calls()) > 0 {
			s.Errorf("got calls %v, want none", s.Calls())
		}
	})
}

func TestRefusalNamesRequiredRole(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Ctl("service create -d --name ping alpine")
		c := s.Client("alice", asViewer)
		check(s.T, c.Run("--context far service scale -d ping=5"), 1, "",
			"ctl: the role operator is required to change a service, and user alice is a viewer\n",
			"ctl: hint: ask an admin for a user who has it: ctl user create NAME --role operator -o FILE\n")
	})
}

func TestAManagerWithAnUnknownRootIsARefusalThatNamesANewContext(t *testing.T) {
	t.Parallel()
	c := clitest.InRealTime(t, clitest.Config{CA: true}).Client("alice", asViewer)
	c.Swarm = clitest.InRealTime(t, clitest.Config{CA: true}).Client("alice", asViewer).Swarm // restored with another root
	check(t, c.Run("--context far node ls"), 1, "", "locked out by a root rotation or a restore", "ctl user renew ")
}
