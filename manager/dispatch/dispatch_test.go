package dispatch

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// replica is a store that applies each commit at once.
type replica struct {
	t *testing.T
	*store.Store
	index    uint64
	lock     chan struct{}
	statuses []*modelv1.NodeStatus // the committed statuses of node 1
}

func newReplica(t *testing.T) *replica { return newReplicaOf(t, false) }

// newReplicaOf returns a replica of a cluster that requires FIPS 140-3 mode if fips is
// true.
func newReplicaOf(t *testing.T, fips bool) *replica {
	r := &replica{t: t, Store: store.New(), lock: make(chan struct{}, 1)}
	ops := []*logv1.Operation{{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
		Id: nodeN(100).Bytes(), History: nodeN(101).Bytes(), Spec: &modelv1.ClusterSpec{}, Fips: fips, FeatureLevel: featurelevel.Floor,
	}}}}
	for n := byte(1); n <= 3; n++ {
		// All nodes but the first are Down, so that the mass failure guard does not act.
		state, role := down, modelv1.Role_ROLE_MANAGER
		if n == 1 {
			state, role = unknown, modelv1.Role_ROLE_WORKER
		}
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{
			Id: nodeN(n).Bytes(), Role: role, Spec: &modelv1.NodeSpec{Role: role},
			Current: &modelv1.Certificate{Generation: 1, Role: role},
			Status:  &modelv1.NodeStatus{State: state},
		}}})
	}
	r.do(ops...)
	return r
}

func (r *replica) commit(_ context.Context, units []*logv1.Unit) error {
	r.lock <- struct{}{}
	defer func() { <-r.lock }()
	b, err := proto.Marshal(&logv1.Transaction{Units: units})
	if err != nil {
		return err
	}
	for _, u := range units {
		for _, op := range u.GetOperations() {
			if string(op.GetNodeObservation().GetNode()) == string(nodeN(1).Bytes()) {
				r.statuses = append(r.statuses, op.GetNodeObservation().GetStatus())
			}
		}
	}
	r.index++
	for _, err := range r.Apply(r.index, time.Now().UnixNano(), [][]byte{b}) {
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *replica) do(ops ...*logv1.Operation) {
	r.t.Helper()
	if err := r.commit(r.t.Context(), []*logv1.Unit{{Operations: ops}}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *replica) task(n byte, node byte) *modelv1.Task {
	task := &modelv1.Task{
		Id: nodeN(n).Bytes(), Service: nodeN(50).Bytes(), Revision: 1, Slot: uint64(n), Node: nodeN(node).Bytes(),
		Desired: modelv1.TaskState_TASK_STATE_RUNNING,
		Status:  &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_ASSIGNED},
	}
	r.do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: task}})
	return task
}

func (r *replica) service() {
	r.do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{
		Id: nodeN(50).Bytes(), Spec: &modelv1.ServiceSpec{Name: "ping"}, Current: 1, Target: 1, LastRevision: 1,
	}}}, &logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{
		Service: nodeN(50).Bytes(), Number: 1, Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}},
	}}})
}

// fakeRaft implements Raft for one manager.
type fakeRaft struct {
	leftBehind atomic.Bool
	self       bool
	leader     id.ID
	term       uint64
	dial       func() (*grpc.ClientConn, error)
	barrier    func(context.Context) error // nil: the barrier succeeds
	changed    chan struct{}
}

func (f *fakeRaft) Leader() (bool, id.ID, <-chan struct{}) { return f.self, f.leader, f.changed }
func (f *fakeRaft) Dial(context.Context) (*grpc.ClientConn, error) {
	return f.dial()
}
func (f *fakeRaft) TransferLeadership(context.Context, string) error { return nil }
func (f *fakeRaft) Barrier(ctx context.Context) error {
	if f.barrier == nil {
		return nil
	}
	return f.barrier(ctx)
}
func (f *fakeRaft) InContact() bool { return true }

func (f *fakeRaft) LeftBehind() bool { return f.leftBehind.Load() }
func (f *fakeRaft) Term() uint64     { return f.term }

// manager is a Server with an in-memory connection. Its callers name their own identity.
type manager struct {
	*Server
	raft *fakeRaft
	lis  *bufconn.Listener
}

func startManager(ctx context.Context, t *testing.T, r *replica, self byte, raft *fakeRaft) *manager {
	t.Helper()
	raft.changed = make(chan struct{})
	m := &manager{raft: raft, lis: bufconn.Listen(1 << 20)}
	m.Server = New(Config{
		Store: r.Store, Commit: r.commit, Raft: raft, Self: nodeN(self), Log: slog.New(slog.DiscardHandler),
		Hello: func() *rpcv1.Hello { return &rpcv1.Hello{Node: nodeN(self).Bytes()} },
		Managers: func(s *store.Snapshot) *cav1.ManagerList {
			return &cav1.ManagerList{Index: s.Index(), History: s.Cluster().GetHistory()}
		},
	})
	g := grpc.NewServer(grpc.StreamInterceptor(func(srv any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		md, _ := metadata.FromIncomingContext(ss.Context())
		node, err := id.Parse(md.Get("node")[0])
		if err != nil {
			return err
		}
		return next(srv, &asCaller{ss, rpc.WithCaller(ss.Context(), rpc.Caller{Kind: rpc.Node, Node: node, Address: "10.0.0.9:1"})})
	}))
	dispatchv1.RegisterDispatchServer(g, m.Server)
	done := make(chan struct{}, 2)
	go func() { _ = g.Serve(m.lis); done <- struct{}{} }()
	go func() { _ = m.Run(ctx); done <- struct{}{} }()
	context.AfterFunc(ctx, g.Stop)
	t.Cleanup(func() { <-done; <-done })
	return m
}

type asCaller struct {
	grpc.ServerStream
	ctx context.Context
}

func (a *asCaller) Context() context.Context { return a.ctx }

func (m *manager) conn(t *testing.T, as byte) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///m", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return m.lis.Dial() }),
		grpc.WithStreamInterceptor(func(ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
			return next(metadata.AppendToOutgoingContext(ctx, "node", nodeN(as).String()), d, cc, method, o...)
		}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// agent is the node's end of a session.
type agent struct {
	t *testing.T
	dispatchv1.Dispatch_SessionClient
	drop context.CancelFunc
}

func (m *manager) open(ctx context.Context, t *testing.T, node byte, req *dispatchv1.SessionRequest) *agent {
	t.Helper()
	ctx, drop := context.WithCancel(ctx)
	s, err := dispatchv1.NewDispatchClient(m.conn(t, node)).Session(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Send(req); err != nil {
		t.Fatal(err)
	}
	return &agent{t: t, Dispatch_SessionClient: s, drop: drop}
}

// until reads messages until ok returns true for one.
func (a *agent) until(what string, ok func(*dispatchv1.SessionResponse) bool) *dispatchv1.SessionResponse {
	a.t.Helper()
	for {
		resp, err := a.Recv()
		if err != nil {
			a.t.Fatalf("waiting for %s: %v", what, err)
		}
		if ok(resp) {
			return resp
		}
	}
}

func opening(session uint64) *dispatchv1.SessionRequest {
	return &dispatchv1.SessionRequest{
		Open:      &dispatchv1.Open{Hello: &rpcv1.Hello{Boot: []byte("boot"), FeatureLevel: featurelevel.Floor}, Session: session},
		Heartbeat: 1, Description: &modelv1.NodeDescription{Hostname: "dev01"},
	}
}

// inBubble runs f with a replica, a leader and a follower that relays to it.
func inBubble(t *testing.T, f func(ctx context.Context, t *testing.T, r *replica, leader, follower *manager)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		r := newReplica(t)
		leader := startManager(ctx, t, r, 2, &fakeRaft{self: true, leader: nodeN(2)})
		follower := startManager(ctx, t, r, 3, &fakeRaft{leader: nodeN(2), dial: func() (*grpc.ClientConn, error) { return leader.conn(t, 3), nil }})
		over := make(chan struct{})
		go func() { _ = leader.Lead(ctx); close(over) }()
		t.Cleanup(func() { stop(); <-over })
		f(ctx, t, r, leader, follower)
		stop()
		synctest.Wait()
	})
}

func TestASessionOnAFollowerGetsAssignmentsAndConfirmedHeartbeats(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		r.task(10, 1)
		a := follower.open(ctx, t, 1, opening(1))
		first := a.until("the first assignments", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments() != nil })
		if got := first.GetAssignments(); !got.GetComplete() || len(got.GetPut()) != 1 || len(got.GetTemplates()) != 1 {
			t.Errorf("first assignments = %v, want one task, its template, complete", got)
		}
		if first.GetParameters().GetLease() != int64(10*time.Second) || first.GetManagers() == nil || first.GetDesired() == nil {
			t.Errorf("first message = %v, want session parameters, managers and a desired state", first)
		}
		if first.GetHeartbeat() == 0 {
			a.until("the confirmation of the heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		}
		synctest.Wait()
		n := r.Snapshot().Node(nodeN(1))
		if n.GetStatus().GetState() != ready || n.GetDescription().GetHostname() != "dev01" {
			t.Errorf("node after its session began = %v %v, want READY and described", n.GetStatus(), n.GetDescription())
		}

		r.task(11, 1)
		r.task(12, 2)
		next := a.until("the second task", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments() != nil }).GetAssignments()
		if next.GetComplete() || len(next.GetPut()) != 1 || string(next.GetPut()[0].GetTask()) != string(nodeN(11).Bytes()) || len(next.GetTemplates()) != 0 {
			t.Errorf("second assignments = %v, want only task 11 and no template", next)
		}
	})
}

func TestAReportIsAcknowledgedWhenItIsCommitted(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		r.task(10, 1)
		r.task(12, 2)
		a := follower.open(ctx, t, 1, opening(1))
		running := &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_RUNNING}
		err := a.Send(&dispatchv1.SessionRequest{Reports: &dispatchv1.Reports{Sequence: 7, Reports: []*dispatchv1.TaskReport{
			{Task: nodeN(10).Bytes(), Status: running},
			{Task: nodeN(12).Bytes(), Status: running}, // on another node: dropped
			{Task: nodeN(99).Bytes(), Status: running}, // unknown: dropped
		}}})
		if err != nil {
			t.Fatal(err)
		}
		a.until("the acknowledgement", func(m *dispatchv1.SessionResponse) bool { return m.GetReports() == 7 })
		snap := r.Snapshot()
		if got := snap.Task(nodeN(10)).Observed; got != modelv1.TaskState_TASK_STATE_RUNNING {
			t.Errorf("task 10 = %v when its report was acknowledged, want RUNNING", got)
		}
		if got := snap.Task(nodeN(12)).Observed; got != modelv1.TaskState_TASK_STATE_ASSIGNED {
			t.Errorf("task 12 of another node = %v, want ASSIGNED", got)
		}
	})
}

// TestASessionWithManyReportsWaitsOnlyForTheNextCommit sends more reports of intermediate
// states than a manager reads before it has committed some.
func TestASessionWithManyReportsWaitsOnlyForTheNextCommit(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		r.task(10, 1)
		r.task(11, 1)
		a := follower.open(ctx, t, 1, opening(1))
		a.until("the response to the first message", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		const last = 2*maxPendingBatches + 1
		for n := range uint64(last) {
			state := modelv1.TaskState_TASK_STATE_PREPARING
			if n+1 == last {
				state = modelv1.TaskState_TASK_STATE_RUNNING
			}
			if err := a.Send(&dispatchv1.SessionRequest{Reports: &dispatchv1.Reports{Sequence: n + 1, Reports: []*dispatchv1.TaskReport{
				{Task: nodeN(10).Bytes(), Status: &modelv1.TaskStatus{State: state}}}}}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(3 * commitInterval) // two commits make room, the third one has the last report
		synctest.Wait()
		if got := r.Snapshot().Task(nodeN(10)).Observed; got != modelv1.TaskState_TASK_STATE_RUNNING {
			t.Errorf("the task is %v after three commit intervals, want RUNNING", got)
		}
	})
}

func TestReportsOutliveALeaderThatDiesBeforeItsCommit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer stop()
		r := newReplica(t)
		r.service()
		r.task(10, 1)
		m := startManager(ctx, t, r, 2, &fakeRaft{self: true, leader: nodeN(2)})
		a := m.open(ctx, t, 1, opening(1))
		if err := a.Send(&dispatchv1.SessionRequest{Reports: &dispatchv1.Reports{Sequence: 1, Reports: []*dispatchv1.TaskReport{
			{Task: nodeN(10).Bytes(), Status: &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_FAILED}},
		}}}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // no manager leads yet, so nothing can be committed
		if got := r.Snapshot().Task(nodeN(10)).Observed; got != modelv1.TaskState_TASK_STATE_ASSIGNED {
			t.Fatalf("task = %v without a leader, want ASSIGNED", got)
		}
		over := make(chan struct{})
		go func() { _ = m.Lead(ctx); close(over) }()
		a.until("the acknowledgement", func(m *dispatchv1.SessionResponse) bool { return m.GetReports() == 1 })
		if got := r.Snapshot().Task(nodeN(10)).Observed; got != modelv1.TaskState_TASK_STATE_FAILED {
			t.Errorf("task = %v under the new leader, want FAILED", got)
		}
		stop()
		<-over
	})
}

func TestABrokenStreamMakesTheNodeUnknownAtOnceAndDownAfterItsLease(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		a := follower.open(ctx, t, 1, opening(1))
		a.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		a.drop()
		synctest.Wait()
		if s := r.Snapshot().Node(nodeN(1)).GetStatus(); s.GetState() != unknown || s.GetLostSince() == 0 {
			t.Errorf("status after the stream broke = %v, want UNKNOWN and the time of the loss", s)
		}
		time.Sleep(11 * time.Second)
		synctest.Wait()
		if s := r.Snapshot().Node(nodeN(1)).GetStatus(); s.GetState() != down {
			t.Errorf("status after the lease = %v, want DOWN", s)
		}
	})
}

func TestAManagerBehindTheAgentEndsTheSession(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, _ *manager) {
		req := opening(1)
		req.Open.History, req.Open.Index = r.Snapshot().Cluster().GetHistory(), r.Snapshot().Index()+10
		a := leader.open(ctx, t, 1, req)
		end := a.until("the end", func(m *dispatchv1.SessionResponse) bool { return m.GetEnd() != nil }).GetEnd()
		if end.GetReason() != dispatchv1.SessionEnd_REASON_BEHIND {
			t.Errorf("end = %v, want BEHIND", end)
		}
	})
}

func TestANewerSessionEndsTheOlder(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, _ *manager) {
		old := leader.open(ctx, t, 1, opening(1))
		old.until("the first assignments", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments() != nil })
		leader.open(ctx, t, 1, opening(2))
		end := old.until("the end", func(m *dispatchv1.SessionResponse) bool { return m.GetEnd() != nil }).GetEnd()
		if end.GetReason() != dispatchv1.SessionEnd_REASON_REPLACED {
			t.Errorf("end = %v, want REPLACED", end)
		}
		synctest.Wait()
		if got := r.Snapshot().Node(nodeN(1)).GetStatus(); got.GetState() != ready || got.GetSession() != 2 {
			t.Errorf("status = %v, want READY in session 2", got)
		}
	})
}

func TestAReportOfATaskThatTheLeaderHasNotAppliedYetIsCommitted(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	r.service()
	of := func(node byte) *dispatchv1.NodeReports {
		return &dispatchv1.NodeReports{Node: nodeN(node).Bytes(), Reports: []*dispatchv1.TaskReport{{
			Task: nodeN(60).Bytes(), Status: &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_RUNNING},
		}}}
	}
	reported := func(node byte) []*logv1.Operation {
		b := newReportBatch(time.Now())
		b.add(of(node))
		return b.operations(r.Snapshot())
	}
	ops := reported(1) // another manager's replica applied the task earlier
	if len(ops) != 1 {
		t.Fatalf("%d operations for a task that this replica does not know, want its report", len(ops))
	}
	r.task(60, 1)
	r.do(ops...)
	if got := r.Snapshot().Task(nodeN(60)).Observed; got != modelv1.TaskState_TASK_STATE_RUNNING {
		t.Errorf("the task is %v, want running", got)
	}
	for _, node := range []byte{1, 2} {
		if got := reported(node); len(got) != 0 {
			t.Errorf("%d operations for a known state, reported by node %d, want none", len(got), node)
		}
	}
}

func TestASessionWithoutFIPSModeIsRefusedIfTheClusterRequiresIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		m := startManager(ctx, t, newReplicaOf(t, true), 2, &fakeRaft{self: true, leader: nodeN(2)})
		req := opening(1)
		if _, err := m.open(ctx, t, 1, req).Recv(); err == nil || !strings.Contains(err.Error(), "FIPS 140-3 mode") {
			t.Errorf("open a session without FIPS mode: %v, want an error that names the mode", err)
		}
		req.Open.Hello.Fips = true
		m.open(ctx, t, 1, req).until("session parameters", func(m *dispatchv1.SessionResponse) bool { return m.GetParameters() != nil })
		stop()
		synctest.Wait()
	})
}
