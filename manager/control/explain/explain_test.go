package explain_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/controltest"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// world is a swarm with the whole control API.
type world struct{ *controltest.World }

var num, web, newRequestID = swarmtest.Num, swarmtest.Web, swarmtest.NewRequestID

func newWorld(t *testing.T, managers byte) *world { return &world{controltest.NewWorld(t, managers)} }

// certify gives node n a certificate, and revokes those up to the generation.
func (w *world) certify(n byte, c *modelv1.Certificate, revoked uint64) {
	w.Helper()
	node := proto.CloneOf(w.Snapshot().Node(num(n)))
	node.Current, node.Revoked = c, revoked
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: node}})
}

// silence makes node n leave every question unanswered, while the state still shows it as ready.
func (w *world) silence(n byte) {
	w.SetCallNode(func(_ context.Context, node id.ID, _ dispatchv1.StreamKind, _, _ proto.Message) error {
		if node == num(n) {
			return rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s has not answered for 4s", display.NodeName(w.Snapshot().Node(node)))
		}
		return nil
	})
}

func TestExplainNamesTheLastFailureWhileTheNextTaskIsPrepared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // the failure is recent
		w := newWorld(t, 1)
		service := w.Create(web())
		const failure = "volume data: mount /srv/wrong (type none): no such file or directory"
		w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: num(50).Bytes(), Service: service.Bytes(), Revision: 1, Slot: 1, Node: num(1).Bytes(), Desired: taskstate.Shutdown,
		}}}, &logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
			Task: num(50).Bytes(), Node: num(1).Bytes(), Status: &modelv1.TaskStatus{State: taskstate.Rejected, Error: failure},
		}}})
		w.Task(51, service, 1, 1, taskstate.Preparing)
		resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "web"})
		if err != nil || len(resp.GetFindings()) == 0 || !strings.Contains(strings.Join(resp.GetFindings()[0].GetEvidence(), "\n"), failure) {
			t.Errorf("%v, %v; want the failure of the last task", resp, err)
		}
	})
}

// TestExplainNamesTheFaultFirst makes one fault at a time in a swarm of three nodes.
func TestExplainNamesTheFaultFirst(t *testing.T) {
	t.Parallel()
	ready, drain := modelv1.NodeState_NODE_STATE_READY, modelv1.Availability_AVAILABILITY_DRAIN
	ago := func(w *world, d time.Duration) int64 { return w.Snapshot().Now().Add(-d).UnixNano() }
	for _, tt := range []struct {
		name  string
		fault func(*world)
		ref   string
		// cause and command are the beginnings of the first finding.
		cause, command string
	}{
		{name: "no fault", ref: "web", fault: func(w *world) { w.ThreeWebs(nil); w.Settle(nil) }},
		{name: "drained nodes", ref: "web", cause: "web.1, web.2, web.3: no suitable node among 3 (3 are drained)", command: "ctl node update --availability active dev01",
			fault: func(w *world) {
				for _, node := range []string{"dev01", "dev02", "dev03"} {
					w.SetAvailability(node, drain)
				}
				w.ThreeWebs(nil)
				w.Settle(nil)
			}},
		{name: "constraint that no node satisfies", ref: "web.2", cause: "web.2: no suitable node among 3 (3 do not satisfy node.labels.zone==a)", command: "ctl node update --label-add zone=a NODE",
			fault: func(w *world) {
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
					req.Template.Placement = &modelv1.Placement{Constraints: []string{"node.labels.zone==a"}}
				})
				w.Settle(nil)
			}},
		{name: "device that no node offers", ref: "web.1", cause: "web.1: no suitable node among 3 (3 do not offer device /dev/fuse)", command: "ctl node inspect --pretty dev01",
			fault: func(w *world) {
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
					req.Template.Container.Devices = []*modelv1.Device{{Source: "/dev/fuse"}}
				})
				w.Settle(nil)
			}},
		{name: "generic resource that no node has", ref: "web.1", cause: "web.1: no suitable node among 3 (3 have less than 2 gpu free)", command: "ctl service update --generic-resource-add KIND=NUMBER web",
			fault: func(w *world) {
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
					req.Template.Reservations = &modelv1.Resources{Generic: map[string]int64{"gpu": 2}}
				})
				w.Settle(nil)
			}},
		{name: "program that ends", ref: "web", cause: "web.1, web.2, web.3: task: non-zero exit (1)", command: "ctl service logs --tail 20 ",
			fault: func(w *world) {
				w.ThreeWebs(nil)
				w.Settle(swarmtest.Ends(taskstate.Failed, "task: non-zero exit (1)"))
			}},
		{name: "program without memory", ref: "web", cause: "web.1, web.2, web.3: task: non-zero exit (137): out of memory", command: "ctl service update --limit-memory SIZE web",
			fault: func(w *world) {
				w.ThreeWebs(nil)
				w.Settle(swarmtest.Ends(taskstate.Failed, "task: non-zero exit (137): out of memory"))
			}},
		{name: "missing image", ref: "web", cause: "web.1, web.2, web.3: no such image alpin", command: "ctl service update --image IMAGE web",
			fault: func(w *world) {
				w.ThreeWebs(nil)
				w.Settle(swarmtest.Ends(taskstate.Rejected, "no such image alpin: registry docker.io does not have it"))
			}},
		{name: "private image", ref: "web", cause: "web.1, web.2, web.3: image app: registry r.test refuses", command: "ctl service update --with-registry-auth web",
			fault: func(w *world) {
				w.ThreeWebs(nil)
				w.Settle(swarmtest.Ends(taskstate.Rejected, "image app: registry r.test refuses anonymous pulls"))
			}},
		{name: "registry without TLS", ref: "web", cause: "web.1, web.2, web.3: image r.test/app: registry r.test", command: "vi /etc/containerd/certs.d/REGISTRY/hosts.toml",
			fault: func(w *world) {
				w.ThreeWebs(nil)
				w.Settle(swarmtest.Ends(taskstate.Rejected, `image r.test/app: registry r.test: request to r.test: http: server gave HTTP response to HTTPS client; `+
					`to allow plain HTTP, write server = "http://r.test" into /etc/containerd/certs.d/r.test/hosts.toml on each node`))
			}},
		{name: "health check", ref: "web.1", cause: "web.1: it started on dev01 less than a second ago, but is not healthy yet", command: "ctl service logs --tail 20 ",
			fault: func(w *world) { w.ThreeWebs(nil); w.Settle(swarmtest.Ends(taskstate.Starting, "")) }},
		{name: "image pull", ref: "web.1", cause: "web.1: dev01 has been preparing its container for less than a second", command: "ctl service ps web",
			fault: func(w *world) { w.ThreeWebs(nil); w.Settle(swarmtest.Ends(taskstate.Preparing, "")) }},
		{name: "lost node", ref: "web", cause: "web.1: no contact with its node dev01 for 8 seconds", command: "ctl explain dev01",
			fault: func(w *world) {
				w.ThreeWebs(nil)
				w.Settle(nil)
				w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN, LostSince: ago(w, 8*time.Second)})
			}},
		{name: "no replicas", ref: "web", cause: "web: its number of replicas is 0", command: "ctl service scale web=1",
			fault: func(w *world) {
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) { req.Spec.GetReplicated().Replicas = 0 })
			}},
		{name: "no replicas, with a minimum", ref: "web", cause: "web: its number of replicas is 0", command: "ctl service scale web=3",
			fault: func(w *world) {
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) { req.Spec.MinAvailable = new(uint64(2)) })
				if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = 0 }); err != nil {
					w.Fatal(err)
				}
			}},
		{name: "paused update", ref: "web", cause: "web: update paused: task ", command: "ctl service logs --tail 20 ",
			fault: func(w *world) {
				w.ThreeWebs(nil)
				w.Settle(nil)
				if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Image = "alpine:2" }); err != nil {
					w.Fatal(err)
				}
				w.Settle(func(t *store.Task) *modelv1.TaskStatus {
					if t.Revision == 2 {
						return &modelv1.TaskStatus{State: taskstate.Failed, Error: "task: non-zero exit (1)"}
					}
					return &modelv1.TaskStatus{State: taskstate.Running}
				})
			}},
		{name: "failed job", ref: "backup", cause: "backup: run 1 failed: 3 of 3 tasks failed", command: "ctl service logs --tail 20 backup",
			fault: func(w *world) {
				req := swarmtest.Backup(nil)
				req.Spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE}
				w.Create(req)
				w.Settle(swarmtest.Ends(taskstate.Failed, "task: non-zero exit (1)"))
			}},
		{name: "schedule", ref: "backup", cause: "backup: it has not run yet", command: "ctl service inspect --pretty backup",
			fault: func(w *world) { w.Create(swarmtest.Backup(swarmtest.Nightly())); w.Settle(nil) }},
		{name: "pinned volume on a node that is down", ref: "web", cause: "web.1: volume data is on dev01, which is down", command: "ctl explain dev01",
			fault: func(w *world) {
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
					req.Spec.GetReplicated().Replicas = 1
					req.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data", VolumeOptions: map[string]string{"pin": "true"}}}
				})
				w.Settle(nil)
				w.MarkDown(1, ago(w, time.Minute))
				w.Settle(nil)
			}},
		{name: "pinned volume that the restored swarm does not know", ref: "web", cause: "web.1: volume data is unknown since the swarm was restored",
			command: "ctl volume create --opt pin=true --node NODE data",
			fault: func(w *world) {
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
					req.Spec.GetReplicated().Replicas = 0
					req.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data", VolumeOptions: map[string]string{"pin": "true"}}}
				})
				w.Restore()
				for n := range byte(3) {
					w.Observe(n+1, &modelv1.NodeStatus{State: ready})
				}
				if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = 1 }); err != nil {
					w.Fatal(err)
				}
				w.Settle(nil)
			}},
		{name: "network", ref: "web", cause: "dev02: its container network has a fault: no route to 10.0.1.2", command: "ctl node inspect --pretty dev02",
			fault: func(w *world) {
				w.Network("front", "10.0.1.0/24")
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) { req.Networks = []*controlv1.NetworkRef{{Ref: "front"}} })
				w.Settle(nil)
				w.SetCallNode(func(_ context.Context, node id.ID, kind dispatchv1.StreamKind, _, resp proto.Message) error {
					if node == num(2) && kind == dispatchv1.StreamKind_STREAM_KIND_CHECK_NETWORK {
						proto.Merge(resp, &localv1.CheckNetworkResponse{Faults: []string{"no route to 10.0.1.2"}})
					}
					return nil
				})
			}},

		{name: "usable node", ref: "dev01", fault: func(*world) {}},
		{name: "node that is down", ref: "dev02", cause: "dev02: it is down for 3 minutes", command: "journalctl -u skep", fault: func(w *world) { w.MarkDown(2, ago(w, 3*time.Minute)) }},
		{name: "full disk", ref: "dev02", cause: "dev02: it gets no new tasks, because it has a full disk", command: "ctl image prune",
			fault: func(w *world) {
				w.Observe(2, &modelv1.NodeStatus{State: ready, Conditions: []*modelv1.NodeCondition{{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE}}})
			}},
		{name: "drained node", ref: "dev02", cause: "dev02: it gets no tasks, because it is drained", command: "ctl node update --availability active dev02",
			fault: func(w *world) { w.SetAvailability("dev02", drain) }},
		{name: "clock", ref: "dev02", cause: "dev02: its clock is 1h0m0s behind the swarm's clock", command: "timedatectl",
			fault: func(w *world) {
				w.Observe(2, &modelv1.NodeStatus{State: ready, ClockAhead: -int64(time.Hour), ClockBy: num(1).Bytes()})
			}},
		{name: "cloned machine", ref: "dev02", cause: "dev02: another machine uses its identity, and is refused as a clone", command: "ctl node inspect --pretty dev02",
			fault: func(w *world) {
				w.Observe(2, &modelv1.NodeStatus{State: ready, TwinBoot: []byte("other"), TwinAddress: "192.0.2.9"})
			}},
		{name: "drained node that is down", ref: "dev02", cause: "dev02: it is down for 3 minutes", command: "journalctl -u skep",
			fault: func(w *world) { w.SetAvailability("dev02", drain); w.MarkDown(2, ago(w, 3*time.Minute)) }},
		{name: "expired certificate", ref: "dev02", cause: "dev02: its certificate expired 2 hours ago", command: "journalctl -u skep",
			fault: func(w *world) {
				w.certify(2, &modelv1.Certificate{Generation: 1, NotAfter: time.Now().Add(-2 * time.Hour).UnixNano()}, 0) // by the clock, not by log time
				w.MarkDown(2, ago(w, time.Hour))
			}},
		{name: "revoked certificate", ref: "dev02", cause: "dev02: its certificates are revoked", command: "journalctl -u skep",
			fault: func(w *world) {
				w.certify(2, &modelv1.Certificate{Generation: 1, NotAfter: ago(w, -time.Hour)}, 1)
			}},
		{name: "host that has joined again", ref: num(2).String(), cause: "dev01: it gets no tasks, because it is drained", command: "ctl node update --availability active " + num(2).String(),
			fault: func(w *world) {
				w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(2).Bytes(), Status: &modelv1.NodeStatus{State: ready},
					Description: &modelv1.NodeDescription{Hostname: "dev01", FeatureLevel: featurelevel.Floor, WireguardKey: []byte{2}}}}})
				w.SetAvailability(num(2).String(), drain)
			}},
		{name: "node without tasks", ref: "dev03", cause: "dev03: it has no tasks, because those that run stay where they are", command: "ctl service balance --dry-run",
			fault: func(w *world) {
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) { req.Spec.GetReplicated().Replicas = 2 })
				w.Settle(nil)
			}},
		{name: "no address left", ref: "web.8", cause: "web.8: ", command: "ctl service ps --no-trunc web",
			fault: func(w *world) {
				w.SetAvailability("dev03", drain) // does not explain it
				w.Network("tiny", "10.0.1.0/29")
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
					req.Spec.GetReplicated().Replicas = 8
					req.Networks = []*controlv1.NetworkRef{{Ref: "tiny"}}
				})
				w.Settle(nil)
			}},
		{name: "moved task that fails", ref: "web", cause: "web.", command: "ctl service logs --tail 20 ", // the service itself is as before
			fault: func(w *world) {
				w.SetAvailability("dev03", drain)
				w.ThreeWebs(nil)
				w.Settle(nil)
				w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_ACTIVE)
				if resp, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{RequestId: newRequestID()}); err != nil || len(resp.GetMoves()) != 1 {
					w.Fatal(resp, err)
				}
				w.RunFor(time.Minute, func(t *store.Task) string {
					if t.Node == num(3) {
						return "task: non-zero exit (1)"
					}
					return ""
				})
			}},
		{name: "unreachable manager", ref: "dev02", cause: "dev02: the other managers do not reach it", command: "journalctl -u skep",
			fault: func(w *world) {
				w.Group.Unreachable[2] = true
				w.SetCallNode(func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message, proto.Message) error {
					w.Error("the node was asked, although it cannot answer")
					return nil
				})
			}},
		{name: "host that was lost a moment ago", ref: "dev02", cause: "dev02: it does not answer the managers", command: "journalctl -u skep",
			fault: func(w *world) { w.silence(2) }},
		{name: "service on a host that was lost a moment ago", ref: "web", cause: "dev02: it does not answer the managers", command: "journalctl -u skep",
			fault: func(w *world) {
				w.Network("front", "10.0.1.0/24")
				w.ThreeWebs(func(req *controlv1.CreateServiceRequest) { req.Networks = []*controlv1.NetworkRef{{Ref: "front"}} })
				w.Settle(nil)
				w.silence(2)
			}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 3)
				for n := range byte(3) {
					w.Observe(n+1, &modelv1.NodeStatus{State: ready})
				}
				tt.fault(w)
				resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: tt.ref})
				if err != nil {
					t.Fatal(err)
				}
				first := &controlv1.Finding{}
				if len(resp.GetFindings()) > 0 {
					first = resp.GetFindings()[0]
				}
				swarmtest.CheckCommands(t, resp)
				if !strings.HasPrefix(first.GetCause(), tt.cause) || !strings.HasPrefix(first.GetCommand(), tt.command) || tt.cause == "" && len(resp.GetFindings()) > 0 {
					t.Errorf("%s: findings %v, want first %q with the command %q", resp.GetObject(), resp.GetFindings(), tt.cause, tt.command)
				}
			})
		})
	}
}

func TestExplainFindsServicesTasksAndNodes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	service := w.Create(web())
	w.Task(21, service, 1, 2, taskstate.Running)
	for ref, want := range map[string]string{
		"web": "service web", "web.1": "task web.1", num(21).String(): "task web.1", "dev02": "node dev02", num(2).String(): "node dev02", "self": "node dev01",
	} {
		if resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: ref}); err != nil || resp.GetObject() != want {
			t.Errorf("%s: %q, %v; want %q", ref, resp.GetObject(), err, want)
		}
	}
	node := proto.CloneOf(w.Snapshot().Node(num(2)))
	node.Spec.Name = service.String()[:3]
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: node}})
	if resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: node.GetSpec().GetName()}); err != nil || resp.GetObject() != "node "+node.GetSpec().GetName() {
		t.Errorf("the name of a node with which the id of a service begins: %q, %v", resp.GetObject(), err)
	}
	_, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "db"})
	w.WantRefusal(err, errdefs.IsNotFound, `no service, task or node "db" found`, "ctl service ls")
	_, err = w.Explain(w.Ctx(), &controlv1.ExplainRequest{})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "must be named", "")
}

func TestExplainAsksNoNodeWithoutAQuorum(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	lost := errors.New("dev02 does not respond")
	w.Group.ContactErr.Store(&lost)
	w.SetCallNode(func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message, proto.Message) error {
		t.Error("a node was asked, although it cannot answer")
		return lost
	})
	if _, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "dev01"}); err != nil {
		t.Error(err)
	}
}

func TestASwarmBelowTheFloorDoesNotClaimThatAllIsWell(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Task(100, w.Create(web()), 1, 1, taskstate.Running)
	w.ReopenBelowFloor(featurelevel.Floor - 1)
	w.wantAnswer("web", "this swarm is at feature level 5", "exclusive services stop", "--feature-level latest")
}
