package reconcile

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	"google.golang.org/protobuf/proto"
)

// A testCluster is a test cluster: a store that applies each proposal at once. It must be used under synctest.
type testCluster struct {
	// heartbeats is nil unless a test sets it before the start.
	heartbeats Heartbeats

	t     testing.TB
	store *store.Store
	db    *store.DB

	mu    sync.Mutex // guards the fields below
	index uint64
	// entries counts the proposals of the loop.
	entries int
	// before, if set, runs before each proposal of the loop is applied. An error refuses
	// the proposal, except errResponseLost.
	before func() error
	// onPlan, if set, is called with each proposal of the loop that is applied.
	onPlan func(*logv1.Transaction)
}

// maxEntry is the maximum size of a transaction in bytes, as in the real log.
const maxEntry = 1 << 20

var (
	errRefused = errors.New("rejected by the test")
	// errResponseLost is returned for a transaction that is applied, as if its answer was
	// lost.
	errResponseLost = errors.New("applied, but the test returned an error")
)

// Propose applies tx at once. It implements the log for the loop.
func (tc *testCluster) Propose(_ context.Context, tx []byte) (uint64, error) {
	if len(tx) > maxEntry {
		return 0, fmt.Errorf("transaction of %d bytes, want at most %d", len(tx), maxEntry)
	}
	tc.mu.Lock()
	hook := tc.before
	tc.mu.Unlock()
	var unanswered error
	if hook != nil {
		if unanswered = hook(); unanswered != nil && !errors.Is(unanswered, errResponseLost) {
			return 0, unanswered
		}
	}
	tc.mu.Lock()
	defer tc.mu.Unlock()
	if tc.onPlan != nil {
		parsed := &logv1.Transaction{}
		if err := proto.Unmarshal(tx, parsed); err != nil {
			return 0, err
		}
		tc.onPlan(parsed)
	}
	if level := tc.store.Snapshot().FeatureLevel(); level < featurelevel.Floor {
		var err error
		if tx, err = asPlannedAt(level, tx); err != nil {
			return 0, err
		}
	}
	tc.entries++
	tc.index++
	err := tc.store.Apply(tc.index, tc.store.Now().UnixNano(), [][]byte{tx})[0]
	return tc.index, cmp.Or(unanswered, err)
}

// asPlannedAt returns a proposal whose new tasks lack the fields that leaders did not store at a former feature level. Below
// level 4 tasks have no roles, so the services should not prepare their successors.
func asPlannedAt(level uint32, tx []byte) ([]byte, error) {
	parsed := &logv1.Transaction{}
	if err := proto.Unmarshal(tx, parsed); err != nil {
		return nil, err
	}
	for _, plan := range parsed.GetPlans() {
		for _, slot := range plan.GetSlots() {
			switch c := slot.GetCreate(); {
			case c != nil && level < 4 && c.GetRole() != modelv1.TaskRole_TASK_ROLE_HELD: // a held task would start without its role
				c.Role, c.Memory, c.Interrupted = modelv1.TaskRole_TASK_ROLE_UNSPECIFIED, nil, false
			case c.GetMemory() != nil:
				c.Memory.Copies = nil
			}
		}
	}
	return proto.Marshal(parsed)
}

// newTestCluster returns a world at the newest feature level.
func newTestCluster(t testing.TB) *testCluster { return newTestClusterAt(t, version.FeatureLevel) }

// newTestClusterAt returns a world at a feature level. Below the floor, its tasks lack the fields that earlier versions did not store.
func newTestClusterAt(t testing.TB, featureLevel uint32) *testCluster {
	tc := &testCluster{t: t, store: store.New()}
	tc.db = store.NewDB(tc.store, tc)
	tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: idN(1, 1).Bytes(), FeatureLevel: featureLevel}}})
	return tc
}

// start runs a loop until the test ends or the caller calls stop.
func (tc *testCluster) start() (stop func()) {
	ctx, cancel := context.WithCancel(tc.t.Context())
	done := make(chan error, 1)
	go func() {
		done <- New(Config{DB: tc.db, Store: tc.store, Heartbeats: tc.heartbeats, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
	}()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			tc.t.Errorf("Run: %v", err)
		}
	})
	tc.t.Cleanup(stop)
	return stop
}

// write applies the operations as one unit.
func (tc *testCluster) write(ops ...*logv1.Operation) {
	tc.t.Helper()
	tc.mu.Lock()
	defer tc.mu.Unlock()
	tc.index++
	tx := &logv1.Transaction{Units: []*logv1.Unit{{Operations: ops}}}
	if err := tc.store.ApplyProto(tc.index, tc.store.Now().UnixNano(), []*logv1.Transaction{tx})[0]; err != nil {
		tc.t.Errorf("write: %v", err)
	}
}

// advanceLogTime applies an entry of a leader whose clock is ahead by d.
func (tc *testCluster) advanceLogTime(d time.Duration) {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	tc.index++
	tc.store.Apply(tc.index, time.Now().Add(d).UnixNano(), nil)
}

// idN returns the n-th id of a kind.
func idN(kind byte, n int) id.ID {
	x := id.ID{kind}
	binary.BigEndian.PutUint32(x[12:], uint32(n))
	return x
}

func nodeID(n int) id.ID    { return idN(2, n) }
func serviceID(n int) id.ID { return idN(3, n) }

func (tc *testCluster) node(n int, change func(*modelv1.Node)) {
	node := &modelv1.Node{
		Id: nodeID(n).Bytes(), Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED, Role: modelv1.Role_ROLE_WORKER,
		Spec:        &modelv1.NodeSpec{Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
		Description: &modelv1.NodeDescription{Hostname: fmt.Sprintf("dev%02d", n), WireguardKey: []byte("key"), FeatureLevel: version.FeatureLevel},
		Status:      &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
	}
	if old := tc.store.Snapshot().Node(nodeID(n)); old != nil {
		node = proto.CloneOf(old)
	}
	if change != nil {
		change(node)
	}
	tc.write(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: node}})
}

// setNodeState writes the state of a node, as the leader does when a lease changes.
func (tc *testCluster) setNodeState(n int, state modelv1.NodeState) {
	status := &modelv1.NodeStatus{State: state}
	if state != modelv1.NodeState_NODE_STATE_READY {
		status.LostSince = time.Now().UnixNano()
	}
	tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Status: status}}})
}

// setCondition gives a Ready node a condition.
func (tc *testCluster) setCondition(n int, c modelv1.NodeConditionType) {
	tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Status: &modelv1.NodeStatus{
		State: modelv1.NodeState_NODE_STATE_READY, Conditions: []*modelv1.NodeCondition{{Type: c}},
	}}}})
}

func (tc *testCluster) create(n int, replicas uint64, change func(*modelv1.Service, *modelv1.TaskTemplate)) {
	svc := &modelv1.Service{Id: serviceID(n).Bytes(), Spec: &modelv1.ServiceSpec{
		Name:    fmt.Sprintf("svc%d", n),
		Mode:    &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: replicas}},
		Restart: &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ANY, Delay: int64(5 * time.Second)},
		Update:  &modelv1.UpdateConfig{Parallelism: 1, Monitor: int64(5 * time.Second)},
	}}
	template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}}
	if change != nil {
		change(svc, template)
	}
	orchestrate.Revise(svc, 1, time.Now().UnixNano())
	tc.write(
		&logv1.Operation{Op: &logv1.Operation_Claim{Claim: &modelv1.Claim{Kind: store.ClaimServiceName, Key: svc.GetSpec().GetName(), Owner: svc.GetId()}}},
		&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}},
		&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: svc.GetId(), Number: 1, Template: template}}})
	time.Sleep(time.Millisecond) // log time advances
}

// edit changes a service. A template becomes a new revision.
func (tc *testCluster) edit(n int, template *modelv1.TaskTemplate, change func(*modelv1.Service)) {
	svc := proto.CloneOf(tc.store.Snapshot().Service(serviceID(n)))
	var ops []*logv1.Operation
	if change != nil {
		change(svc)
	}
	if template != nil {
		number := svc.GetLastRevision() + 1
		orchestrate.Revise(svc, number, time.Now().UnixNano())
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: svc.GetId(), Number: number, Template: template}}})
	}
	tc.write(append(ops, &logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})...)
}

func (tc *testCluster) scale(n int, replicas uint64) {
	tc.edit(n, nil, func(s *modelv1.Service) {
		if r := s.GetSpec().GetReplicated(); r != nil {
			r.Replicas = replicas
		}
	})
}

func (tc *testCluster) report(t *store.Task, state taskstate.State) {
	tc.write(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
		Task: t.ID.Bytes(), Node: t.Node.Bytes(), Status: &modelv1.TaskStatus{State: state}}}})
	if len(t.Volumes) > 0 && state >= taskstate.Ready && !t.Held() {
		tc.reportVolumes(t)
	}
}

// tasks returns the service's tasks for which ok holds, in slot order.
func (tc *testCluster) tasks(n int, ok func(*store.Task) bool) []*store.Task {
	var out []*store.Task
	for t := range tc.store.Snapshot().TasksByService(serviceID(n)) {
		if ok(t) {
			out = append(out, t)
		}
	}
	slices.SortFunc(out, func(a, b *store.Task) int {
		if a.Slot != b.Slot {
			return int(a.Slot) - int(b.Slot)
		}
		return int(a.CreatedIndex) - int(b.CreatedIndex)
	})
	return out
}

func wanted(t *store.Task) bool  { return t.Desired <= taskstate.Running && !t.Terminal() }
func running(t *store.Task) bool { return wanted(t) && t.Observed == taskstate.Running }

// A fakeAgents simulates the agents of all nodes.
type fakeAgents struct {
	w    *testCluster
	rand *rand.Rand // nil: every agent acts in each step
	up   map[int]bool
	// crash, if set, reports whether a task fails.
	crash func(*store.Task) bool
	// reject, if set, reports whether the node of a task cannot prepare it.
	reject func(*store.Task) bool
	// hang, if set, reports whether the preparation of a task does not end.
	hang func(*store.Task) bool
	// complete, if set, reports whether a running task ends with exit code 0.
	complete func(*store.Task) bool
}

func newFakeAgents(tc *testCluster, nodes int, rng *rand.Rand) *fakeAgents {
	f := &fakeAgents{w: tc, rand: rng, up: make(map[int]bool)}
	for n := range nodes {
		f.up[n] = true
	}
	return f
}

// step performs one action per task on each agent. It returns false if no action was
// left.
func (f *fakeAgents) step() bool {
	acted := false
	for n := range len(f.up) {
		if !f.up[n] {
			continue
		}
		for _, t := range slices.Collect(f.w.store.Snapshot().TasksByNode(nodeID(n))) {
			state, ok := f.next(t)
			if !ok {
				continue
			}
			acted = true
			if f.rand == nil || f.rand.IntN(3) > 0 {
				f.w.report(t, state)
			}
		}
	}
	return acted
}

// next returns the next state of t on its agent, and false if t does not change.
func (f *fakeAgents) next(t *store.Task) (taskstate.State, bool) {
	switch {
	case t.Terminal():
		return 0, false
	case t.Desired > taskstate.Running:
		return taskstate.Shutdown, true
	case t.Observed < taskstate.Preparing:
		return taskstate.Preparing, true
	case f.hang != nil && t.Observed == taskstate.Preparing && f.hang(t):
		return 0, false
	case f.reject != nil && t.Observed == taskstate.Preparing && f.reject(t):
		return taskstate.Rejected, true
	case t.Held():
		return taskstate.Ready, t.Observed < taskstate.Ready
	case f.crash != nil && f.crash(t):
		return taskstate.Failed, true
	case t.Observed < taskstate.Running:
		return taskstate.Running, true
	case f.complete != nil && f.complete(t):
		return taskstate.Complete, true
	}
	return 0, false
}

// settle runs the agents and the loop until neither has an immediate action left.
func (f *fakeAgents) settle(wait func()) {
	f.w.t.Helper()
	for range 10_000 {
		wait()
		if !f.step() {
			wait()
			if !f.step() {
				return
			}
		}
	}
	f.w.t.Error("agents and loop still act after 10,000 steps")
}
