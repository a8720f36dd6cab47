package identity_test

import (
	"context"
	"crypto/ecdsa"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/identity"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

var quiet = slog.New(slog.DiscardHandler)

// testCluster is a cluster whose managers share one store instead of a raft log.
type testCluster struct {
	id      id.ID
	root    []byte
	store   *store.Store
	db      *store.DB
	log     *storetest.Log
	issuer  *issue.Issuer
	worker  ca.Token
	manager ca.Token
	// electionWait is how long the calls of its managers wait for a leader.
	electionWait time.Duration
	// dialer reaches the manager of serveInMemory. Nil means TCP.
	dialer func(context.Context, string) (net.Conn, error)
}

func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	return newTestClusterWith(t, false)
}

// newTestClusterWith returns a cluster that requires FIPS 140-3 mode if fips is true.
func newTestClusterWith(t *testing.T, fips bool) *testCluster {
	t.Helper()
	tc := &testCluster{id: id.New(), electionWait: 300 * time.Millisecond}
	tc.store, tc.db, tc.log = storetest.New()
	root, key, err := issue.NewRoot(tc.id, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	tc.root = root
	if tc.issuer, err = issue.New([][]byte{root}, key); err != nil {
		t.Fatal(err)
	}
	tc.worker = ca.Token{Digest: ca.RootDigest(root), Secret: ca.NewTokenSecret()}
	tc.manager = ca.Token{Digest: ca.RootDigest(root), Secret: ca.NewTokenSecret()}
	tc.update(t, func(tx *store.Tx) error {
		return tx.PutCluster(&modelv1.Cluster{
			Id: tc.id.Bytes(), History: id.New().Bytes(), Spec: &modelv1.ClusterSpec{},
			Root:        &modelv1.RootCA{Certificates: [][]byte{root}, Key: key.Reveal()},
			WorkerToken: tc.worker.Secret.Reveal(), ManagerToken: tc.manager.Secret.Reveal(), Fips: fips,
		})
	})
	return tc
}

func (tc *testCluster) update(t *testing.T, fn func(*store.Tx) error) {
	t.Helper()
	if _, err := tc.db.Update(t.Context(), nil, fn); err != nil {
		t.Fatal(err)
	}
}

// editNode changes a node's record.
func (tc *testCluster) editNode(t *testing.T, node id.ID, change func(*modelv1.Node)) {
	t.Helper()
	tc.update(t, func(tx *store.Tx) error {
		n := proto.CloneOf(tx.Node(node))
		change(n)
		return tx.PutNode(n)
	})
}

// issued creates a certificate without a record.
func (tc *testCluster) issued(t *testing.T, node id.ID, role modelv1.Role, generation uint64, at time.Time, life time.Duration) (*ca.Credential, *modelv1.Certificate) {
	t.Helper()
	key := newKey(t)
	csr, err := ca.NewCSR(key)
	if err != nil {
		t.Fatal(err)
	}
	pub, err := ca.ParseCSR(csr)
	if err != nil {
		t.Fatal(err)
	}
	record, err := tc.issuer.Prepare(ca.Profile{Cluster: tc.id, Node: node, Role: role, Generation: generation, Lifetime: life}, pub, at)
	if err != nil {
		t.Fatal(err)
	}
	chain, err := tc.issuer.Sign(tc.id, node, record, csr)
	if err != nil {
		t.Fatal(err)
	}
	cred, err := ca.NewCredential(chain, key, tc.issuer.Roots(), at)
	if err != nil {
		t.Fatal(err)
	}
	return cred, record
}

func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// node creates a machine with a record.
func (tc *testCluster) node(t *testing.T, role modelv1.Role) *ca.Holder {
	t.Helper()
	cred, record := tc.issued(t, id.New(), role, 1, time.Now(), ca.Lifetime(role, nil))
	tc.update(t, func(tx *store.Tx) error {
		return tx.PutNode(&modelv1.Node{Id: cred.Identity.Node.Bytes(), Role: role, Current: record,
			Spec: &modelv1.NodeSpec{Role: role}, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED})
	})
	h := &ca.Holder{}
	h.Set(cred)
	return h
}

// host is a running manager.
type host struct {
	holder  *ca.Holder
	address string
	server  *rpc.Server
	auth    *identity.Authorizer
	contact atomic.Bool
	leads   atomic.Bool
	// leader is the manager to which calls are forwarded; nil if there is none.
	leader  atomic.Pointer[host]
	barrier atomic.Pointer[func() error]
	stale   atomic.Int64
	// relayed counts the messages of relays.
	relayed atomic.Int64
	// onLeaderLookup, if set before the first call, is called at each search for a leader.
	onLeaderLookup func()
}

func (h *host) IsLeader() bool { return h.leads.Load() }

func (h *host) WithLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

func (h *host) Conn(context.Context) (*grpc.ClientConn, error) {
	l := h.leader.Load()
	if h.onLeaderLookup != nil {
		h.onLeaderLookup()
	}
	if l == nil {
		return nil, rpc.RefuseNoLeader([]string{"m2 (10.0.0.2:2377)"}, 2, 1)
	}
	return rpc.Dial(l.address, rpc.ClientTLS(h.holder, rpc.Peer{Node: l.holder.Get().Identity.Node}))
}

func (h *host) Barrier(context.Context) error {
	if f := h.barrier.Load(); f != nil {
		return (*f)()
	}
	return nil
}

func (h *host) StaleOK(context.Context) error {
	h.stale.Add(1)
	return nil
}

func (h *host) Freshness() rpc.Freshness {
	return rpc.Freshness{Applied: 42, InContact: h.contact.Load()}
}

func (tc *testCluster) serve(t *testing.T, holder *ca.Holder) *host {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return tc.serveOn(t, l, holder)
}

// serveInMemory starts the only manager of a test in virtual time.
func (tc *testCluster) serveInMemory(t *testing.T, holder *ca.Holder) *host {
	t.Helper()
	l := bufconn.Listen(16 << 10)
	tc.dialer = func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }
	return tc.serveOn(t, l, holder)
}

func (tc *testCluster) serveOn(t *testing.T, l net.Listener, holder *ca.Holder) *host {
	t.Helper()
	h := &host{holder: holder}
	h.contact.Store(true)
	h.leads.Store(true)
	h.auth = &identity.Authorizer{Store: tc.store, Barrier: h.Barrier, InContact: h.contact.Load, StaleOK: h.StaleOK}
	server, err := rpc.NewServer(rpc.Config{Credential: holder, Authorizer: h.auth, Leader: h, ElectionWait: tc.electionWait, Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	h.server = server
	auth, err := authority.New(authority.Config{Members: identity.NewRegistry(tc.db), PerNode: 1000, Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	cav1.RegisterAuthorityServer(server, auth)
	dispatchv1.RegisterDispatchServer(server, sessions{relayed: &h.relayed})
	raftv1.RegisterRaftServer(server, rafts{})
	controlv1.RegisterControlServer(server, controls{})
	h.address = l.Addr().String()
	done := make(chan error, 1)
	go func() { done <- server.ServeTLS(l) }()
	t.Cleanup(func() {
		ctx, stop := context.WithCancel(context.Background())
		stop()
		server.Stop(ctx)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return h
}

// sessions sends a first message and then waits for the end of its context.
type sessions struct {
	dispatchv1.UnimplementedDispatchServer
	relayed *atomic.Int64
}

func (sessions) Session(s dispatchv1.Dispatch_SessionServer) error {
	if err := s.Send(&dispatchv1.SessionResponse{}); err != nil {
		return err
	}
	<-s.Context().Done()
	return s.Context().Err()
}

// Relay serves managers. It ends when its peer ends the stream.
func (ss sessions) Relay(s dispatchv1.Dispatch_RelayServer) error {
	if err := s.Send(&dispatchv1.RelayResponse{}); err != nil {
		return err
	}
	for {
		if _, err := s.Recv(); err != nil {
			return err
		}
		ss.relayed.Add(1)
	}
}

type rafts struct{ raftv1.UnimplementedRaftServer }

func (rafts) Stream(s raftv1.Raft_StreamServer) error {
	if err := s.Send(&raftv1.StreamResponse{}); err != nil {
		return err
	}
	<-s.Context().Done()
	return s.Context().Err()
}

// Ping returns a clock that is three hours ahead.
func (rafts) Ping(context.Context, *raftv1.PingRequest) (*raftv1.PingResponse, error) {
	return &raftv1.PingResponse{Clock: time.Now().Add(3 * time.Hour).UnixNano()}, nil
}

type controls struct {
	controlv1.UnimplementedControlServer
}

func (controls) GetCluster(ctx context.Context, _ *controlv1.GetClusterRequest) (*controlv1.GetClusterResponse, error) {
	caller, _ := rpc.FromContext(ctx)
	return &controlv1.GetClusterResponse{ManagerAddresses: []string{caller.Key(), caller.ForwardedBy.String()}}, nil
}

// WatchService sends one message and then waits.
func (controls) WatchService(_ *controlv1.WatchServiceRequest, s grpc.ServerStreamingServer[controlv1.WatchServiceResponse]) error {
	if err := s.Send(&controlv1.WatchServiceResponse{}); err != nil {
		return err
	}
	<-s.Context().Done()
	return s.Context().Err()
}

func (controls) RemoveNode(ctx context.Context, r *controlv1.RemoveNodeRequest) (*controlv1.RemoveNodeResponse, error) {
	caller, _ := rpc.FromContext(ctx)
	return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "remove for %s via %s: %s", caller.Key(), caller.ForwardedBy, r.GetRef()), "check the name")
}

func (tc *testCluster) dial(t *testing.T, to *host, as *ca.Holder) *grpc.ClientConn {
	t.Helper()
	cc, err := rpc.Dial(to.address, rpc.ClientTLS(as, rpc.Peer{}), rpc.WithDialer(tc.dialer)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cc.Close() })
	return cc
}

func (tc *testCluster) join(t *testing.T, token ca.Token, key *ecdsa.PrivateKey, remotes ...string) (*client.Result, error) {
	t.Helper()
	return client.Enroll(t.Context(), client.Join{Token: token, Remotes: remotes, Key: key, Hostname: "h1", Dial: tc.dialer})
}
