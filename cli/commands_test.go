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

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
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
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		lost := []error{rpc.Refuse(rpc.Errorf(errdefs.ErrUnknown, "leadership was lost"), "", &rpcv1.Unknown{}), rpc.Errorf(errdefs.ErrUnavailable, "election in progress")}
		clitest.OnAnswer(s, func(*controlv1.CreateServiceResponse) (err error) {
			if len(lost) > 0 {
				err, lost = lost[0], lost[1:]
			}
			return err
		})
		created := s.Ctl("service create -d alpine")
		if got, attempts := s.Ctl("service ls -q"), len(clitest.Requests[*controlv1.CreateServiceRequest](s)); got != created[:12]+"\n" || attempts != 3 {
			t.Errorf("got the services %q after %d attempts, want only %q after 3", got, attempts, created)
		}
	})
}

func TestRefusalIsNotRetried(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Fail("CreateService", rpc.RefuseNoLeader([]string{"dev02 (192.0.2.2:2377)"}, 2, 1))
		check(t, s.RunLine("service create -d --no-resolve-image alpine"), 1, "",
			"ctl: The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online.\n",
			"ctl: hint: unreachable managers: dev02 (192.0.2.2:2377); 1 of the 2 needed answer\n")
		if len(s.Calls()) != 2 {
			t.Errorf("calls %v, want the read of the level and one attempt", s.Calls())
		}
	})
}

func TestConflictingServiceUpdateIsRetried(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.OneWeb(nil)
		s.Fail("UpdateService", rpc.Errorf(errdefs.ErrAborted, "update out of sequence"), rpc.Errorf(errdefs.ErrAborted, "update out of sequence"))
		check(t, s.RunLine("service scale -d web=5"), 0, "web scaled to 5\n")
		if got := s.View("web").GetService().GetSpec().GetReplicated().GetReplicas(); got != 5 {
			t.Errorf("%d replicas, want 5", got)
		}
	})
}

func TestConflictingClusterUpdateIsRetried(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("swarm update --cert-expiry 48h")
		s.Fail("UpdateCluster", rpc.Errorf(errdefs.ErrAborted, "update out of sequence"), rpc.Errorf(errdefs.ErrAborted, "update out of sequence"))
		check(t, s.RunLine("swarm update --dead-manager-removal 10m"), 0, "Swarm updated.\n")
		spec := s.Snapshot().Cluster().GetSpec()
		if spec.GetDeadManagerRemoval() != int64(10*time.Minute) || spec.GetCertExpiry() != int64(48*time.Hour) {
			t.Errorf("got settings %v, want the new setting and the existing one", spec)
		}
	})
}

func TestInspectShowsReasonOfDemotion(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		n := proto.CloneOf(s.Snapshot().Node(swarmtest.Num(3)))
		n.RoleReason = "removed from the managers after it had been unreachable for 10m0s"
		s.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}})
		check(t, s.RunLine("node inspect --pretty dev03"), 0,
			"Role:                   worker (removed from the managers after it had been unreachable for 10m0s)\n")
		check(t, s.RunLine("node inspect -f {{.RoleReason}} dev03"), 0, "removed from the managers")
	})
}

func TestTimeoutErrorNamesTheOperation(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		check(t, s.RunLine("service create --name web --replicas 2 --timeout 10s alpine hang"), 1, "\n", "ctl: gave up after 10s waiting for service web to converge: 0 of 2 tasks run\n",
			`ctl: hint: the operation continues in the background; "ctl service ps web" shows its progress`)
	})
}

func TestInterruptDoesNotStopTheOperation(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		ctx, interrupt := context.WithCancel(s.Context())
		time.AfterFunc(clitest.StepTime, interrupt)
		r := s.RunIn(ctx, iostreams.Streams{}, "service", "create", "--name", "web", "alpine")
		check(t, r, 1, "\n", "ctl: interrupted while waiting for service web to converge", "continues in the background")
		s.Await("a running task", func() bool { return s.View("web").GetRunning() == 1 })
	})
}

func TestPromoteWaitsForVoter(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Managers: 2}, func(s *clitest.Swarm) {
		// The node is a member without a vote, as while it receives the log.
		setVote := func(votes bool) {
			s.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: 3, Node: swarmtest.Num(3).Bytes(), Address: "192.0.2.3:2377", Voter: votes, FeatureLevel: featurelevel.Seventh}}})
		}
		check(t, s.RunLine("node promote --detach dev03"), 0, "Node dev03 is being promoted.\n")
		n := proto.CloneOf(s.Snapshot().Node(swarmtest.Num(3)))
		n.Role = modelv1.Role_ROLE_MANAGER
		s.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}})
		setVote(false)
		s.Want("node promote dev03 --timeout 5s", 1, "ctl: gave up after 5s waiting for node dev03 to become a manager\n",
			`ctl: hint: the operation continues in the background; "ctl node ls" shows its progress`)
		check(t, s.RunLine("node promote dev03 --detach"), 0, "Node dev03 is already being promoted.\n")
		check(t, s.RunLine("node ls"), 0, "Learning")
		time.AfterFunc(3*time.Second, func() { setVote(true) })
		r := s.RunLine("node promote dev03")
		if check(t, r, 0, "Node dev03 promoted to a manager in the swarm.\n"); r.Took < 3*time.Second {
			t.Errorf("want a wait for the vote, got %v", r)
		}
		check(t, s.RunLine("node promote dev03"), 0, "Node dev03 is already a manager.\n")
		check(t, s.RunLine("node demote dev03"), 0, "Manager dev03 demoted in the swarm.\n")
		check(t, s.RunLine("node promote dev03"), 0, "Node dev03 promoted to a manager in the swarm.\n")
		check(t, s.RunLine("node demote --detach dev03"), 0, "Manager dev03 is being demoted.\n")
	})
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
		{"a promotion", []error{stranger}, nil, []string{"promote", "dev04"}, 1, "", []string{
			"ctl: cannot tell whether node dev04 was promoted: this node is no longer a manager\n"}, 1},
	} {
		clitest.InSwarm(t, clitest.Config{Managers: 3, Nodes: 4}, func(s *clitest.Swarm) {
			s.Fail("GetNode", tt.get...)
			s.Fail("UpdateNode", tt.update...)
			check(t, s.RunArgs(append([]string{"node"}, tt.args...)...), tt.code, tt.out, tt.stderr...)
			updates := len(clitest.Requests[*controlv1.UpdateNodeRequest](s))
			if updates != tt.updates {
				t.Errorf("%s: got %d calls of UpdateNode, want %d", tt.name, updates, tt.updates)
			}
		})
	}
}

func TestNextHostIsTried(t *testing.T) {
	t.Parallel()
	socket := clitest.InRealTime(t, clitest.Config{}).Listen()
	r := clitest.RunWithoutDaemon(t, iostreams.Streams{}, "--host", "unix:///nonexistent/ctl.sock,unix://"+socket, "node", "ls", "-q")
	check(t, r, 0, swarmtest.Num(1).String()+"\n")
	r = clitest.RunWithoutDaemon(t, iostreams.Streams{}, "--host", "unix:///nonexistent/a.sock,unix:///nonexistent/b.sock", "node", "ls")
	check(t, r, 3, "", "/nonexistent/a.sock", "/nonexistent/b.sock")
}

func TestJoinTokenFromStandardInput(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		r := s.RunLine("swarm join --token-file - 192.0.2.1 <" + clitest.ManagerToken + "\n")
		check(t, r, 0, "This node joined a swarm as a manager.\n")
		r = s.RunLine("swarm join --token-file - 192.0.2.1 <SWMTKN-1-secret")
		check(t, r, 2, "", "ctl: swarm join: token: want 4 parts")
		if strings.Contains(r.Err, "secret") {
			t.Errorf("the error contains the token: %s", r.Err)
		}
		file := fileWith(t, "")
		check(t, s.RunArgs("swarm", "join", "--token-file", file, "192.0.2.1"), 2, "", "ctl: swarm join: "+file+": token: want 4 parts")
	})
}

func TestProgressIsDrawnOnATerminal(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		streams := iostreams.Streams{Terminal: func() (int, bool) { return 80, true }}
		r := s.RunIn(s.Context(), streams, "service", "create", "--name", "web", "--update-monitor", "0s", "alpine")
		check(t, r, 0, "\n", "1/1: running   [==================================================>]\n", "verify: Service converged\n")
	})
}

func TestInfoWarnsOfTwoManagers(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Managers: 2}, func(s *clitest.Swarm) {
		check(t, s.RunLine("info"), 0, " Managers: 2\n", "ctl: warning: this swarm has two managers")
	})
}

func TestInfoWithoutQuorumShowsLocalState(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Fail("GetCluster", rpc.RefuseNoLeader(nil, 2, 1))
		r := s.RunLine("info")
		check(t, r, 0, " Error: The swarm does not have a leader.")
		check(t, r, 0, " Is Manager: true\n ClusterID: ")
	})
}

// TestInfoWithoutQuorumDoesNotWait checks that info does not query the cluster
// through a manager that reports no quorum.
func TestInfoWithoutQuorumDoesNotWait(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Managers: 3, Nodes: 4}, func(s *clitest.Swarm) {
		s.Isolate(true)
		s.Daemon.State.OutOfContact = true
		r := s.RunLine("info")
		check(t, r, 0, " Error: The swarm does not have a leader.", "stale: the last state that this manager received; it lost contact with the quorum about a minute ago")
		check(t, r, 0, " Nodes: 4\n")
		check(t, r, 0, " Quorum Contact: false\n")
		s.Daemon.State.OutOfContact = false // the manager has not noticed the loss yet
		check(t, s.RunLine("info"), 0, " Error: The swarm does not have a leader.")
	})
}

func TestPendingTaskShowsReason(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		const reason = "no suitable node among 3 (3 do not satisfy node.labels.gpu==yes)"
		s.Ctl("service create -d --name web --constraint node.labels.gpu==yes alpine")
		check(t, s.RunLine("service scale web=1 --timeout 5s"), 1, "web scaled to 1\n", "0 of 1 tasks run; 1/1: "+reason+"\n")
		check(t, s.RunLine("service ps --no-trunc web"), 0, `"`+reason+`"`)
	})
}

// The test sets DOCKER_CONFIG in the environment, so it cannot run in parallel.
func TestRegistryCredentialsAreSentOnRequest(t *testing.T) {
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	config := `{"auths":{"r.test":{"username":"bee","password":"honey"},"s.test":{"username":"wasp","password":"sting"}}}`
	if err := os.WriteFile(filepath.Join(os.Getenv("DOCKER_CONFIG"), "config.json"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, step := range []struct{ line, want string }{
			{"create -d --name web --with-registry-auth r.test/app sh -c --with-registry-auth", "r.test bee honey"},
			{"update -d --image r.test/app:2 web", "  "},
			{"update -d --label-add a=b --with-registry-auth web", "r.test bee honey"},
			{"update -d --image s.test/app --with-registry-auth web", "s.test wasp sting"},
			{"update -d --rollback --with-registry-auth web", "r.test bee honey"},
			{"rollback -d web", "  "},
			{"create -d --name other --with-registry-auth t.test/app", "  "},
		} {
			s.ForgetCalls()
			r := s.RunLine("service " + step.line)
			var sent *modelv1.RegistryAuth
			for _, q := range clitest.Requests[*controlv1.CreateServiceRequest](s) {
				sent = q.GetRegistryAuth()
			}
			for _, q := range clitest.Requests[*controlv1.UpdateServiceRequest](s) {
				sent = q.GetRegistryAuth()
			}
			questions := clitest.Requests[*controlv1.ResolveImageRequest](s)
			if asked := slices.Contains(strings.Fields(step.line), "--image") || strings.HasPrefix(step.line, "create"); asked && !proto.Equal(questions[0].GetRegistryAuth(), sent) {
				t.Errorf("%s: the image was resolved with the credentials of %q, want those of %q", step.line, questions[0].GetRegistryAuth().GetUsername(), sent.GetUsername())
			}
			if got := sent.GetRegistry() + " " + sent.GetUsername() + " " + string(sent.GetPassword()); got != step.want || r.Code != 0 {
				t.Errorf("%s: sent %q (exit %d, %s), want %q", step.line, got, r.Code, r.Err, step.want)
			}
			if said := strings.Contains(r.Err, "no credentials for t.test"); said != strings.Contains(step.line, "t.test") || strings.Contains(r.Out+r.Err, "honey") {
				t.Errorf("%s: got stderr %q", step.line, r.Err)
			}
		}
	})
}

func TestUnreachableManagersShowSince(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Managers: 3}, func(s *clitest.Swarm) {
		gone := clitest.Epoch.Add(-3 * time.Minute).UnixNano()
		s.Daemon.State.UnreachableManagers, s.Daemon.State.UnreachableSince = []string{"dev02 (192.0.2.2:2377)"}, []int64{gone}
		check(t, s.RunLine("info"), 0, "  dev02 (192.0.2.2:2377) since 2026-03-01 11:57:00 +0000 UTC\n")
		check(t, s.RunLine("info --format json"), 0, `"UnreachableSince":["2026-03-01T11:57:00Z"]`)
		s.Group.Unreachable[2] = true
		s.Observe(2, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: gone, Message: "no heartbeat"})
		check(t, s.RunLine("node inspect --pretty dev02"), 0, "no heartbeat\n Unreachable since:")
		check(t, s.RunLine("node inspect dev02"), 0, `"UnreachableSince": "`+time.Unix(0, s.Group.MissedSince(2)).UTC().Format(time.RFC3339Nano)+`"`)
	})
}
