package membership

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// group is a raft group that commits each change at once, together with the transaction
// of its records, as package consensus does.
type group struct {
	log       *storetest.Log
	self      uint64
	voters    []Voter
	learners  []Learner
	changes   []string
	transfers int
	// promoteErr is the result of Promote, if it is not nil.
	promoteErr error
}

func (g *group) Self() uint64 { return g.self }
func (g *group) Members() ([]Voter, []Learner) {
	return slices.Clone(g.voters), slices.Clone(g.learners)
}
func (g *group) TransferLeadership(context.Context, string) error {
	g.transfers++
	return nil
}

func (g *group) commit(ctx context.Context, what string, tx []byte) error {
	g.changes = append(g.changes, what)
	_, err := g.log.Propose(ctx, tx)
	return err
}

func (g *group) AddLearner(ctx context.Context, raftID uint64, _ string, tx []byte) error {
	g.learners = append(g.learners, Learner{RaftID: raftID})
	return g.commit(ctx, "add", tx)
}

func (g *group) Promote(ctx context.Context, raftID uint64, tx []byte) error {
	if g.promoteErr != nil {
		return g.promoteErr
	}
	g.learners = slices.DeleteFunc(g.learners, func(l Learner) bool { return l.RaftID == raftID })
	g.voters = append(g.voters, Voter{RaftID: raftID, Active: true})
	return g.commit(ctx, "promote", tx)
}

func (g *group) Retire(ctx context.Context, raftID uint64, tx []byte) error {
	g.voters = slices.DeleteFunc(g.voters, func(v Voter) bool { return v.RaftID == raftID })
	g.learners = append(g.learners, Learner{RaftID: raftID, CaughtUp: true})
	return g.commit(ctx, "retire", tx)
}

func (g *group) Remove(ctx context.Context, raftID uint64, tx []byte) error {
	g.voters = slices.DeleteFunc(g.voters, func(v Voter) bool { return v.RaftID == raftID })
	g.learners = slices.DeleteFunc(g.learners, func(l Learner) bool { return l.RaftID == raftID })
	return g.commit(ctx, "remove", tx)
}

func nodeN(n byte) id.ID { return id.ID{15: n} }

// fixture is a leader's membership server over a store with one manager: node 1, member 1.
type fixture struct {
	t     *testing.T
	store *store.Store
	log   *storetest.Log
	group *group
	*Server
	unreachable bool
	// keyringRecipients has the nodes that received the keyring, kept the reports of stored keys.
	keyringRecipients []id.ID
	kept              map[id.ID]*raftv1.KeptRequest
	recipientErr      error
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	s, _, log := storetest.New()
	f := &fixture{t: t, store: s, log: log, kept: map[id.ID]*raftv1.KeptRequest{}, group: &group{log: log, self: 1, voters: []Voter{{RaftID: 1, Active: true}}}}
	f.Server = New(Config{
		Store: s, Group: f.group, Keyring: func() *logv1.Keyring { return &logv1.Keyring{Active: 7} },
		Commit: func(ctx context.Context, tx []byte) error { _, err := log.Propose(ctx, tx); return err },
		Ping: func(context.Context, id.ID, string) error {
			if f.unreachable {
				return errors.New("connection refused")
			}
			return nil
		},
		RecordRecipient: func(_ context.Context, node id.ID) error {
			f.keyringRecipients = append(f.keyringRecipients, node)
			return f.recipientErr
		},
		RecordKeys: func(_ context.Context, node id.ID, kept *raftv1.KeptRequest) error { f.kept[node] = kept; return nil },
		Log:        slog.New(slog.DiscardHandler),
	})
	f.node(1, modelv1.Role_ROLE_MANAGER)
	f.do(putMember(&modelv1.Member{RaftId: 1, Node: nodeN(1).Bytes(), Address: "10.0.0.1:2377", Voter: true}))
	return f
}

func (f *fixture) do(ops ...*logv1.Operation) {
	f.t.Helper()
	tx, err := encode(nil, ops...)
	if err != nil {
		f.t.Fatal(err)
	}
	if _, err := f.log.Propose(f.t.Context(), tx); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) node(n byte, wants modelv1.Role) {
	f.t.Helper()
	f.do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{
		Id: nodeN(n).Bytes(), Spec: &modelv1.NodeSpec{Role: wants}, Role: modelv1.Role_ROLE_WORKER,
	}}})
}

func asNode(ctx context.Context, n byte) context.Context {
	return rpc.WithCaller(ctx, rpc.Caller{Kind: rpc.Node, Node: nodeN(n)})
}

// addLearner adds node n as the learner raftID.
func (f *fixture) addLearner(n byte, raftID uint64) {
	f.t.Helper()
	if _, err := f.Ready(asNode(f.t.Context(), n), &raftv1.ReadyRequest{RaftId: raftID, Address: "10.0.0.2:2377"}); err != nil {
		f.t.Fatal(err)
	}
}

func TestJoinSendsTheKeyringBeforeAnyChange(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_MANAGER)
	resp, err := f.Join(asNode(t.Context(), 2), &raftv1.JoinRequest{RaftId: 22, Address: "10.0.0.2:2377"})
	if err != nil {
		t.Fatal(err)
	}
	if resp.GetKeyring().GetActive() != 7 || len(resp.GetPeers()) != 1 || len(f.group.changes) != 0 {
		t.Errorf("join = %v with changes %q, want the keyring, one peer and no change", resp, f.group.changes)
	}
}

func TestAWorkerGetsNoKeyring(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_WORKER)
	_, err := f.Join(asNode(t.Context(), 2), &raftv1.JoinRequest{RaftId: 22, Address: "10.0.0.2:2377"})
	if !errdefs.IsPermissionDenied(err) || !strings.Contains(rpc.HintOf(err), "node promote") {
		t.Errorf("join of a worker = %v (hint %q), want PermissionDenied and a hint to promote the node", err, rpc.HintOf(err))
	}
	if _, err := f.Ready(asNode(t.Context(), 2), &raftv1.ReadyRequest{RaftId: 22}); !errdefs.IsPermissionDenied(err) {
		t.Errorf("ready of a worker = %v, want PermissionDenied", err)
	}
	if _, err := f.Join(t.Context(), &raftv1.JoinRequest{RaftId: 22, Address: "x"}); !errdefs.IsPermissionDenied(err) {
		t.Errorf("join without a caller = %v, want PermissionDenied", err)
	}
}

func TestAManagerThatCannotBeDialledBackIsRefused(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_MANAGER)
	f.unreachable = true
	_, err := f.Join(asNode(t.Context(), 2), &raftv1.JoinRequest{RaftId: 22, Address: "10.0.0.2:2377"})
	if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "10.0.0.2:2377") {
		t.Errorf("join = %v, want FailedPrecondition that names the address", err)
	}
}

func TestAManagerAtAPublishedPortIsRefused(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_MANAGER)
	f.addLearner(2, 22)
	f.node(3, modelv1.Role_ROLE_MANAGER)
	every, single := &modelv1.PublishedPort{Published: 2400}, &modelv1.PublishedPort{Published: 2500}
	f.do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: nodeN(90).Bytes(), Spec: &modelv1.ServiceSpec{Name: "web"}}}})
	for _, key := range []string{store.PortKey(every), store.HostPortKey(single, nodeN(90))} {
		f.do(&logv1.Operation{Op: &logv1.Operation_Claim{Claim: &modelv1.Claim{Kind: store.ClaimPort, Key: key, Owner: nodeN(90).Bytes()}}})
	}
	for _, port := range []string{"2400", "2500"} {
		want := "port " + port + " is published by service web"
		_, err := f.Join(asNode(t.Context(), 3), &raftv1.JoinRequest{RaftId: 33, Address: "10.0.0.3:" + port})
		if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("join = %v, want FailedPrecondition: %s", err, want)
		}
		_, err = f.Move(asNode(t.Context(), 2), &raftv1.MoveRequest{RaftId: 22, Address: "10.0.0.2:" + port})
		if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("change of the address = %v, want FailedPrecondition: %s", err, want)
		}
	}
	if _, err := f.Join(asNode(t.Context(), 3), &raftv1.JoinRequest{RaftId: 33, Address: "10.0.0.3:2377"}); err != nil {
		t.Errorf("join at another port = %v", err)
	}
}

func TestAnOlderVersionIsRefused(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_MANAGER)
	f.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: nodeN(9).Bytes(), FeatureLevel: 2}}})
	_, err := f.Join(asNode(t.Context(), 2), &raftv1.JoinRequest{
		RaftId: 22, Address: "10.0.0.2:2377", Hello: &rpcv1.Hello{Version: "v0.1.0", FeatureLevel: 1},
	})
	if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "v0.1.0 supports feature levels up to 1, the swarm uses level 2") {
		t.Errorf("join = %v, want both levels", err)
	}
}

func TestAManagerWithoutFIPSModeIsRefusedIfTheClusterRequiresIt(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: nodeN(99).Bytes(), Fips: true}}})
	f.node(2, modelv1.Role_ROLE_MANAGER)
	req := &raftv1.JoinRequest{RaftId: 22, Address: "10.0.0.2:2377", Hello: &rpcv1.Hello{}}
	_, err := f.Join(asNode(t.Context(), 2), req)
	if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "FIPS 140-3") || rpc.HintOf(err) != rpc.FIPSHint || len(f.keyringRecipients) > 0 {
		t.Errorf("join without FIPS mode = %v (hint %q), %d keyrings given; want FailedPrecondition, the hint and none", err, rpc.HintOf(err), len(f.keyringRecipients))
	}
	req.Hello.Fips = true
	if _, err := f.Join(asNode(t.Context(), 2), req); err != nil {
		t.Errorf("join with FIPS mode = %v", err)
	}
}

func TestReadyIsIdempotent(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_MANAGER)
	f.addLearner(2, 22)
	f.addLearner(2, 22)
	if !slices.Equal(f.group.changes, []string{"add"}) {
		t.Errorf("changes = %q, want one", f.group.changes)
	}
	if m := f.store.Snapshot().MemberByNode(nodeN(2)); m.GetRaftId() != 22 || m.GetVoter() {
		t.Errorf("member = %v, want learner 22", m)
	}
}

func TestANewRaftIDReplacesThePreviousOne(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_MANAGER)
	f.addLearner(2, 22)
	f.addLearner(2, 23)
	if !slices.Equal(f.group.changes, []string{"add", "remove", "add"}) {
		t.Errorf("changes = %q, want the previous learner removed first", f.group.changes)
	}
	if m := f.store.Snapshot().MemberByNode(nodeN(2)); m.GetRaftId() != 23 {
		t.Errorf("member = %v, want 23", m)
	}
}

func TestALearnerThatHasCaughtUpBecomesAVoterAndManager(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_MANAGER)
	f.addLearner(2, 22)
	f.round(t.Context())
	if len(f.group.learners) != 1 {
		t.Fatal("a learner that has not caught up was made a voter")
	}
	f.group.learners[0].CaughtUp = true
	f.round(t.Context())
	snap := f.store.Snapshot()
	if !snap.Member(22).GetVoter() || snap.Node(nodeN(2)).GetRole() != modelv1.Role_ROLE_MANAGER {
		t.Errorf("member %v, node role %v; want a voter and a manager", snap.Member(22), snap.Node(nodeN(2)).GetRole())
	}
	if v, m := snap.Node(nodeN(2)).GetMeta().GetVersion(), snap.Member(22).GetMeta().GetVersion(); v != m {
		t.Errorf("role written at %d, vote at %d; want one entry", v, m)
	}
}

func TestAFailedChangeIsLoggedOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var logged strings.Builder
	f.cfg.Log = slog.New(slog.NewTextHandler(&logged, nil))
	f.node(2, modelv1.Role_ROLE_MANAGER)
	f.addLearner(2, 22)
	f.group.learners[0].CaughtUp, f.group.promoteErr = true, errors.New("no space left on device")
	f.round(t.Context())
	f.round(t.Context())
	if got := strings.Count(logged.String(), "no space left on device"); got != 1 {
		t.Errorf("the error is %d times in the log, want once:\n%s", got, &logged)
	}
}

func TestADemotedMemberIsRemoved(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_MANAGER)
	f.addLearner(2, 22)
	f.group.learners[0].CaughtUp = true
	f.round(t.Context())
	f.node(2, modelv1.Role_ROLE_WORKER) // demoted
	f.round(t.Context())
	snap := f.store.Snapshot()
	if snap.Member(22) != nil || snap.Node(nodeN(2)).GetRole() != modelv1.Role_ROLE_WORKER {
		t.Errorf("member %v, role %v; want none and a worker", snap.Member(22), snap.Node(nodeN(2)).GetRole())
	}
}

func TestTheLeaderStaysWhileAVoterIsUnproven(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.group.voters = append(f.group.voters, Voter{RaftID: 2, Active: true}, Voter{RaftID: 3, Active: true, Unproven: true})
		_, err := f.Leave(asNode(t.Context(), 1), &raftv1.LeaveRequest{})
		if !errdefs.IsUnavailable(err) || f.group.transfers != 0 {
			t.Errorf("leave of the leader = %v after %d transfers, want Unavailable after none", err, f.group.transfers)
		}
	})
}

func TestTheLeaderTransfersLeadershipBeforeItsRemoval(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.group.voters = append(f.group.voters, Voter{RaftID: 2, Active: true}, Voter{RaftID: 3, Active: true})
	if _, err := f.Leave(asNode(t.Context(), 1), &raftv1.LeaveRequest{}); !errdefs.IsUnavailable(err) {
		t.Errorf("leave of the leader = %v, want Unavailable", err)
	}
	if f.group.transfers != 1 || len(f.group.changes) != 0 {
		t.Errorf("leadership transferred %d times, changes %q; want once and none", f.group.transfers, f.group.changes)
	}
}

func TestNoChangeLosesTheQuorum(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		voters []Voter
		want   string
	}{
		{"the last manager stays", []Voter{{RaftID: 1, Active: true}}, "last manager"},
		{"of two, the unreachable one is needed for a quorum", []Voter{{RaftID: 1, Active: true}, {RaftID: 2}}, "of the 1 managers that would remain, 0 can be reached and 1 are needed"},
		{"of three with two unreachable, none can be removed", []Voter{{RaftID: 1, Active: true}, {RaftID: 2}, {RaftID: 3}}, "of the 2 managers that would remain, 0 can be reached and 2 are needed"},
		{"a new leader may still hear from one of two", []Voter{{RaftID: 1, Active: true}, {RaftID: 2, Active: true}, {RaftID: 3, Unjudged: true}}, "does not know yet"},
		{"a new leader needs no answer of the third", []Voter{{RaftID: 1, Unjudged: true}, {RaftID: 2, Active: true}, {RaftID: 3, Active: true}}, ""},
		{"of three reachable ones, one can be removed", []Voter{{RaftID: 1, Active: true}, {RaftID: 2, Active: true}, {RaftID: 3, Active: true}}, ""},
	} {
		f := newFixture(t)
		f.group.voters = tt.voters
		err := f.CanLose(nodeN(1))
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: CanLose = %v, want %q", tt.name, err, tt.want)
		}
		if again := strings.Contains(tt.want, "yet"); errdefs.IsUnavailable(err) != again {
			t.Errorf("%s: CanLose = %v, of kind Unavailable: want %v", tt.name, err, again)
		}
	}
}

func TestANewManagerAddressIsRecorded(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	if _, err := f.Move(asNode(t.Context(), 1), &raftv1.MoveRequest{RaftId: 1, Address: "10.0.0.9:2377"}); err != nil {
		t.Fatal(err)
	}
	if got := f.store.Snapshot().Member(1).GetAddress(); got != "10.0.0.9:2377" {
		t.Errorf("address = %q, want the new one", got)
	}
	if _, err := f.Move(asNode(t.Context(), 1), &raftv1.MoveRequest{RaftId: 99, Address: "x"}); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("move of another member = %v, want FailedPrecondition", err)
	}
}

func TestARequestWaitsForAnotherChangeOnlyUntilItsDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.lock(func() {
			ctx, stop := context.WithTimeout(t.Context(), time.Second)
			defer stop()
			if _, err := f.Leave(asNode(ctx, 1), &raftv1.LeaveRequest{}); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("leave during another change = %v, want %v", err, context.DeadlineExceeded)
			}
		})
	})
}

func TestRunPromotesALearnerThatHasCaughtUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		ctx, stop := context.WithCancel(t.Context())
		over := make(chan struct{})
		go func() { defer close(over); _ = f.Run(ctx) }()
		f.node(2, modelv1.Role_ROLE_MANAGER)
		f.addLearner(2, 22)
		time.Sleep(time.Second)
		synctest.Wait()
		if f.store.Snapshot().Member(22).GetVoter() {
			t.Error("the learner votes before it has caught up")
		}
		f.lock(func() { f.group.learners[0].CaughtUp = true })
		time.Sleep(time.Second)
		synctest.Wait()
		if !f.store.Snapshot().Member(22).GetVoter() {
			t.Error("the learner has caught up and does not vote")
		}
		stop()
		<-over
	})
}
