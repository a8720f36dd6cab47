package membership

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// newWitnessFixture returns a fixture at the floor with n managers. They have the nodes and
// members from 1 up.
func newWitnessFixture(t *testing.T, managers int) *fixture {
	t.Helper()
	f := newFixture(t)
	f.cluster(func(*modelv1.Cluster) {})
	for n := byte(2); n <= byte(managers); n++ {
		f.addManager(n)
	}
	return f
}

// cluster changes the cluster object.
func (f *fixture) cluster(change func(*modelv1.Cluster)) {
	f.t.Helper()
	c := &modelv1.Cluster{Id: nodeN(99).Bytes(), Spec: &modelv1.ClusterSpec{}}
	if old := f.store.Snapshot().Cluster(); old != nil {
		c = proto.CloneOf(old)
	}
	c.FeatureLevel = featurelevel.Floor
	change(c)
	f.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
}

// addManager makes node n a manager with the raft id n.
func (f *fixture) addManager(n byte) {
	f.t.Helper()
	f.node(n, modelv1.Role_ROLE_MANAGER)
	f.ready(n, false)
	f.catchUp()
	f.rounds()
}

func (f *fixture) ready(n byte, witness bool) {
	f.t.Helper()
	if _, err := f.Ready(asNode(f.t.Context(), n), readyAtFloor(uint64(n), witness)); err != nil {
		f.t.Fatal(err)
	}
}

func readyAtFloor(raftID uint64, witness bool) *raftv1.ReadyRequest {
	return &raftv1.ReadyRequest{RaftId: raftID, Address: "10.0.0.9:2377", Hello: &rpcv1.Hello{FeatureLevel: featurelevel.Floor}, Witness: witness}
}

func (f *fixture) catchUp() {
	for i := range f.group.learners {
		f.group.learners[i].CaughtUp = true
	}
}

// rounds runs the membership loop until it makes no more changes.
func (f *fixture) rounds() {
	for range 10 {
		f.round(f.t.Context())
	}
}

// wantWitness writes a worker that is to be the witness, or not.
func (f *fixture) wantWitness(n byte, witness bool) {
	f.t.Helper()
	f.do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{
		Id: nodeN(n).Bytes(), Role: modelv1.Role_ROLE_WORKER, Spec: &modelv1.NodeSpec{Role: modelv1.Role_ROLE_WORKER, Witness: witness},
	}}})
}

func TestTheWitnessGetsNoKeyring(t *testing.T) {
	t.Parallel()
	f := newWitnessFixture(t, 2)
	f.wantWitness(5, true)
	f.ready(5, true)
	if _, err := f.Join(asNode(t.Context(), 5), &raftv1.JoinRequest{RaftId: 5, Address: "10.0.0.9:2377"}); !errdefs.IsPermissionDenied(err) {
		t.Errorf("join of the witness = %v, want PermissionDenied", err)
	}
	if resp, err := f.Ring(asNode(t.Context(), 5), &raftv1.RingRequest{}); !errdefs.IsPermissionDenied(err) || resp != nil {
		t.Errorf("keyring for the witness = %v, %v; want none and PermissionDenied", resp, err)
	}
	if slices.Contains(f.keyringRecipients, nodeN(5)) {
		t.Error("the witness is recorded as a recipient of the keyring")
	}
}

func TestTheWitnessVotesBesideAnEvenNumberOfManagers(t *testing.T) {
	t.Parallel()
	f := newWitnessFixture(t, 1)
	f.wantWitness(5, true)
	f.ready(5, true)
	f.catchUp()
	f.rounds()
	check := func(managers int, votes bool) {
		t.Helper()
		if m := f.store.Snapshot().Member(5); m.GetVoter() != votes || m.GetKind() != modelv1.MemberKind_MEMBER_KIND_WITNESS {
			t.Errorf("witness beside %d managers = %v, want a vote: %v", managers, m, votes)
		}
	}
	check(1, false)
	for n := byte(2); n <= 4; n++ {
		f.addManager(n)
		check(int(n), n%2 == 0)
	}
	if role := f.store.Snapshot().Node(nodeN(5)).GetRole(); role != modelv1.Role_ROLE_WORKER {
		t.Errorf("role of the witness = %v, want worker", role)
	}
	f.group.changes = nil
	f.node(4, modelv1.Role_ROLE_WORKER)
	f.rounds()
	f.node(3, modelv1.Role_ROLE_WORKER)
	f.rounds()
	check(2, true)
	if want := []string{"remove", "retire", "promote", "remove"}; !slices.Equal(f.group.changes, want) {
		t.Errorf("demotion of two of four managers: changes %q, want %q: the witness votes before the third manager leaves", f.group.changes, want)
	}
	f.wantWitness(5, false)
	f.rounds()
	if m := f.store.Snapshot().Member(5); m != nil {
		t.Errorf("member %v after the witness was demoted, want none", m)
	}
}

func TestAManagerLeavesWithoutAWitnessThatDoesNotRespond(t *testing.T) {
	t.Parallel()
	f := newWitnessFixture(t, 3)
	f.wantWitness(5, true)
	f.ready(5, true)
	f.node(3, modelv1.Role_ROLE_WORKER)
	f.rounds()
	if m := f.store.Snapshot().Member(3); m != nil {
		t.Errorf("member %v, want it removed although the witness has not caught up", m)
	}
}

func TestANewWitnessReplacesThePreviousOneWhenItHasCaughtUp(t *testing.T) {
	t.Parallel()
	f := newWitnessFixture(t, 2)
	f.wantWitness(5, true)
	f.ready(5, true)
	f.catchUp()
	f.rounds()
	f.wantWitness(5, false)
	f.wantWitness(6, true)
	f.rounds()
	f.ready(6, true)
	f.rounds()
	if m := f.store.Snapshot().Member(5); !m.GetVoter() {
		t.Errorf("previous witness = %v, want a voter until the next one has caught up", m)
	}
	f.catchUp()
	f.rounds()
	if old, next := f.store.Snapshot().Member(5), f.store.Snapshot().Member(6); old != nil || !next.GetVoter() {
		t.Errorf("previous witness = %v, next one %v; want none and a voter", old, next)
	}
}

func TestTheWitnessCannotReplaceTheLastManager(t *testing.T) {
	t.Parallel()
	f := newWitnessFixture(t, 1)
	f.group.voters = append(f.group.voters, Voter{RaftID: 5, Active: true, Witness: true})
	if err := f.CanLose(nodeN(1)); err == nil || !strings.Contains(err.Error(), "last manager") {
		t.Errorf("CanLose of the last manager beside a witness = %v, want an error", err)
	}
}

func TestRefusedWitnesses(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		change  func(*fixture)
		want    string
		refused func(error) bool
	}{
		{"a worker", func(f *fixture) { f.wantWitness(5, false) }, "not to be the witness", errdefs.IsPermissionDenied},
		{"a manager", func(f *fixture) { f.node(5, modelv1.Role_ROLE_MANAGER) }, "not to be the witness", errdefs.IsPermissionDenied},
		{"an unreachable node", func(f *fixture) { f.unreachable = true }, "cannot reach node", errdefs.IsFailedPrecondition},
	} {
		f := newWitnessFixture(t, 2)
		f.wantWitness(5, true)
		tt.change(f)
		_, err := f.Ready(asNode(t.Context(), 5), readyAtFloor(5, true))
		if !tt.refused(err) || !strings.Contains(err.Error(), tt.want) || rpc.HintOf(err) == "" {
			t.Errorf("%s as the witness: %v (hint %q), want an error with %q and a hint", tt.name, err, rpc.HintOf(err), tt.want)
		}
	}
}

func TestAFormerManagerBecomesTheWitnessAfterTheKeyWasReplaced(t *testing.T) {
	t.Parallel()
	f := newWitnessFixture(t, 2)
	f.wantWitness(5, true)
	holders := func(clean uint32) []*modelv1.KeyHolder {
		return []*modelv1.KeyHolder{{Node: nodeN(1).Bytes(), Kept: 2, Clean: clean}, {Node: nodeN(2).Bytes(), Kept: 2, Clean: clean}}
	}
	for _, tt := range []struct {
		name    string
		key     *modelv1.DataKey
		holders []*modelv1.KeyHolder
		ready   bool
	}{
		{"it is still recorded as a holder", nil, append(holders(1), &modelv1.KeyHolder{Node: nodeN(5).Bytes(), Kept: 1}), false},
		{"its key is to be replaced", &modelv1.DataKey{Active: 1, Stale: 1}, holders(1), false},
		{"the next key is offered", &modelv1.DataKey{Active: 1, Stale: 1, Offered: 2}, holders(1), false},
		{"entries under the old key may be in flight", &modelv1.DataKey{Active: 2, Stale: 1}, holders(1), false},
		{"the managers still have such entries", &modelv1.DataKey{Active: 2, Stale: 1, Settled: true}, holders(1), false},
		{"the managers have dropped them", &modelv1.DataKey{Active: 2, Stale: 1, Settled: true}, holders(2), true},
	} {
		f.cluster(func(c *modelv1.Cluster) { c.DataKey, c.KeyHolders = tt.key, tt.holders })
		_, err := f.Ready(asNode(t.Context(), 5), readyAtFloor(5, true))
		if (err == nil) != tt.ready || err != nil && !errdefs.IsUnavailable(err) {
			t.Errorf("%s: ready = %v, want success: %v, or an error of kind Unavailable", tt.name, err, tt.ready)
		}
	}
}

// TestApplyNeverRefusesAChangeOfTheGroup checks this on a state that lacks all objects. A witness takes
// every change of the group as accepted.
func TestApplyNeverRefusesAChangeOfTheGroup(t *testing.T) {
	t.Parallel()
	f := newWitnessFixture(t, 2)
	r := &refusals{group: f.group}
	f.Server.cfg.Group = r
	f.wantWitness(5, true)
	f.ready(5, true)
	f.catchUp()
	m := f.store.Snapshot().Member(5)
	for _, op := range []*logv1.Operation{
		{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: logv1.Kind_KIND_MEMBER, Key: []byte{0, 0, 0, 0, 0, 0, 0, 5}}}},
		{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: logv1.Kind_KIND_NODE, Key: nodeN(5).Bytes()}}},
	} {
		f.do(op)
	}
	full := &modelv1.Member{RaftId: 6, Node: nodeN(6).Bytes(), Address: "10.0.0.6:2377"} // without a node and a record
	for name, do := range map[string]change{"promote": (*Server).promote, "retire": (*Server).retire, "remove": (*Server).remove} {
		for _, m := range []*modelv1.Member{m, full} {
			if err := do(f.Server, t.Context(), m); err != nil {
				t.Errorf("%s of member %d without its objects: %v", name, m.GetRaftId(), err)
			}
		}
	}
	if r.err != nil || len(r.changes) < 7 {
		t.Errorf("apply refused a change: %v; changes %q, want all accepted", r.err, r.changes)
	}
}

// refusals records the errors with which apply refuses changes.
type refusals struct {
	*group
	err error
}

func (r *refusals) note(err error) error { r.err = errors.Join(r.err, err); return err }

func (r *refusals) AddLearner(ctx context.Context, raftID uint64, address string, tx []byte) error {
	return r.note(r.group.AddLearner(ctx, raftID, address, tx))
}

func (r *refusals) Promote(ctx context.Context, raftID uint64, tx []byte) error {
	return r.note(r.group.Promote(ctx, raftID, tx))
}

func (r *refusals) Retire(ctx context.Context, raftID uint64, tx []byte) error {
	return r.note(r.group.Retire(ctx, raftID, tx))
}

func (r *refusals) Remove(ctx context.Context, raftID uint64, tx []byte) error {
	return r.note(r.group.Remove(ctx, raftID, tx))
}

func TestTheLeaderChoosesAWitnessThatJoins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newWitnessFixture(t, 2)
		for n := byte(5); n <= 7; n++ {
			f.readyWorker(n)
		}
		ctx, stop := context.WithCancel(t.Context())
		over := make(chan struct{})
		go func() { defer close(over); _ = f.Run(ctx) }()
		time.Sleep(time.Minute)
		if n := f.chosen(); n != 0 {
			t.Errorf("node %d is the witness, want none in mode manual", n)
		}
		f.cluster(func(c *modelv1.Cluster) { c.Spec.Witness = modelv1.WitnessMode_WITNESS_MODE_AUTO })
		time.Sleep(time.Second)
		if n := f.chosen(); n != 5 {
			t.Errorf("node %d is the witness, want 5, which has been up longest", n)
		}
		time.Sleep(witnessJoinTime) // it does not join
		if n := f.chosen(); n != 6 {
			t.Errorf("node %d is the witness, want 6 after 5 did not join", n)
		}
		f.ready(6, true)
		f.lock(f.catchUp)
		time.Sleep(time.Second)
		f.lock(func() { f.group.voters[len(f.group.voters)-1].Active = false })
		time.Sleep(witnessAbsence - 5*time.Second)
		if n := f.chosen(); n != 6 {
			t.Errorf("node %d is the witness, want 6 until it has been away for %v", n, witnessAbsence)
		}
		time.Sleep(10 * time.Second)
		if n := f.chosen(); n != 7 {
			t.Errorf("node %d is the witness, want 7 after 6 was away for %v", n, witnessAbsence)
		}
		stop()
		<-over
	})
}

// lock runs do while the membership loop is idle.
func (f *fixture) lock(do func()) {
	f.t.Helper()
	leave, err := f.lockChange(f.t.Context())
	if err != nil {
		f.t.Fatal(err)
	}
	defer leave()
	do()
}

// chosen returns the number of the node that is to be the witness, 0 if there is none.
func (f *fixture) chosen() byte {
	for n := range f.store.Snapshot().Nodes() {
		if isWitnessNode(n) {
			return n.GetId()[15]
		}
	}
	return 0
}

// readyWorker writes a worker that responds and supports a witness.
func (f *fixture) readyWorker(n byte) {
	f.t.Helper()
	f.node(n, modelv1.Role_ROLE_WORKER)
	f.do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: nodeN(n).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY}, Description: &modelv1.NodeDescription{FeatureLevel: featurelevel.Floor},
	}}})
}
