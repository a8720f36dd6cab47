package replicacheck

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

var cluster, followerNode = id.ID{15: 1}, id.ID{15: 2}

// group consists of a leader and a follower. The test applies each entry to both stores.
type group struct {
	t                *testing.T
	leader, follower *Checker
	conn             *grpc.ClientConn
	recorded         []bool
	replacements     int
}

// member is the Consensus of one manager in the group.
type member struct {
	g     *group
	leads bool
}

func (m member) Leads() bool { return m.leads }

func (m member) Leader(context.Context) (grpc.ClientConnInterface, error) { return m.g.conn, nil }

func (m member) Replace(ctx context.Context, fetch func(context.Context, uint64) (uint64, func() error, error)) error {
	index, install, err := fetch(ctx, m.g.follower.cfg.Store.Snapshot().Index())
	if err != nil {
		return err
	}
	if have := m.g.follower.cfg.Store.Snapshot().Index(); index != have {
		return errors.New("the leader's state is of another index")
	}
	m.g.replacements++
	return install()
}

func newGroup(t *testing.T, followerVersion string) *group {
	t.Helper()
	g := &group{t: t}
	ring := sealed.NewKeyring()
	checker := func(leads bool, version string) *Checker {
		return New(Config{
			Store: store.New(), Consensus: member{g, leads}, Version: version, Ring: ring,
			Place:  func() sealed.FileContext { return sealed.FileContext{Cluster: cluster, Purpose: "test"} },
			Commit: func(context.Context, *logv1.Operation) error { return nil },
			Record: func(_ context.Context, node id.ID, differs bool) error {
				if node != followerNode {
					t.Errorf("recorded node %s, want %s", node, followerNode)
				}
				g.recorded = append(g.recorded, differs)
				return nil
			},
			Log: slog.New(slog.DiscardHandler),
		})
	}
	g.leader, g.follower = checker(true, "v1"), checker(false, followerVersion)
	lis := bufconn.Listen(1 << 20)
	server := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		return next(rpc.WithCaller(ctx, rpc.Caller{Kind: rpc.Node, Node: followerNode}), req)
	}))
	raftv1.RegisterReplicasServer(server, g.leader)
	done := make(chan struct{})
	go func() { defer close(done); _ = server.Serve(lis) }()
	conn, err := grpc.NewClient("passthrough:///leader", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return lis.Dial() }))
	if err != nil {
		t.Fatal(err)
	}
	g.conn = conn
	t.Cleanup(func() { _ = conn.Close(); server.Stop(); <-done })
	return g
}

// apply applies op to the leader's store, and followers to the follower's. They are
// different operations if the states should differ.
func (g *group) apply(op, followers *logv1.Operation) {
	g.t.Helper()
	for s, op := range map[*store.Store]*logv1.Operation{g.leader.cfg.Store: op, g.follower.cfg.Store: followers} {
		tx := &logv1.Transaction{Units: []*logv1.Unit{{Operations: []*logv1.Operation{op}}}}
		if err := s.ApplyProto(s.Snapshot().Index()+1, 0, []*logv1.Transaction{tx})[0]; err != nil {
			g.t.Fatal(err)
		}
	}
}

// compare hashes both states and reports whether the leader found a difference.
func (g *group) compare() bool {
	g.t.Helper()
	op := &logv1.Operation{Op: &logv1.Operation_HashState{HashState: &logv1.HashState{}}}
	g.apply(op, op)
	if _, err := g.leader.check(g.t.Context(), <-g.leader.cfg.Store.HashRequests()); err != nil {
		g.t.Fatal(err)
	}
	differs, err := g.follower.check(g.t.Context(), <-g.follower.cfg.Store.HashRequests())
	if err != nil {
		g.t.Fatal(err)
	}
	return differs
}

func service(name string) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: id.ID{15: 9}.Bytes(), Spec: &modelv1.ServiceSpec{Name: name}}}}
}

func TestAStateThatDiffersIsFoundAndReplaced(t *testing.T) {
	t.Parallel()
	g := newGroup(t, "v1")
	g.apply(service("web"), service("web"))
	if g.compare() {
		t.Fatal("equal states were reported as different")
	}
	g.apply(service("web"), service("wob"))
	if !g.compare() {
		t.Fatal("the difference was not found")
	}
	if g.leader.Differences() != 1 || len(g.recorded) != 2 || !g.recorded[1] {
		t.Errorf("the leader counted %d differences and recorded %v, want 1 and the second comparison", g.leader.Differences(), g.recorded)
	}
	g.follower.replace(t.Context(), 1)
	if g.replacements != 1 || g.follower.cfg.Store.Snapshot().ServiceByName("web") == nil {
		t.Errorf("after %d replacements the follower does not hold the leader's state", g.replacements)
	}
	select {
	case <-g.leader.compareNow:
	default:
		t.Error("the leader does not compare again")
	}
	if g.compare() || g.recorded[len(g.recorded)-1] {
		t.Error("the state still differs after it was replaced")
	}
}

func TestStatesOfTwoVersionsAreNotCompared(t *testing.T) {
	t.Parallel()
	g := newGroup(t, "v2")
	g.apply(service("web"), service("wob"))
	if g.compare() || len(g.recorded) > 0 {
		t.Errorf("managers of two versions were compared; recorded %v", g.recorded)
	}
}

func TestAnOutdatedHashIsNotCompared(t *testing.T) {
	t.Parallel()
	g := newGroup(t, "v1")
	g.compare()
	resp, err := raftv1.NewReplicasClient(g.conn).CompareState(t.Context(), &raftv1.CompareStateRequest{Index: 0, Version: "v1"})
	if err != nil || resp.GetResult() != raftv1.CompareStateResponse_RESULT_NOT_COMPARED {
		t.Errorf("compared with index 0: %v, %v", resp, err)
	}
}

func TestOnlyTheLeaderSendsItsState(t *testing.T) {
	t.Parallel()
	g := newGroup(t, "v1")
	g.leader.cfg.Consensus = member{g, false}
	if _, _, err := g.follower.fetch(t.Context(), 0); err == nil {
		t.Error("a manager that does not lead sent its state")
	}
}

func TestStatesAreComparedInEachInterval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := store.New()
		var asked atomic.Int32
		c := New(Config{Store: s, Log: slog.New(slog.DiscardHandler), Commit: func(_ context.Context, op *logv1.Operation) error {
			if op.GetHashState() == nil {
				t.Errorf("committed %v, want a HashState operation", op)
			}
			asked.Add(1)
			return nil
		}})
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- c.Lead(ctx) }()
		for want := int32(1); want <= 2; want++ {
			time.Sleep(interval)
			synctest.Wait()
			if got := asked.Load(); got != want {
				t.Errorf("hashes were requested %d times, want %d", got, want)
			}
		}
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
