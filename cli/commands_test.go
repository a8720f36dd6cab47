package cli_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/testenv"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func check(t *testing.T, r clitest.Result, code int, out string, stderr ...string) {
	t.Helper()
	if r.Code != code || !strings.Contains(r.Out, out) {
		t.Errorf("exit %d, output %q; want %d and %q; stderr:\n%s", r.Code, r.Out, code, out, r.Err)
	}
	for _, s := range stderr {
		if !strings.Contains(r.Err, s) {
			t.Errorf("stderr %q, want it to contain %q", r.Err, s)
		}
	}
}

func TestUnknownOutcomeIsRetried(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Fail["CreateService"] = []error{
		rpc.Refuse(rpc.Errorf(errdefs.ErrUnknown, "leadership was lost"), "", &rpcv1.Unknown{}),
		rpc.Errorf(errdefs.ErrUnavailable, "election in progress"),
	}
	check(t, clitest.Run(t, s, "service", "create", "--name", "web", "-d", "--no-resolve-image", "alpine"), 0, "\n")
	if len(s.Services) != 1 || len(s.Calls) != 4 {
		t.Errorf("got %d services after calls %v, want 1 after the read of the level and 3 attempts", len(s.Services), s.Calls)
	}
}

func TestRefusalIsNotRetried(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Fail["CreateService"] = []error{rpc.RefuseNoLeader([]string{"dev02 (192.0.2.2:2377)"}, 2, 1)}
	check(t, clitest.Run(t, s, "service", "create", "-d", "--no-resolve-image", "alpine"), 1, "",
		"ctl: The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online.\n",
		"ctl: hint: unreachable managers: dev02 (192.0.2.2:2377); 1 of the 2 needed answer\n")
	if len(s.Calls) != 2 {
		t.Errorf("calls %v, want the read of the level and one attempt", s.Calls)
	}
}

func TestConflictingServiceUpdateIsRetried(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	s.Fail["UpdateService"] = []error{rpc.Errorf(errdefs.ErrAborted, "update out of sequence"), rpc.Errorf(errdefs.ErrAborted, "update out of sequence")}
	check(t, clitest.Run(t, s, "service", "scale", "-d", "ping=5"), 0, "ping scaled to 5\n")
	if got := s.Services[0].GetService().GetSpec().GetReplicated().GetReplicas(); got != 5 {
		t.Errorf("%d replicas, want 5", got)
	}
}

func TestConflictingClusterUpdateIsRetried(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Cluster.Cluster.Spec.CertExpiry = int64(48 * time.Hour)
	s.Fail["UpdateCluster"] = []error{rpc.Errorf(errdefs.ErrAborted, "update out of sequence"), rpc.Errorf(errdefs.ErrAborted, "update out of sequence")}
	check(t, clitest.Run(t, s, "swarm", "update", "--dead-manager-removal", "10m"), 0, "Swarm updated.\n")
	spec := s.Cluster.GetCluster().GetSpec()
	if spec.GetDeadManagerRemoval() != int64(10*time.Minute) || spec.GetCertExpiry() != int64(48*time.Hour) {
		t.Errorf("got settings %v, want the new setting and the existing one", spec)
	}
}

func TestInspectShowsReasonOfDemotion(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Nodes[3].Node.RoleReason = "removed from the managers after it had been unreachable for 10m0s"
	check(t, clitest.Run(t, s, "node", "inspect", "--pretty", "dev10"), 0,
		"Role:                   worker (removed from the managers after it had been unreachable for 10m0s)\n")
	check(t, clitest.Run(t, s, "node", "inspect", "-f", "{{.RoleReason}}", "dev10"), 0, "removed from the managers")
}

func TestTimeoutErrorNamesTheOperation(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	s := clitest.ThreeManagers()
	s.KeepPending = true
	r := clitest.Run(t, s, "service", "create", "--name", "web", "--replicas", "2", "--no-resolve-image", "--timeout", "10s", "alpine") // a busy machine needs seconds for the creation
	check(t, r, 1, "\n", "ctl: gave up after 10s waiting for service web to converge: 0 of 2 tasks run\n",
		`ctl: hint: the operation continues in the background; "ctl service ps web" shows its progress`)
}

func TestInterruptDoesNotStopTheOperation(t *testing.T) {
	t.Parallel()
	ctx, interrupt := context.WithCancel(t.Context())
	s := clitest.ThreeManagers()
	s.KeepPending = true
	time.AfterFunc(0, func() {
		for { // the watch is open once the service exists
			waiting := false
			s.Edit(func(s *clitest.Swarm) { waiting = len(s.Calls) > 2 })
			if waiting {
				interrupt()
				return
			}
		}
	})
	r := clitest.RunIn(t, ctx, s, iostreams.Streams{}, "service", "create", "--name", "web", "--no-resolve-image", "alpine")
	check(t, r, 1, "\n", "ctl: interrupted while waiting for service web to converge", "continues in the background")
}

func TestPromoteWaitsForVoter(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	s := clitest.ThreeManagers()
	s.LearnerPolls = 3 // reads before the new manager has its vote
	check(t, clitest.Run(t, s, "node", "promote", "dev10"), 0, "Node dev10 promoted to a manager in the swarm.\n")
	if s.LearnerPolls != 0 {
		t.Errorf("promote returned %d polls before the node is a voter", s.LearnerPolls)
	}
	s.LearnerPolls = 1 << 30
	check(t, clitest.Run(t, s, "node", "demote", "dev10"), 0, "Manager dev10 demoted in the swarm.\n")
	r := clitest.Run(t, s, "node", "promote", "dev10", "--timeout", "5s")
	check(t, r, 1, "", "ctl: gave up after 5s waiting for node dev10 to become a manager\n",
		`ctl: hint: the operation continues in the background; "ctl node ls" shows its progress`)
	// A second request waits again, because the role may be requested but not reached.
	check(t, clitest.Run(t, s, "node", "promote", "dev10", "--timeout", "5s"), 1, "", "ctl: gave up after 5s waiting for node dev10 to become a manager\n")
	check(t, clitest.Run(t, s, "node", "promote", "dev10", "--detach"), 0, "Node dev10 is already being promoted.\n")
	if out := clitest.Run(t, s, "node", "ls").Out; !strings.Contains(out, "Learning") {
		t.Errorf("got this list for a manager without a vote, want the status Learning:\n%s", out)
	}
	s.LearnerPolls = 2
	check(t, clitest.Run(t, s, "node", "promote", "dev10"), 0, "Node dev10 promoted to a manager in the swarm.\n")
	check(t, clitest.Run(t, s, "node", "promote", "dev10"), 0, "Node dev10 is already a manager.\n")
	check(t, clitest.Run(t, s, "node", "demote", "--detach", "dev10"), 0, "Manager dev10 is being demoted.\n")
	check(t, clitest.Run(t, s, "node", "promote", "--detach", "dev10"), 0, "Node dev10 is being promoted.\n")
}

// TestDemoteThroughDemotedManager checks that the error names the result for
// each node, and not only that this node is not a manager.
func TestDemoteThroughDemotedManager(t *testing.T) {
	t.Parallel()
	stranger := rpc.RefuseNotManager([]string{"192.0.2.2:2377"})
	lost := rpc.Refuse(rpc.Errorf(errdefs.ErrUnknown, "the connection broke"), "", &rpcv1.Unknown{})
	for _, tt := range []struct {
		name    string
		get     []error
		update  []error
		args    []string
		code    int
		out     string
		stderr  []string
		updates int
	}{
		{"the manager itself, through the leader", []error{stranger}, nil, []string{"demote", "dev01"}, 0, "Manager dev01 demoted in the swarm.\n", nil, 1},
		{"another node, already requested", []error{stranger}, nil, []string{"demote", "dev02"}, 1, "", []string{
			"ctl: cannot tell whether node dev02 was demoted: this node is no longer a manager\n",
			"ctl: hint: run \"ctl node ls\" on a manager (addresses: 192.0.2.2:2377)\n"}, 1},
		{"the manager itself, then another node", []error{stranger}, []error{nil, stranger}, []string{"demote", "dev01", "dev02"}, 1, "Manager dev01 demoted in the swarm.\n", []string{
			"ctl: node dev02 was not demoted: this node is not a manager\n",
			"ctl: hint: run \"ctl node demote dev02\" on a manager (addresses: 192.0.2.2:2377)\n"}, 2},
		{"another node, with a lost response", nil, []error{lost, stranger}, []string{"demote", "dev02"}, 1, "", []string{
			"ctl: cannot tell whether node dev02 was demoted: this node is no longer a manager\n"}, 2},
		{"a promotion", []error{stranger}, nil, []string{"promote", "dev10"}, 1, "", []string{
			"ctl: cannot tell whether node dev10 was promoted: this node is no longer a manager\n"}, 1},
	} {
		s := clitest.ThreeManagers()
		s.Follower, s.LearnerPolls, s.DemotionPolls = true, 2, 2
		s.Fail["GetNode"], s.Fail["UpdateNode"] = tt.get, tt.update
		check(t, clitest.Run(t, s, append([]string{"node"}, tt.args...)...), tt.code, tt.out, tt.stderr...)
		updates := 0
		for _, c := range s.Calls {
			if c == "UpdateNode" {
				updates++
			}
		}
		if updates != tt.updates {
			t.Errorf("%s: got %d calls of UpdateNode, want %d", tt.name, updates, tt.updates)
		}
	}
}

func TestNextHostIsTried(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	socket, stop, err := s.Listen()
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	r := clitest.Run(t, nil, "--host", "unix:///nonexistent/ctl.sock,unix://"+socket, "node", "ls", "-q")
	check(t, r, 0, "aafxassx3u1qhkhg9y96rbf1b\n")
	r = clitest.Run(t, nil, "--host", "unix:///nonexistent/a.sock,unix:///nonexistent/b.sock", "node", "ls")
	check(t, r, 3, "", "/nonexistent/a.sock", "/nonexistent/b.sock")
}

func TestJoinTokenFromStandardInput(t *testing.T) {
	t.Parallel()
	r := clitest.RunIn(t, t.Context(), clitest.ThreeManagers(), iostreams.Streams{In: strings.NewReader(clitest.ManagerToken + "\n")},
		"swarm", "join", "--token-file", "-", "192.0.2.1")
	check(t, r, 0, "This node joined a swarm as a manager.\n")
	r = clitest.RunIn(t, t.Context(), clitest.ThreeManagers(), iostreams.Streams{In: strings.NewReader("SWMTKN-1-secret")},
		"swarm", "join", "--token-file", "-", "192.0.2.1")
	check(t, r, 2, "", "ctl: swarm join: token: want 4 parts")
	if strings.Contains(r.Err, "secret") {
		t.Errorf("the error contains the token: %s", r.Err)
	}
	file := filepath.Join(t.TempDir(), "empty")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	check(t, clitest.Run(t, clitest.ThreeManagers(), "swarm", "join", "--token-file", file, "192.0.2.1"), 2, "", "ctl: swarm join: "+file+": token: want 4 parts")
}

func TestProgressIsDrawnOnATerminal(t *testing.T) {
	t.Parallel()
	streams := iostreams.Streams{Terminal: func() (int, bool) { return 80, true }}
	r := clitest.RunIn(t, t.Context(), clitest.ThreeManagers(), streams, "service", "create", "--name", "web", "--update-monitor", "0s", "alpine")
	check(t, r, 0, "\n", "1/1: running   [==================================================>]\n", "verify: Service converged\n")
}

func TestInfoWarnsOfTwoManagers(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Cluster.Managers = 2
	check(t, clitest.Run(t, s, "info"), 0, " Managers: 2\n", "ctl: warning: this swarm has two managers")
}

func TestInfoWithoutQuorumShowsLocalState(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Fail["GetCluster"] = []error{rpc.RefuseNoLeader(nil, 2, 1)}
	r := clitest.Run(t, s, "info")
	check(t, r, 0, " Error: The swarm does not have a leader.")
	check(t, r, 0, " Is Manager: true\n ClusterID: ")
}

// TestInfoWithoutQuorumDoesNotWait checks that info does not query the cluster
// through a manager that reports no quorum.
func TestInfoWithoutQuorumDoesNotWait(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Isolated, s.Daemon.OutOfContact = true, true
	r := clitest.Run(t, s, "info")
	check(t, r, 0, " Error: The swarm does not have a leader.", "stale: the last state that this manager received; it lost contact with the quorum about a minute ago")
	check(t, r, 0, " Nodes: 4\n")
	check(t, r, 0, " Quorum Contact: false\n")
	s.Daemon.OutOfContact = false // the manager has not noticed the loss yet
	check(t, clitest.Run(t, s, "info"), 0, " Error: The swarm does not have a leader.")
}

func TestPendingTaskShowsReason(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.KeepPending = true
	s.Add(&modelv1.ServiceSpec{Name: "web", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}},
		&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}})
	s.Edit(func(s *clitest.Swarm) {
		edit(s.Tasks, func(t *controlv1.TaskView) {
			t.Task.Reason, t.Task.Node, t.NodeName = "no suitable node (4 do not meet a constraint)", nil, ""
		})
	})
	check(t, clitest.Run(t, s, "service", "ps", "--no-trunc", "web"), 0, `"no suitable node (4 do not meet a constraint)"`)
	r := clitest.Run(t, s, "service", "scale", "web=1", "--timeout", "5s")
	check(t, r, 1, "web scaled to 1\n", "0 of 1 tasks run; 1/1: no suitable node (4 do not meet a constraint)\n")
}

func edit(tasks []*controlv1.TaskView, change func(*controlv1.TaskView)) {
	for _, t := range tasks {
		change(t)
	}
}

// The test sets DOCKER_CONFIG in the environment, so it cannot run in parallel.
func TestRegistryCredentialsAreSentOnRequest(t *testing.T) {
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	config := `{"auths":{"r.test":{"username":"bee","password":"honey"},"s.test":{"username":"wasp","password":"sting"}}}`
	if err := os.WriteFile(filepath.Join(os.Getenv("DOCKER_CONFIG"), "config.json"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	s := clitest.ThreeManagers()
	for _, step := range []struct{ line, want string }{
		{"create -d --name web --with-registry-auth r.test/app sh -c --with-registry-auth", "r.test bee honey"},
		{"update -d --image r.test/app:2 web", "  "},
		{"update -d --label-add a=b --with-registry-auth web", "r.test bee honey"},
		{"update -d --image s.test/app --with-registry-auth web", "s.test wasp sting"},
		{"update -d --rollback --with-registry-auth web", "r.test bee honey"},
		{"rollback -d web", "  "},
		{"create -d --name other --with-registry-auth t.test/app", "  "},
	} {
		s.ResolveAuth = nil
		r := clitest.Run(t, s, append([]string{"service"}, strings.Fields(step.line)...)...)
		if asked := slices.Contains(strings.Fields(step.line), "--image") || strings.HasPrefix(step.line, "create"); asked && !proto.Equal(s.ResolveAuth, s.Auth) {
			t.Errorf("%s: the image was resolved with the credentials of %q, want those of %q", step.line, s.ResolveAuth.GetUsername(), s.Auth.GetUsername())
		}
		if got := s.Auth.GetRegistry() + " " + s.Auth.GetUsername() + " " + string(s.Auth.GetPassword()); got != step.want || r.Code != 0 {
			t.Errorf("%s: sent %q (exit %d, %s), want %q", step.line, got, r.Code, r.Err, step.want)
		}
		if said := strings.Contains(r.Err, "no credentials for t.test"); said != strings.Contains(step.line, "t.test") || strings.Contains(r.Out+r.Err, "honey") {
			t.Errorf("%s: got stderr %q", step.line, r.Err)
		}
	}
}

func TestUnreachableManagersShowSince(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	gone := clitest.Ago(3 * time.Minute)
	s.Daemon.UnreachableManagers, s.Daemon.UnreachableSince = []string{"dev02 (192.0.2.2:2377)"}, []int64{gone}
	check(t, clitest.Run(t, s, "info"), 0, "  dev02 (192.0.2.2:2377) since 2026-03-01 11:57:00 +0000 UTC\n")
	check(t, clitest.Run(t, s, "info", "--format", "json"), 0, `"UnreachableSince":["2026-03-01T11:57:00Z"]`)
	n := s.Nodes[1]
	n.Manager.UnreachableSince, n.Node.Status.LostSince, n.Node.Status.Message = gone, gone, "no heartbeat"
	n.Node.Status.State = modelv1.NodeState_NODE_STATE_DOWN
	check(t, clitest.Run(t, s, "node", "inspect", "--pretty", "dev02"), 0, "no heartbeat\n Unreachable since:")
	check(t, clitest.Run(t, s, "node", "inspect", "dev02"), 0, `"UnreachableSince": "2026-03-01T11:57:00Z"`)
}
