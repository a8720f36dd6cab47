// Package swarmtest provides the state of a swarm for the tests of package control and the packages below it. A test
// calls New and Init, and then changes the World by log operations or through its API.
//
// It imports none of these packages, so that tests inside each of them can use it. The test supplies the server.
//
// Invariant: each change is in the state when its method returns.
package swarmtest

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A World is the state of a swarm, as its first manager has it. Its methods end the test if they fail, unless they
// return an error.
type World struct {
	*testing.T
	// API serves the calls of the World. The test sets it.
	API   controlv1.ControlServer
	Store *store.Store
	DB    *store.DB
	// Raft applies the proposals of DB.
	Raft  *storetest.Log
	Group *Group
	// IgnoresStops keeps the tasks running in Settle, as containers that ignore their stop signal do.
	IgnoresStops bool
}

// New returns a manager without state.
func New(t *testing.T) *World {
	w := &World{T: t}
	w.Store, w.DB, w.Raft = storetest.New()
	w.Group = &Group{LeaderID: 1, Unreachable: map[uint64]bool{}, world: w}
	return w
}

// Init creates a swarm at the floor with the given number of managers, named dev01, dev02 and so on. The first one is the leader and
// serves the calls. Node n has the id Num(n) and the raft id n. roots are the certificates of the root CA, and may be nil.
func (w *World) Init(managers byte, roots [][]byte, fips bool) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
		Id: Num(200).Bytes(), Spec: &modelv1.ClusterSpec{Name: "default"}, Fips: fips, FeatureLevel: featurelevel.Floor,
		Root:        &modelv1.RootCA{Certificates: roots, Key: []byte("very secret")},
		WorkerToken: []byte("worker secret 16"), ManagerToken: []byte("manager secret16"),
	}}})
	for n := range managers {
		w.Node(n+1, modelv1.Role_ROLE_MANAGER)
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{
			RaftId: uint64(n + 1), Node: Num(n + 1).Bytes(), Address: fmt.Sprintf("dev%02d:2377", n+1), Voter: true, FeatureLevel: featurelevel.Floor,
		}}})
	}
}

// PutService stores the service of a request without the API, and so without its checks and defaults.
func (w *World) PutService(req *controlv1.CreateServiceRequest) id.ID {
	w.Helper()
	x := id.New()
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: x.Bytes(), Number: 1, Template: req.GetTemplate()}}},
		&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: x.Bytes(), Spec: req.GetSpec(), Current: 1, Target: 1, LastRevision: 1}}})
	return x
}

// EditStoredTemplate changes the only revision of a service without tasks, so that it looks as an earlier version has stored it.
func (w *World) EditStoredTemplate(service id.ID, edit func(*modelv1.TaskTemplate)) {
	w.Helper()
	svc, r := proto.CloneOf(w.Snapshot().Service(service)), proto.CloneOf(w.Snapshot().Revision(service, 1))
	edit(r.GetTemplate())
	unused := proto.CloneOf(svc)
	unused.Current, unused.Target = 0, 0
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: unused}},
		&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindRevision, Key: store.RevisionKey(service, 1)}}},
		&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: r}},
		&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
}

// Snapshot returns the current state.
func (w *World) Snapshot() *store.Snapshot { return w.DB.Snapshot() }

// Num returns an id that contains only n, in its last byte.
func Num(n byte) id.ID { return id.ID{15: n} }

// Do commits operations as one entry.
func (w *World) Do(ops ...*logv1.Operation) {
	w.Helper()
	if err := w.Raft.Do(ops...); err != nil {
		w.Fatal(err)
	}
}

// Node stores node n in the state Ready.
func (w *World) Node(n byte, role modelv1.Role) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{
		Id: Num(n).Bytes(), Role: role, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED,
		Spec:        &modelv1.NodeSpec{Role: role, Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
		Description: &modelv1.NodeDescription{Hostname: fmt.Sprintf("dev%02d", n), FeatureLevel: featurelevel.Floor},
		Status:      &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
	}}})
}

// MarkDown marks node n as Down, with the contact lost at since.
func (w *World) MarkDown(n byte, since int64) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: Num(n).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: since},
	}}})
}

// Observe reports the status of a node, and that it has everything that tasks need.
func (w *World) Observe(n byte, status *modelv1.NodeStatus) {
	w.Helper()
	node := w.Snapshot().Node(Num(n))
	name := cmp.Or(node.GetSpec().GetName(), node.GetDescription().GetHostname(), Num(n).String())
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: Num(n).Bytes(), Status: status,
		Description: &modelv1.NodeDescription{Hostname: name, FeatureLevel: featurelevel.Floor, WireguardKey: []byte{n}}}}})
}

// Task creates a task on node n and reports its state.
func (w *World) Task(x byte, service id.ID, slot uint64, n byte, state modelv1.TaskState) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
		Id: Num(x).Bytes(), Service: service.Bytes(), Revision: 1, Slot: slot, Node: Num(n).Bytes(), Desired: taskstate.Running,
	}}}, &logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
		Task: Num(x).Bytes(), Node: Num(n).Bytes(), Status: &modelv1.TaskStatus{State: state},
	}}})
}

// PutVolume stores the volume with the id num(x) on node n.
func (w *World) PutVolume(x byte, name string, n byte, removing bool) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: Num(x).Bytes(), Name: name, Node: Num(n).Bytes(), Used: true, Removing: removing}}})
}

// Restore begins a new history with the current state.
func (w *World) Restore() {
	w.Helper()
	for _, history := range []string{"former", "restored"} { // the test cluster may have no history yet
		c := proto.CloneOf(w.Snapshot().Cluster())
		c.History = []byte(history)
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	}
}

// Pass advances the clock and log time. It must be called under synctest.
func (w *World) Pass(d time.Duration) {
	time.Sleep(d)
	w.Raft.Advance(d)
}

// WantRefusal checks the kind, the text and the hint of an error.
func (w *World) WantRefusal(err error, is func(error) bool, want, hint string) {
	w.Helper()
	switch {
	case err == nil:
		w.Errorf("got no error, want %q", want)
	case !is(err):
		w.Errorf("got error %v of the wrong kind", err)
	case !strings.Contains(err.Error(), want):
		w.Errorf("got error %q, want it to contain %q", err, want)
	case !strings.Contains(rpc.HintOf(err), hint) || hint != "" && rpc.HintOf(err) == "":
		w.Errorf("got hint %q, want it to contain %q", rpc.HintOf(err), hint)
	}
}
