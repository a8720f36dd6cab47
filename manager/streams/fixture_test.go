package streams

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/wrapperspb"

	agent "github.com/skep-project/skep/agent/streams"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// num returns an id that contains only n.
func num(n byte) id.ID { return id.ID{15: n} }

// node is the id of the node in these tests.
var node = num(10)

// fixture is a swarm with three managers and the agent of one node, inside a synctest bubble.
type fixture struct {
	*testing.T
	ctx      context.Context
	managers map[id.ID]*manager
	list     *cav1.ManagerList
	handlers map[dispatchv1.StreamKind]agent.Handler
	agent    *agent.Server

	mu       sync.Mutex // guards the fields below
	leader   id.ID
	changed  chan struct{} // closed when the leader changes
	session  id.ID         // the manager that has the node's session
	record   *modelv1.Node
	isolated bool // the managers are out of contact with the quorum
	lost     int  // number of requests that do not reach the agent
	dials    []*dispatchv1.DialRequest
}

// manager is a Server with an in-memory connection. Its callers name their own identity.
type manager struct {
	*Server
	f    *fixture
	self id.ID
	lis  *bufconn.Listener
	stop context.CancelFunc
}

// withFixture runs a test. Manager 1 leads, and manager 2 has the session of the node. The test
// fails if a goroutine is left at its end.
func withFixture(t *testing.T, test func(f *fixture)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		f := &fixture{
			T: t, ctx: ctx, managers: map[id.ID]*manager{}, list: &cav1.ManagerList{}, handlers: map[dispatchv1.StreamKind]agent.Handler{},
			leader: num(1), changed: make(chan struct{}), session: num(2),
			record: &modelv1.Node{Id: node.Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev04", Version: "v1", FeatureLevel: featurelevel.Floor}, Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY}},
		}
		var running sync.WaitGroup
		for n := range byte(3) {
			f.startManager(num(n+1), &running)
		}
		f.agent = agent.New(agent.Config{
			Handlers: f.handlers, Managers: func() *cav1.ManagerList { return f.list }, Log: slog.New(slog.DiscardHandler),
			Dial: func(_ context.Context, m *cav1.Manager) (*grpc.ClientConn, error) {
				to, err := id.FromBytes(m.GetNode())
				if err != nil {
					return nil, err
				}
				return f.managers[to].dial(node)
			},
		})
		running.Go(func() { _ = f.agent.Run(ctx) })
		test(f)
		stop()
		running.Wait()
	})
}

func (f *fixture) startManager(self id.ID, running *sync.WaitGroup) {
	ctx, stop := context.WithCancel(f.ctx)
	m := &manager{f: f, self: self, lis: bufconn.Listen(1 << 20), stop: stop}
	m.Server = New(Config{Self: self, Node: f.node, Sessions: m, Raft: m})
	f.managers[self] = m
	f.list.Managers = append(f.list.Managers, &cav1.Manager{Node: self.Bytes(), Address: self.String()})
	g := grpc.NewServer(
		grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			resp, err := next(withCaller(ctx), req)
			return resp, errgrpc.ToGRPC(err)
		}),
		grpc.StreamInterceptor(func(srv any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			return errgrpc.ToGRPC(next(srv, &served{ss, withCaller(ss.Context())}))
		}))
	dispatchv1.RegisterStreamsServer(g, m.Server)
	running.Go(func() { _ = g.Serve(m.lis) })
	running.Go(func() { _ = m.Run(ctx); g.Stop() })
}

type served struct {
	grpc.ServerStream
	ctx context.Context
}

func (s *served) Context() context.Context { return s.ctx }

func withCaller(ctx context.Context) context.Context {
	caller, _ := id.Parse(metadata.ValueFromIncomingContext(ctx, "node")[0])
	return rpc.WithCaller(ctx, rpc.Caller{Kind: rpc.Node, Node: caller})
}

// dial returns a connection to m with the identity of caller.
func (m *manager) dial(caller id.ID) (*grpc.ClientConn, error) {
	as := func(ctx context.Context) context.Context {
		return metadata.AppendToOutgoingContext(ctx, "node", caller.String())
	}
	return grpc.NewClient("passthrough:///m", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return m.lis.DialContext(ctx) }),
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, next grpc.UnaryInvoker, o ...grpc.CallOption) error {
			return errgrpc.ToNative(next(as(ctx), method, req, resp, cc, o...))
		}),
		grpc.WithStreamInterceptor(func(ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
			return next(as(ctx), d, cc, method, o...)
		}))
}

func (f *fixture) node(x id.ID) *modelv1.Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	if x != node {
		return nil
	}
	return f.record
}

// set changes the fixture. The managers notice a new leader.
func (f *fixture) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	was := f.leader
	if change(); f.leader != was {
		close(f.changed)
		f.changed = make(chan struct{})
	}
}

// Leader implements Raft.
func (m *manager) Leader() (bool, id.ID, <-chan struct{}) {
	m.f.mu.Lock()
	defer m.f.mu.Unlock()
	return m.f.leader == m.self, m.f.leader, m.f.changed
}

// InContact implements Raft.
func (m *manager) InContact() bool {
	m.f.mu.Lock()
	defer m.f.mu.Unlock()
	return !m.f.isolated
}

// Dial implements Raft.
func (m *manager) Dial(context.Context) (*grpc.ClientConn, error) {
	_, leader, _ := m.Leader()
	conn, err := m.f.managers[leader].dial(m.self)
	if err == nil {
		m.f.Cleanup(func() { _ = conn.Close() })
	}
	return conn, err
}

// SendDial implements Sessions.
func (m *manager) SendDial(r *dispatchv1.DialRequest) bool {
	m.f.mu.Lock()
	defer m.f.mu.Unlock()
	if m.f.session != m.self {
		return false
	}
	m.f.deliver(r)
	return true
}

// ForwardDial implements Sessions.
func (m *manager) ForwardDial(r *dispatchv1.DialRequest) error {
	m.f.mu.Lock()
	defer m.f.mu.Unlock()
	if m.f.leader != m.self || m.f.session.IsZero() {
		return rpc.Errorf(errdefs.ErrUnavailable, "it has no session with a manager")
	}
	m.f.deliver(r)
	return nil
}

// deliver sends r to the agent. The caller holds f.mu.
func (f *fixture) deliver(r *dispatchv1.DialRequest) {
	f.dials = append(f.dials, r)
	if f.lost > 0 {
		f.lost--
		return
	}
	f.agent.Request(r)
}

// handle registers the handler of the kind that the tests use.
func (f *fixture) handle(h agent.Handler) { f.handlers[kind] = h }

const kind = dispatchv1.StreamKind_STREAM_KIND_CHECK_NETWORK

// open opens a stream from a manager to the node.
func (f *fixture) open(ctx context.Context, from id.ID) *Stream {
	f.Helper()
	s, err := f.managers[from].Open(ctx, node, kind, wrapperspb.String("request"))
	if err != nil {
		f.Fatal(err)
	}
	return s
}
