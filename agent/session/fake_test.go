package session

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

var (
	cluster = id.New()
	history = id.New()
)

// manager is a fake manager: one server, with switches for its faults.
type manager struct {
	dispatchv1.UnimplementedDispatchServer
	entry  *cav1.Manager
	server *grpc.Server

	mu          sync.Mutex
	lis         *bufconn.Listener
	unreachable bool          // dials to it hang
	slow        time.Duration // time from a session's opening to its welcome
	noConfirm   bool          // confirms no heartbeat
	noCommit    bool          // acknowledges no report and no farewell
	commits     time.Duration // how long it takes to commit a farewell
	upTo        uint64        // confirms no heartbeat of a session with a greater counter; 0: confirms all
	from        uint64        // confirms no heartbeat of a session with a smaller counter
	list        *cav1.ManagerList
	exclusive   *dispatchv1.ExclusiveLease // sent with each confirmation
	end         *dispatchv1.SessionEnd     // sent instead of a welcome
	refusal     error                      // returned instead of a welcome
	first       []*dispatchv1.SessionResponse

	opens     []*dispatchv1.Open
	received  []*dispatchv1.SessionRequest
	sessions  map[dispatchv1.Dispatch_SessionServer]bool
	farewells []modelv1.Farewell
}

func newManager(t *testing.T, address string) *manager {
	m := &manager{
		entry:    &cav1.Manager{Node: id.New().Bytes(), Address: address},
		sessions: make(map[dispatchv1.Dispatch_SessionServer]bool),
	}
	m.start(t)
	return m
}

// start starts the manager's server, also after kill.
func (m *manager) start(t *testing.T) {
	server, lis := grpc.NewServer(), bufconn.Listen(1<<20)
	dispatchv1.RegisterDispatchServer(server, m)
	m.mu.Lock()
	m.server, m.lis = server, lis
	m.mu.Unlock()
	go server.Serve(lis)
	t.Cleanup(server.Stop)
}

func (m *manager) kill() { m.server.Stop() }

func (m *manager) set(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

func (m *manager) Session(s dispatchv1.Dispatch_SessionServer) error {
	open, err := s.Recv()
	if err != nil {
		return err
	}
	m.mu.Lock()
	end, refusal := m.end, m.refusal
	m.opens = append(m.opens, open.GetOpen())
	m.sessions[s] = true
	list, first, slow := m.list, m.first, m.slow
	m.mu.Unlock()
	select {
	case <-time.After(slow):
	case <-s.Context().Done():
		return s.Context().Err()
	}
	defer m.set(func() { delete(m.sessions, s) })
	if refusal != nil {
		return refusal
	}
	if end != nil {
		return s.Send(&dispatchv1.SessionResponse{End: end})
	}
	parameters := &dispatchv1.SessionParameters{
		Hello:           &rpcv1.Hello{Cluster: cluster.Bytes()},
		HeartbeatPeriod: int64(2 * time.Second), Lease: int64(12 * time.Second),
	}
	if err := s.Send(&dispatchv1.SessionResponse{Parameters: parameters, Managers: list}); err != nil {
		return err
	}
	for _, r := range first {
		if err := s.Send(r); err != nil {
			return err
		}
	}
	for req := open; ; {
		if done, err := m.answer(s, open.GetOpen().GetSession(), req); done || err != nil {
			return err
		}
		if req, err = s.Recv(); err != nil {
			return err
		}
	}
}

func (m *manager) answer(s dispatchv1.Dispatch_SessionServer, number uint64, req *dispatchv1.SessionRequest) (bool, error) {
	m.mu.Lock()
	m.received = append(m.received, req)
	r := &dispatchv1.SessionResponse{}
	if !m.noConfirm && (m.upTo == 0 || number <= m.upTo) && number >= m.from {
		r.Heartbeat, r.Exclusive = req.GetHeartbeat(), m.exclusive
	}
	if !m.noCommit {
		r.Reports = req.GetReports().GetSequence()
	}
	commits, noCommit := m.commits, m.noCommit
	m.mu.Unlock()
	if req.GetFarewell() != 0 {
		m.set(func() { m.farewells = append(m.farewells, req.GetFarewell()) })
		if noCommit {
			return true, nil
		}
		time.Sleep(commits)
		return true, s.Send(&dispatchv1.SessionResponse{FarewellCommitted: true, Heartbeat: r.GetHeartbeat(), Exclusive: r.GetExclusive()})
	}
	if proto.Size(r) == 0 {
		return false, nil
	}
	return false, s.Send(r)
}

// openings returns the opening messages of all sessions so far.
func (m *manager) openings() []*dispatchv1.Open {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.opens)
}

// messages returns all received messages.
func (m *manager) messages() []*dispatchv1.SessionRequest {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.received)
}

// receivedFarewells returns all received farewells.
func (m *manager) receivedFarewells() []modelv1.Farewell {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.farewells)
}

// connected returns the number of open sessions.
func (m *manager) connected() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.sessions)
}

// reported returns the newest received state of each task.
func (m *manager) reported() map[id.ID]modelv1.TaskState {
	m.mu.Lock()
	defer m.mu.Unlock()
	got := make(map[id.ID]modelv1.TaskState)
	for _, req := range m.received {
		for _, r := range req.GetReports().GetReports() {
			t, _ := id.FromBytes(r.GetTask())
			got[t] = r.GetStatus().GetState()
		}
	}
	return got
}

// fakeWorker is a fake worker.
type fakeWorker struct {
	mu       sync.Mutex
	session  uint64
	managers *cav1.ManagerList
	sets     []*dispatchv1.Assignments
	refuse   error
	acked    map[id.ID]modelv1.TaskState
	applied  uint64
	held     bool
	holds    int // calls of HoldTasks(true)
}

func (w *fakeWorker) HoldTasks(hold bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.held = hold; hold {
		w.holds++
	}
}

// heldTasks reports whether new tasks may not start now, and how often that has begun.
func (w *fakeWorker) heldTasks() (held bool, holds int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.held, w.holds
}

func (w *fakeWorker) Applied() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.applied
}

func (w *fakeWorker) setApplied(index uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.applied = index
}

func (w *fakeWorker) Position() (id.ID, uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.sets) == 0 {
		return id.ID{}, 0
	}
	return history, w.sets[len(w.sets)-1].GetIndex()
}

func (w *fakeWorker) Apply(_ context.Context, a *dispatchv1.Assignments, _ time.Duration) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.refuse != nil {
		return w.refuse
	}
	w.sets = append(w.sets, a)
	return nil
}

func (w *fakeWorker) NextSession() (uint64, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.session++
	return w.session, nil
}

func (w *fakeWorker) Managers() *cav1.ManagerList {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.managers
}

func (w *fakeWorker) KeepManagers(list *cav1.ManagerList) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if list.GetIndex() <= w.managers.GetIndex() {
		return false, nil
	}
	w.managers = list
	return true, nil
}

func (w *fakeWorker) Acknowledge(_ context.Context, task id.ID, status *modelv1.TaskStatus) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acked[task] = status.GetState()
}

func (w *fakeWorker) appliedSets() []*dispatchv1.Assignments {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.sets)
}

func (w *fakeWorker) acknowledged(task id.ID) modelv1.TaskState {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.acked[task]
}

// fixture is one client and its managers, inside a synctest bubble.
type fixture struct {
	*Client
	worker   *fakeWorker
	managers []*manager
	named    []*cav1.Manager // set before start

	log bytes.Buffer // the log from INFO on; the handler writes one record at a time

	mu      sync.Mutex // guards what the callbacks record
	desired []*dispatchv1.DesiredNodeState
	revoked []string
	leases  []exec.Lease

	stop context.CancelFunc
	ran  chan struct{}
}

// withFixture runs a test with n managers inside a synctest bubble. The test starts the
// client.
func withFixture(t *testing.T, n int, test func(t *testing.T, f *fixture)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{worker: &fakeWorker{acked: make(map[id.ID]modelv1.TaskState)}, ran: make(chan struct{})}
		list := &cav1.ManagerList{Index: 1, History: history.Bytes()}
		for i := range n {
			m := newManager(t, string(rune('a'+i)))
			f.managers = append(f.managers, m)
			list.Managers = append(list.Managers, m.entry)
		}
		f.worker.managers = list
		c, err := New(Config{
			Worker: f.worker, Dial: f.dial, Hello: &rpcv1.Hello{Cluster: cluster.Bytes()},
			OnDesiredState: func(desired *dispatchv1.DesiredNodeState) {
				f.record(func() { f.desired = append(f.desired, desired) })
			},
			OnRevoked: func(refusal error) { f.record(func() { f.revoked = append(f.revoked, refusal.Error()) }) },
			OnLease:   func(l exec.Lease) { f.record(func() { f.leases = append(f.leases, l) }) },
			Log: slog.New(slog.NewMultiHandler(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}),
				slog.NewTextHandler(&f.log, nil))),
		})
		if err != nil {
			t.Fatal(err)
		}
		f.Client = c
		test(t, f)
		if f.stop != nil {
			f.stop()
			<-f.ran
		}
		for _, m := range f.managers {
			m.kill()
		}
	})
}

func (f *fixture) record(what func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	what()
}

func (f *fixture) revocations() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.revoked)
}

func (f *fixture) desiredStates() []*dispatchv1.DesiredNodeState {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.desired)
}

func (f *fixture) start(t *testing.T) {
	f.Client.named = f.named
	ctx, stop := context.WithCancel(t.Context())
	f.stop = stop
	go func() {
		defer close(f.ran)
		if err := f.Run(ctx); err != nil {
			t.Errorf("run: %v", err)
		}
	}()
	synctest.Wait()
}

func (f *fixture) dial(_ context.Context, to *cav1.Manager) (*grpc.ClientConn, error) {
	i := int(to.GetAddress()[0] - 'a')
	return grpc.NewClient("passthrough:///"+to.GetAddress(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			m := f.managers[i]
			m.mu.Lock()
			dark, lis := m.unreachable, m.lis
			m.mu.Unlock()
			if dark {
				<-ctx.Done()
				return nil, errors.New("no route to host")
			}
			return lis.DialContext(ctx)
		}))
}

// current returns the manager that the client is connected to.
func (f *fixture) current(t *testing.T) *manager {
	t.Helper()
	synctest.Wait()
	to := f.Status().Manager
	if to == nil {
		t.Fatal("no session is open")
	}
	return f.managers[to.GetAddress()[0]-'a']
}

// within fails the test unless ok returns true before d has passed. It returns the time
// that passed.
func within(t *testing.T, d time.Duration, what string, ok func() bool) time.Duration {
	t.Helper()
	began := time.Now()
	for {
		synctest.Wait()
		if ok() {
			return time.Since(began)
		}
		if time.Since(began) > d {
			t.Fatalf("%s: timed out after %v", what, d)
		}
		time.Sleep(10 * time.Millisecond)
	}
}
