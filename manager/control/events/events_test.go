package events_test

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func num(n byte) id.ID { return id.ID{15: n} }

var (
	dev01, dev02, web, web1 = num(1), num(2), num(10), num(20)

	ready   = modelv1.NodeState_NODE_STATE_READY
	unknown = modelv1.NodeState_NODE_STATE_UNKNOWN
	down    = modelv1.NodeState_NODE_STATE_DOWN
)

// A world is a store with its event buffer and the position of a reader.
type world struct {
	*testing.T
	log    *storetest.Log
	store  *store.Store
	buffer *events.Buffer
	at     uint64
}

func newWorld(t *testing.T) *world {
	t.Helper()
	s, _, log := storetest.New()
	w := &world{T: t, log: log, store: s, buffer: &events.Buffer{}}
	s.Observe(w.buffer)
	return w
}

func (w *world) do(ops ...*logv1.Operation) {
	w.Helper()
	if err := w.log.Do(ops...); err != nil {
		w.Fatal(err)
	}
}

// next returns the events since the last call, one line each.
func (w *world) next() []string {
	var out []string
	for {
		p := w.buffer.After(w.at)
		if len(p.Entries) == 0 {
			return out
		}
		for _, e := range p.Entries {
			out = append(out, line(e.Event))
			w.at = e.Index
		}
	}
}

func line(v *controlv1.Event) string {
	text := v.GetType() + " " + v.GetAction() + " " + v.GetName()
	for _, k := range slices.Sorted(maps.Keys(v.GetAttributes())) {
		text += " " + k + "=" + v.GetAttributes()[k]
	}
	if v.GetReason() != "" {
		text += ": " + v.GetReason()
	}
	return text
}

func putCluster(change func(*modelv1.Cluster)) *logv1.Operation {
	c := &modelv1.Cluster{Id: num(200).Bytes(), History: []byte("one"), Spec: &modelv1.ClusterSpec{Name: "default"}, WorkerToken: []byte("secret")}
	change(c)
	return &logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}}
}

// putExternalHealth returns a cluster whose external CA fails or works.
func putExternalHealth(failing bool) *logv1.Operation {
	h := &modelv1.ExternalHealth{Url: "https://one", Failing: failing}
	if failing {
		h.Error = "refused"
	}
	return putCluster(func(c *modelv1.Cluster) {
		c.WorkerToken, c.Root = []byte("another"), &modelv1.RootCA{ExternalHealth: []*modelv1.ExternalHealth{h}}
	})
}

func putNode(x id.ID, change func(*modelv1.NodeSpec)) *logv1.Operation {
	spec := &modelv1.NodeSpec{Role: modelv1.Role_ROLE_WORKER}
	change(spec)
	return &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: x.Bytes(), JoinedFrom: "192.0.2.9", Spec: spec}}}
}

func seen(x id.ID, name string, state modelv1.NodeState, message string) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: x.Bytes(), Status: &modelv1.NodeStatus{State: state, Message: message}, Description: &modelv1.NodeDescription{Hostname: name, Version: "v1"},
	}}}
}

func twin(x id.ID, message string) *logv1.Operation {
	op := seen(x, "dev02", ready, message)
	s := op.GetNodeObservation().GetStatus()
	s.ObservedAddress, s.TwinBoot, s.TwinAddress = "10.0.0.1", []byte("other"), "10.0.0.2"
	return op
}

func member(raftID uint64, x id.ID, voter bool, address string) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: raftID, Node: x.Bytes(), Voter: voter, Address: address}}}
}

func putService(change func(*modelv1.Service)) *logv1.Operation {
	svc := &modelv1.Service{Id: web.Bytes(), Target: 1, Spec: &modelv1.ServiceSpec{Name: "web",
		Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 2}}}}
	change(svc)
	return &logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}}
}

func revision(number uint64, image string) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: web.Bytes(), Number: number,
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: image, Labels: map[string]string{"tier": "front"}}}}}}
}

func task(node id.ID, reason string) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{Id: web1.Bytes(), Service: web.Bytes(), Revision: 1,
		Slot: 1, Node: node.Bytes(), Desired: taskstate.Running, Reason: reason}}}
}

func decide(d *logv1.Decide) *logv1.Operation {
	d.Task = web1.Bytes()
	return &logv1.Operation{Op: &logv1.Operation_Decide{Decide: d}}
}

func report(state modelv1.TaskState, problem string, exit int32) *logv1.Operation {
	st := &modelv1.TaskStatus{State: state, Error: problem}
	if taskstate.Terminal(state) {
		st.ExitCode = &exit
	}
	return &logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: web1.Bytes(), Node: dev01.Bytes(), Status: st}}}
}

func remove(kind logv1.Kind, key []byte) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: kind, Key: key}}}
}

func putToken(change func(*modelv1.JoinToken)) *logv1.Operation {
	token := &modelv1.JoinToken{Id: num(40).Bytes(), SecretHash: []byte("hush-hush"), Role: modelv1.Role_ROLE_WORKER, Uses: 2,
		Description: "rack 7", ExpiresAt: 60e9, CreatedBy: "user:uid:0"}
	change(token)
	return &logv1.Operation{Op: &logv1.Operation_PutToken{PutToken: token}}
}

// usedBy returns an option that records the use of a token by node dev02 with a verdict.
func usedBy(verdict modelv1.TokenVerdict, by string) func(*modelv1.JoinToken) {
	return func(token *modelv1.JoinToken) {
		token.Used = []*modelv1.TokenUse{{Node: dev02.Bytes(), Hostname: "dev02", From: "192.0.2.9", Verdict: verdict, DecidedBy: by}}
	}
}

func putNetwork(removing bool, subnets ...string) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{Id: num(50).Bytes(), Spec: &modelv1.NetworkSpec{Name: "front"},
		Subnets: append([]string{"10.0.1.0/24"}, subnets...), Removing: removing}}}
}

func putUser(generation uint64, ends int64) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: &modelv1.User{Id: num(30).Bytes(), Name: "alice", CreatedBy: "user:uid:0",
		Role: modelv1.UserRole_USER_ROLE_VIEWER, Current: &modelv1.Certificate{Generation: generation, NotAfter: ends * 1e9, Serial: []byte("hush-hush")}}}}
}

func unchanged[T any](*T) {}

// TestEventsOfASequenceOfChanges checks the events of a sequence of changes, index by index.
func TestEventsOfASequenceOfChanges(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	updating := func(state modelv1.UpdateState, message string) func(*modelv1.Service) {
		return func(svc *modelv1.Service) {
			svc.Target, svc.Previous = 2, 1
			svc.Update = &modelv1.UpdateStatus{State: state, Message: message}
		}
	}
	for _, tt := range []struct {
		what string
		do   []*logv1.Operation
		want []string
	}{
		{"init", []*logv1.Operation{putCluster(unchanged), putNode(dev01, func(s *modelv1.NodeSpec) { s.Role = modelv1.Role_ROLE_MANAGER }), member(1, dev01, true, "dev01:2377")},
			[]string{"swarm create default", "node create  address=192.0.2.9 role=manager"}},
		{"the first session", []*logv1.Operation{seen(dev01, "dev01", ready, "")}, []string{"node ready dev01 state.new=ready state.old=unknown"}},
		{"a worker joins", []*logv1.Operation{putNode(dev02, unchanged)}, []string{"node create  address=192.0.2.9 role=worker"}},
		{"its first session", []*logv1.Operation{seen(dev02, "dev02", ready, "")}, []string{"node ready dev02 state.new=ready state.old=unknown"}},
		{"a heartbeat is not an event", []*logv1.Operation{seen(dev02, "dev02", ready, "")}, nil},
		{"its session is lost", []*logv1.Operation{seen(dev02, "dev02", unknown, "session broken")},
			[]string{"node unknown dev02 state.new=unknown state.old=ready: session broken"}},
		{"its lease ends", []*logv1.Operation{seen(dev02, "dev02", down, "no heartbeat")},
			[]string{"node down dev02 state.new=down state.old=unknown: no heartbeat"}},
		{"a cloned machine", []*logv1.Operation{twin(dev02, "two machines take turns")},
			[]string{"node ready dev02 state.new=ready state.old=down: two machines take turns",
				"node clone dev02 address=10.0.0.1 other=10.0.0.2: two machines take turns"}},
		{"the other clone connects", []*logv1.Operation{twin(dev02, "two machines take turns")}, nil},
		{"only one clone remains", []*logv1.Operation{seen(dev02, "dev02", ready, "")}, []string{"node clone dev02: only one machine has connected recently"}},
		{"a node is drained and labeled", []*logv1.Operation{putNode(dev02, func(s *modelv1.NodeSpec) {
			s.Availability, s.Labels = modelv1.Availability_AVAILABILITY_DRAIN, map[string]string{"zone": "a"}
		})}, []string{"node update dev02 availability.new=drain availability.old=active label.zone.new=a label.zone.old="}},
		{"its desired role is manager", []*logv1.Operation{putNode(dev02, func(s *modelv1.NodeSpec) { s.Role = modelv1.Role_ROLE_MANAGER })},
			[]string{"node update dev02 availability.new=active availability.old=drain label.zone.new= label.zone.old=a role.new=manager role.old=worker"}},
		{"it becomes a learner", []*logv1.Operation{member(2, dev02, false, "dev02:2377")}, nil},
		{"it becomes a voter", []*logv1.Operation{member(2, dev02, true, "dev02:2377")}, []string{"node promote dev02 address=dev02:2377"}},
		{"its address changes", []*logv1.Operation{member(2, dev02, true, "new:2377")},
			[]string{"node update dev02 manager.address.new=new:2377 manager.address.old=dev02:2377"}},
		{"it becomes leader", []*logv1.Operation{{Op: &logv1.Operation_Event{Event: &logv1.Event{Type: "node", Action: "leader", Node: dev02.Bytes(),
			Reason: "dev01 is  gone", Attributes: map[string]string{"leader.old": "dev01"}}}}}, []string{"node leader dev02 leader.old=dev01: dev01 is gone"}},
		{"it is demoted", []*logv1.Operation{remove(store.KindMember, store.MemberKey(2))}, []string{"node demote dev02 address=new:2377"}},
		{"a service", []*logv1.Operation{revision(1, "nginx:1"), putService(unchanged)}, []string{"service create web image=nginx:1 mode=replicated replicas=2"}},
		{"a task without a node", []*logv1.Operation{task(id.ID{}, "no suitable node")},
			[]string{"task create web.1 service=web", "task pending web.1 service=web: no suitable node"}},
		{"another pending reason", []*logv1.Operation{decide(&logv1.Decide{Reason: new("none at all")})}, []string{"task pending web.1 service=web: none at all"}},
		{"the task is placed", []*logv1.Operation{decide(&logv1.Decide{Node: dev01.Bytes(), Reason: new(string)})}, []string{"task assigned web.1 node=dev01 service=web"}},
		{"it runs", []*logv1.Operation{report(taskstate.Preparing, "", 0), report(taskstate.Running, "", 0)}, []string{"task running web.1 node=dev01 service=web"}},
		{"it fails", []*logv1.Operation{report(taskstate.Failed, "it\nbroke", 3)}, []string{"task failed web.1 exitcode=3 node=dev01 service=web: it broke"}},
		{"scaled", []*logv1.Operation{putService(func(svc *modelv1.Service) { svc.Spec.GetReplicated().Replicas = 3 })},
			[]string{"service update web replicas.new=3 replicas.old=2"}},
		{"updated", []*logv1.Operation{revision(2, "nginx:2"), putService(updating(modelv1.UpdateState_UPDATE_STATE_UPDATING, ""))},
			[]string{"service update web image.new=nginx:2 image.old=nginx:1 replicas.new=2 replicas.old=3 revision.new=2 revision.old=1 updatestate.new=updating updatestate.old="}},
		{"paused", []*logv1.Operation{putService(updating(modelv1.UpdateState_UPDATE_STATE_PAUSED, "1 of 2 failed"))},
			[]string{"service update-paused web updatestate.new=paused updatestate.old=updating: 1 of 2 failed"}},
		{"resumed", []*logv1.Operation{putService(updating(modelv1.UpdateState_UPDATE_STATE_UPDATING, ""))},
			[]string{"service update web updatestate.new=updating updatestate.old=paused"}},
		{"a canary passes", []*logv1.Operation{putService(func(svc *modelv1.Service) {
			updating(modelv1.UpdateState_UPDATE_STATE_UPDATING, "")(svc)
			svc.Canaries, svc.Update.WaitsSince = 1, 1
		})}, []string{"service update web canaries.new=1 canaries.old=0", "service canary-passed web canaries=1 revision=2"}},
		{"promoted", []*logv1.Operation{putService(updating(modelv1.UpdateState_UPDATE_STATE_UPDATING, ""))},
			[]string{"service update web canaries.new=0 canaries.old=1"}},
		{"completed", []*logv1.Operation{putService(updating(modelv1.UpdateState_UPDATE_STATE_COMPLETED, "update completed"))},
			[]string{"service update-completed web updatestate.new=completed updatestate.old=updating: update completed"}},
		{"to be removed", []*logv1.Operation{putService(func(svc *modelv1.Service) { svc.Target, svc.Removing = 2, true })}, []string{"service remove web"}},
		{"deleted", []*logv1.Operation{remove(store.KindTask, web1.Bytes()), remove(store.KindService, web.Bytes())},
			[]string{"task destroy web.1 node=dev01 service=web", "service destroy web"}},
		{"a rotated default join token", []*logv1.Operation{putCluster(func(c *modelv1.Cluster) { c.WorkerToken = []byte("another") })}, []string{"swarm token-rotated default role=worker"}},
		{"an external CA that fails", []*logv1.Operation{putExternalHealth(true)}, []string{"swarm external-ca-fails default url=https://one: refused"}},
		{"the external CA recovers", []*logv1.Operation{putExternalHealth(false)}, []string{"swarm external-ca-back default url=https://one"}},
		{"the external CA still works", []*logv1.Operation{putExternalHealth(false)}, nil},
		{"settings, and a new history", []*logv1.Operation{putCluster(func(c *modelv1.Cluster) {
			c.WorkerToken, c.History, c.Spec.Lease = []byte("another"), []byte("two"), 5e9
		})}, []string{"swarm new-history default: a new cluster was forced from one manager, or a backup was restored", "swarm update default lease.new=5s lease.old=0s"}},
		{"a limit for dead managers", []*logv1.Operation{putCluster(func(c *modelv1.Cluster) {
			c.WorkerToken, c.History, c.Spec.Lease, c.Spec.DeadManagerRemoval = []byte("another"), []byte("two"), 5e9, 600e9
		})}, []string{"swarm update default deadmanagerremoval.new=10m0s deadmanagerremoval.old=0s"}},
		{"a manager that may be compromised", []*logv1.Operation{putCluster(func(c *modelv1.Cluster) {
			c.WorkerToken, c.History, c.Spec.Lease, c.Spec.DeadManagerRemoval = nil, []byte("two"), 5e9, 600e9
			c.Condemnation = &modelv1.Condemnation{Id: []byte{1}, Nodes: []*modelv1.Condemned{{Node: dev02.Bytes(), Name: "dev02"}}, Step: modelv1.CondemnationStep_CONDEMNATION_STEP_OUT}
		})}, []string{"swarm condemn-start default condemnation=01 node=dev02: node dev02 may be compromised: the keys and tokens that it had are being replaced"}},
		{"the compromised manager is removed", []*logv1.Operation{putCluster(func(c *modelv1.Cluster) {
			c.WorkerToken, c.History, c.Spec.Lease, c.Spec.DeadManagerRemoval = nil, []byte("two"), 5e9, 600e9
			c.Condemnation = &modelv1.Condemnation{Id: []byte{1}, Nodes: []*modelv1.Condemned{{Node: dev02.Bytes(), Name: "dev02"}}, Step: modelv1.CondemnationStep_CONDEMNATION_STEP_DATA_KEY}
		})}, []string{"swarm condemn-step default condemnation=01 step=data key"}},
		{"the recovery is complete", []*logv1.Operation{putCluster(func(c *modelv1.Cluster) {
			c.WorkerToken, c.History, c.Spec.Lease, c.Spec.DeadManagerRemoval = []byte("a third"), []byte("two"), 5e9, 600e9
			c.Condemned = &modelv1.CondemnationEnd{Id: []byte{1}, LeftBehind: 2, ExposedCas: []*modelv1.ExposedCA{{Url: "https://ca"}}}
		})}, []string{"swarm token-rotated default role=worker",
			"swarm condemn-end default condemnation=01 exposedcas=1 leftbehind=2: the compromised managers can still use the external CA: change its authentication key"}},
		{"the node is a voter again", []*logv1.Operation{member(3, dev02, true, "dev02:2377")}, []string{"node promote dev02 address=dev02:2377"}},
		{"the swarm demotes it", []*logv1.Operation{remove(store.KindMember, store.MemberKey(3)), {Op: &logv1.Operation_NodeRole{NodeRole: &logv1.NodeRole{
			Node: dev02.Bytes(), Role: modelv1.Role_ROLE_WORKER, Reason: "not heard for 10m0s"}}}},
			[]string{"node demote dev02 address=dev02:2377: not heard for 10m0s", "node update dev02 role.new=worker role.old=manager: not heard for 10m0s"}},
		{"a user", []*logv1.Operation{putUser(1, 60)}, []string{"user create alice by=user:uid:0 expires=1970-01-01T00:01:00Z role=viewer"}},
		{"the next certificate of the user", []*logv1.Operation{putUser(2, 120)},
			[]string{"user update alice expires.new=1970-01-01T00:02:00Z expires.old=1970-01-01T00:01:00Z generation.new=2 generation.old=1"}},
		{"an unchanged user", []*logv1.Operation{putUser(2, 120)}, nil},
		{"the user is removed", []*logv1.Operation{remove(store.KindUser, num(30).Bytes())}, []string{"user remove alice role=viewer"}},
		{"a token", []*logv1.Operation{putToken(func(*modelv1.JoinToken) {})},
			[]string{"token create rack 7 by=user:uid:0 expires=1970-01-01T00:01:00Z role=worker uses=2"}},
		{"a node waits for approval with the token", []*logv1.Operation{putToken(usedBy(modelv1.TokenVerdict_TOKEN_VERDICT_PENDING, ""))},
			[]string{"token use rack 7 address=192.0.2.9 hostname=dev02 node=" + dev02.String()}},
		{"the node is accepted", []*logv1.Operation{putToken(usedBy(0, "user:alice"))},
			[]string{"token accept rack 7 address=192.0.2.9 by=user:alice hostname=dev02 node=" + dev02.String()}},
		{"the node is rejected", []*logv1.Operation{putToken(usedBy(modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED, "user:alice"))},
			[]string{"token reject rack 7 address=192.0.2.9 by=user:alice hostname=dev02 node=" + dev02.String()}},
		{"the token is revoked", []*logv1.Operation{putToken(func(token *modelv1.JoinToken) {
			usedBy(modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED, "user:alice")(token)
			token.End, token.EndReason = modelv1.TokenEnd_TOKEN_END_REVOKED, "revoked by user:alice"
		})}, []string{"token revoke rack 7: revoked by user:alice"}},
		{"the ended token is deleted", []*logv1.Operation{remove(store.KindToken, num(40).Bytes())}, nil},
		{"a network", []*logv1.Operation{putNetwork(false)}, []string{"network create front subnets=10.0.1.0/24 type=overlay"}},
		{"the network gets another subnet", []*logv1.Operation{putNetwork(false, "10.0.2.0/24")},
			[]string{"network update front subnets.new=10.0.1.0/24 10.0.2.0/24 subnets.old=10.0.1.0/24"}},
		{"the network is removed", []*logv1.Operation{putNetwork(true, "10.0.2.0/24")}, []string{"network remove front"}},
		{"the leader deletes the network", []*logv1.Operation{remove(store.KindNetwork, num(50).Bytes())}, []string{"network destroy front"}},
		{"a node is removed", []*logv1.Operation{remove(store.KindNode, dev02.Bytes())}, []string{"node remove dev02 state=ready"}},
	} {
		w.do(tt.do...)
		if diff := cmp.Diff(tt.want, w.next()); diff != "" {
			t.Errorf("%s: events differ (-want +got):\n%s", tt.what, diff)
		}
	}
}

// TestEventsContainNoSecrets checks that events contain no tokens, keys or environment of
// containers.
func TestAGlobalTaskHasTheNameOfItsNode(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.do(putCluster(func(*modelv1.Cluster) {}), putNode(dev01, func(*modelv1.NodeSpec) {}), seen(dev01, "dev01", ready, ""))
	w.do(putService(func(*modelv1.Service) {}), revision(1, "alpine"))
	w.next()
	global := task(dev01, "")
	global.GetCreateTask().Slot = 0
	w.do(global)
	if got, want := w.next(), "task create web.dev01 node=dev01 nodeid="+dev01.String()+" service=web"; !slices.Equal(got, []string{want}) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEventsContainNoSecrets(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.do(putCluster(func(c *modelv1.Cluster) { c.WorkerToken = []byte("hush-hush") }))
	w.do(putCluster(func(c *modelv1.Cluster) { c.WorkerToken, c.ManagerToken = []byte("hush-hush-1"), []byte("hush-hush-2") }))
	r := revision(1, "nginx")
	r.GetPutRevision().Template.Container.Env = []string{"PASSWORD=hush-hush"}
	w.do(r, putService(unchanged), putUser(1, 60), putToken(func(*modelv1.JoinToken) {}))
	for _, l := range w.next() {
		if strings.Contains(l, "hush") {
			t.Errorf("an event contains a secret: %s", l)
		}
	}
}

func TestFilter(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.do(putCluster(unchanged), putNode(dev01, func(s *modelv1.NodeSpec) { s.Labels = map[string]string{"zone": "a"} }), seen(dev01, "dev01", ready, ""))
	w.do(revision(1, "nginx"), putService(unchanged), task(dev01, ""))
	w.do(report(taskstate.Starting, "", 0))
	w.do(report(taskstate.Running, "", 0))
	all := w.buffer.After(0).Entries
	for _, tt := range []struct {
		name   string
		filter *controlv1.EventFilter
		want   string
	}{
		{"no filter: no intermediate task states", nil, "swarm create,node create,node ready,service create,task running"},
		{"all", &controlv1.EventFilter{All: true}, "swarm create,node create,node ready,service create,task create,task starting,task running"},
		{"a type", &controlv1.EventFilter{Types: []string{"task", "swarm"}}, "swarm create,task running"},
		{"an intermediate task state by its name", &controlv1.EventFilter{Actions: []string{"starting"}}, "task starting"},
		{"a node and its tasks", &controlv1.EventFilter{Nodes: []string{"dev01"}}, "node create,node ready,task running"},
		{"a node by its id", &controlv1.EventFilter{Nodes: []string{dev01.String()}}, "node create,node ready,task running"},
		{"a service and its tasks", &controlv1.EventFilter{Services: []string{"web"}}, "service create,task running"},
		{"a label", &controlv1.EventFilter{Labels: []string{"zone=a"}}, "node create,node ready"},
		{"a label's key", &controlv1.EventFilter{Labels: []string{"tier"}}, "task running"},
		{"another value", &controlv1.EventFilter{Labels: []string{"zone=b"}}, ""},
		{"two conditions", &controlv1.EventFilter{Nodes: []string{"dev01"}, Types: []string{"service"}}, ""},
	} {
		var got []string
		for i := range all {
			if all[i].Passes(tt.filter) {
				got = append(got, all[i].Event.GetType()+" "+all[i].Event.GetAction())
			}
		}
		if text := strings.Join(got, ","); text != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, text, tt.want)
		}
	}
}

func TestALateReaderGetsANewStart(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.do(putCluster(unchanged))
	big := strings.Repeat("x", 1000)
	var many []*logv1.Operation
	for range 1000 {
		many = append(many, &logv1.Operation{Op: &logv1.Operation_Event{Event: &logv1.Event{Type: "swarm", Action: "note", Reason: big}}})
	}
	for range 20 {
		w.do(many...)
	}
	p := w.buffer.After(1)
	if len(p.Entries) != 0 || p.Floor <= 1 {
		t.Fatalf("after 1: %d entries, floor %d; want none and a later index as the floor", len(p.Entries), p.Floor)
	}
	if p = w.buffer.After(p.Floor); p.Floor != 0 || len(p.Entries) == 0 {
		t.Errorf("after the floor: %d entries, floor %d; want entries and floor 0", len(p.Entries), p.Floor)
	}
	if _, whole := w.buffer.Since(1, 21); whole {
		t.Error("Since reports complete events although some were dropped")
	}
}

func TestARestoredSnapshotDropsAllEvents(t *testing.T) {
	t.Parallel()
	w, other := newWorld(t), newWorld(t)
	w.do(putCluster(unchanged))
	other.do(putCluster(unchanged))
	other.do(putNode(dev01, unchanged))
	changed := w.buffer.After(1).Changed
	var snapshot bytes.Buffer
	if err := other.store.Snapshot().Encode(&snapshot); err != nil {
		t.Fatal(err)
	}
	if err := w.store.Restore(&snapshot); err != nil {
		t.Fatal(err)
	}
	select {
	case <-changed:
	default:
		t.Error("the restored snapshot did not wake the waiting reader")
	}
	if p := w.buffer.After(1); p.Floor != 2 || len(p.Entries) != 0 {
		t.Errorf("after 1: %d entries, floor %d; want floor 2", len(p.Entries), p.Floor)
	}
	if p := w.buffer.After(2); p.Floor != 0 {
		t.Errorf("after 2: floor %d, want none", p.Floor)
	}
}

// TestReadingInPagesMissesAndRepeatsNothing checks that a reader gets each event exactly
// once, for all sizes of indexes and all starting points.
func TestReadingInPagesMissesAndRepeatsNothing(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		w := newWorld(t)
		var want []string
		for i := range rapid.IntRange(1, 6).Draw(r, "indexes") {
			var ops []*logv1.Operation
			for k := range rapid.SampledFrom([]int{1, 2, 900, 1100}).Draw(r, "events") {
				ops = append(ops, &logv1.Operation{Op: &logv1.Operation_Event{Event: &logv1.Event{Type: "swarm", Action: fmt.Sprint(i, ".", k)}}})
				want = append(want, fmt.Sprintf("swarm %d.%d ", i, k))
			}
			w.do(ops...)
		}
		if diff := cmp.Diff(want, w.next()); diff != "" {
			r.Errorf("events read in pages differ (-want +got):\n%s", diff)
		}
	})
}
