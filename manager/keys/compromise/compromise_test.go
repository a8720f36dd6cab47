package compromise

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	manager = modelv1.Role_ROLE_MANAGER
	worker  = modelv1.Role_ROLE_WORKER
)

// A testCluster is a simulated swarm of three managers. Its methods do the parts of packages
// membership, datakey and rootca.
type testCluster struct {
	*testing.T
	*Responder
	store *store.Store
	log   *storetest.Log
	// rotateErr is the error that Rotate returns.
	rotateErr error
	rotations []*controlv1.RotateRootRequest
}

func num(n byte) []byte { return id.ID{15: n}.Bytes() }

func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	tc := &testCluster{T: t}
	var db *store.DB
	tc.store, db, tc.log = storetest.New()
	tc.Responder = New(Config{
		DB: db, Log: slog.New(slog.DiscardHandler),
		Revoke: func(tx *store.Tx, x id.ID, reason string) error {
			k := proto.CloneOf(tx.Token(x))
			k.End, k.EndReason = modelv1.TokenEnd_TOKEN_END_REVOKED, reason
			return tx.PutToken(k)
		},
		Rotate: tc.rotate,
	})
	c := &modelv1.Cluster{
		Id: num(99), Spec: &modelv1.ClusterSpec{Autolock: true}, WorkerToken: []byte("w"), ManagerToken: []byte("m"), PreviousWorkerToken: []byte("p"), PreviousUntil: 9,
		UnlockKey: []byte("k"), UnlockNumber: 4, DataKey: &modelv1.DataKey{Active: 2, Settled: true},
		Root: &modelv1.RootCA{Certificates: [][]byte{[]byte("first")}, Key: []byte("s"), Via: [][]byte{[]byte("x"), []byte("y")}},
	}
	for n := byte(1); n <= 3; n++ {
		c.KeyHolders = append(c.KeyHolders, &modelv1.KeyHolder{Node: num(n), Kept: 2})
		tc.do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: num(n), Role: manager, Spec: &modelv1.NodeSpec{Role: manager}}}},
			&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: uint64(n), Node: num(n), Voter: true, Address: "x:1"}}})
	}
	tc.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	return tc
}

// rotate starts a rotation to a root that is named after the number of rotations.
func (tc *testCluster) rotate(_ context.Context, _ *modelv1.Cluster, msg *controlv1.RotateRootRequest) (func(*modelv1.Cluster, string, int64) error, error) {
	if tc.rotateErr != nil {
		return nil, tc.rotateErr
	}
	tc.rotations = append(tc.rotations, msg)
	return func(c *modelv1.Cluster, by string, _ int64) error {
		next := []byte{'n', byte(len(tc.rotations))}
		c.Root.Rotation = &modelv1.RootRotation{Id: msg.GetRequestId(), By: by,
			From: &modelv1.RootKey{Certificate: c.GetRoot().GetCertificates()[0]}, To: &modelv1.RootKey{Certificate: next}}
		c.Root.Certificates = append(c.GetRoot().GetCertificates(), next)
		return nil
	}, nil
}

func (tc *testCluster) do(ops ...*logv1.Operation) {
	tc.Helper()
	if err := tc.log.Do(ops...); err != nil {
		tc.Fatal(err)
	}
}

func (tc *testCluster) cluster() *modelv1.Cluster { return tc.store.Snapshot().Cluster() }

func (tc *testCluster) edit(change func(*modelv1.Cluster)) {
	tc.Helper()
	c := proto.CloneOf(tc.cluster())
	change(c)
	tc.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
}

func (tc *testCluster) begin(n byte, msg *controlv1.CondemnNodeRequest) (joined bool) {
	tc.Helper()
	msg.RequestId = num(50 + n)
	tc.edit(func(c *modelv1.Cluster) {
		joined = Begin(c, &modelv1.Condemned{Node: num(n), Name: "m" + string('0'+n), Remove: msg.GetRemove()}, msg, "somebody", 1)
	})
	return joined
}

// demote removes a manager as package membership does.
func (tc *testCluster) demote(n byte) {
	tc.do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindMember, Key: store.MemberKey(uint64(n))}}},
		&logv1.Operation{Op: &logv1.Operation_NodeRole{NodeRole: &logv1.NodeRole{Node: num(n), Role: worker}}})
}

// replaceDataKey replaces stale data keys as package datakey does.
func (tc *testCluster) replaceDataKey() {
	tc.edit(func(c *modelv1.Cluster) {
		stale := max(c.GetDataKey().GetActive(), c.GetDataKey().GetOffered(), c.GetDataKey().GetStale())
		c.DataKey = &modelv1.DataKey{Active: stale + 1, Stale: stale, Settled: true}
	})
}

// finishRotation ends the current rotation.
func (tc *testCluster) finishRotation(left ...*modelv1.RootStraggler) {
	tc.edit(func(c *modelv1.Cluster) {
		r := c.GetRoot().GetRotation()
		c.Root.Certificates, c.Root.Rotation = [][]byte{r.GetTo().GetCertificate()}, nil
		c.Root.Former = []*modelv1.FormerRoot{{Certificate: r.GetFrom().GetCertificate()}}
		c.Root.Last = &modelv1.RootRotationEnd{Id: r.GetId(), Stragglers: left, LeftBehind: uint64(len(left))}
	})
}

// runSteps runs steps until none is left, and fails unless the last one is to.
func (tc *testCluster) runSteps(to modelv1.CondemnationStep) {
	tc.Helper()
	for plan(tc.store.Snapshot()) != wait {
		if err := tc.Step(tc.Context()); err != nil {
			tc.Fatal(err)
		}
	}
	if at := tc.cluster().GetCondemnation().GetStep(); at != to {
		tc.Fatalf("step is %v, want %v", at, to)
	}
}

func TestCompromiseSteps(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	for n := byte(0); n < 25; n++ {
		tc.do(&logv1.Operation{Op: &logv1.Operation_PutToken{PutToken: &modelv1.JoinToken{Id: num(100 + n), SecretHash: bytes.Repeat([]byte{n}, 32), Uses: 1}}})
	}
	if tc.runSteps(0); len(validTokens(tc.store.Snapshot(), 99)) != 25 {
		t.Fatal("tokens were revoked without a compromised manager")
	}
	tc.begin(2, &controlv1.CondemnNodeRequest{Remove: true})
	c := tc.cluster()
	if condemnation := c.GetCondemnation(); condemnation.GetDeadline() != int64(Deadline) || condemnation.GetOnStraggler() != quarantine || condemnation.GetBy() != "somebody" {
		t.Errorf("after Begin: %v, want the default deadline and policy", condemnation)
	}
	if len(c.GetWorkerToken())+len(c.GetManagerToken())+len(c.GetPreviousWorkerToken()) > 0 || c.GetPreviousUntil() != 0 {
		t.Error("default join tokens are still valid")
	}
	tc.runSteps(stepOut)
	if n := len(validTokens(tc.store.Snapshot(), 99)); n > 0 {
		t.Errorf("%d join tokens are still valid, want none", n)
	}
	tc.demote(2)
	tc.runSteps(stepDataKey)
	c = tc.cluster()
	if tc.store.Snapshot().Node(id.ID{15: 2}) != nil || c.GetDataKey().GetStale() != 2 || len(c.GetKeyHolders()) != 2 || string(c.GetUnlockKey()) != "k" || len(tc.rotations) > 0 {
		t.Errorf("after the removal: %v, want the node deleted and the data key stale", c)
	}
	tc.replaceDataKey()
	tc.runSteps(stepRoot)
	c = tc.cluster()
	if string(c.GetUnlockKey()) == "k" || c.GetUnlockNumber() != 5 || !c.GetCondemnation().GetRelocked() || len(tc.rotations) != 1 || tc.rotations[0].GetReplace() ||
		tc.rotations[0].GetDeadline() != int64(Deadline) || tc.rotations[0].GetOnStraggler() != quarantine || c.GetRoot().GetRotation().GetBy() != "somebody" {
		t.Errorf("after the new data key: %v with rotations %v, want a new unlock key and one rotation", c, tc.rotations)
	}
	if len(c.GetWorkerToken()) > 0 {
		t.Error("default join tokens exist while the previous root is trusted")
	}
	tc.finishRotation(&modelv1.RootStraggler{Name: "w9"})
	tc.runSteps(0)
	c = tc.cluster()
	if len(c.GetWorkerToken()) == 0 || len(c.GetManagerToken()) == 0 || len(c.GetRoot().GetFormer())+len(c.GetRoot().GetVia()) > 0 {
		t.Errorf("after the last step: %v, want new tokens and no previous roots", c)
	}
	if e := c.GetCondemned(); e.GetLeftBehind() != 1 || e.GetStragglers()[0].GetName() != "w9" || !e.GetRelocked() || !bytes.Equal(e.GetId(), num(52)) || e.GetNodes()[0].GetName() != "m2" {
		t.Errorf("recorded result: %v, want node m2 and straggler w9", e)
	}
}

func TestNewKeysWaitForDataKeyReplacement(t *testing.T) {
	t.Parallel()
	for name, d := range map[string]*modelv1.DataKey{
		"active key is known":          {Active: 2, Settled: true},
		"active key is stale":          {Active: 3, Stale: 3, Settled: true},
		"another key is offered":       {Active: 3, Stale: 2, Offered: 4, Settled: true},
		"old entries may be in flight": {Active: 3, Stale: 2},
	} {
		tc := newTestCluster(t)
		tc.begin(2, &controlv1.CondemnNodeRequest{})
		tc.demote(2)
		tc.runSteps(stepDataKey)
		tc.edit(func(c *modelv1.Cluster) { c.DataKey = d })
		if tc.runSteps(stepDataKey); len(tc.rotations) > 0 || string(tc.cluster().GetUnlockKey()) != "k" {
			t.Errorf("%s: keys were replaced, want no change", name)
		}
		tc.replaceDataKey()
		tc.runSteps(stepRoot)
	}
	// A late entry records a compromised manager as a key holder again.
	clu := newTestCluster(t)
	clu.begin(2, &controlv1.CondemnNodeRequest{})
	clu.demote(2)
	clu.runSteps(stepDataKey)
	clu.edit(func(c *modelv1.Cluster) { c.KeyHolders = append(c.KeyHolders, &modelv1.KeyHolder{Node: num(2)}) })
	clu.replaceDataKey()
	clu.runSteps(stepDataKey)
}

func TestReplacedDataKeyIsNotReplacedAgain(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.begin(2, &controlv1.CondemnNodeRequest{})
	tc.demote(2)
	tc.edit(func(c *modelv1.Cluster) { // as package datakey does, which runs first
		c.KeyHolders = slices.Delete(c.GetKeyHolders(), 1, 2)
		store.MarkKeysStale(c, "it is no longer a manager")
	})
	tc.replaceDataKey()
	tc.runSteps(stepRoot)
	if at := tc.cluster().GetDataKey().GetActive(); at != 3 {
		t.Errorf("active data key is %d, want 3", at)
	}
}

func TestAdditionalNodeRestartsSteps(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	if tc.begin(2, &controlv1.CondemnNodeRequest{}) {
		t.Error("Begin = true for the first node, want false")
	}
	tc.demote(2)
	tc.runSteps(stepDataKey)
	tc.replaceDataKey()
	tc.runSteps(stepRoot)
	if !tc.begin(2, &controlv1.CondemnNodeRequest{Remove: true, Deadline: 77}) {
		t.Error("Begin = false for a recorded node, want true")
	}
	c := tc.cluster().GetCondemnation()
	if tc.runSteps(stepRoot); c.GetDeadline() != 77 || !c.GetNodes()[0].GetRemove() || len(c.GetNodes()) != 1 {
		t.Errorf("after Begin with the same node: %v, want one node and the new deadline", c)
	}
	tc.begin(3, &controlv1.CondemnNodeRequest{})
	tc.runSteps(stepOut)
	tc.demote(3)
	tc.runSteps(stepDataKey)
	tc.replaceDataKey()
	tc.runSteps(stepRoot)
	if len(tc.rotations) != 2 || !tc.rotations[1].GetReplace() || tc.cluster().GetUnlockNumber() != 6 {
		t.Errorf("rotations %v, want a second one and another unlock key", tc.rotations)
	}
	for _, der := range [][]byte{[]byte("first"), {'n', 1}} {
		if d := ca.RootDigest(der); !knowsRoot(tc.cluster().GetCondemnation(), d[:]) {
			t.Errorf("root %q is not recorded as known", der)
		}
	}
	tc.finishRotation()
	tc.runSteps(0)
	if n := len(tc.cluster().GetCondemned().GetNodes()); n != 2 {
		t.Errorf("recorded result has %d nodes, want 2", n)
	}
}

func TestFailedRootRotationIsRetried(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.begin(2, &controlv1.CondemnNodeRequest{})
	tc.demote(2)
	tc.runSteps(stepDataKey)
	tc.replaceDataKey()
	tc.rotateErr = errors.New("too many roots")
	if err := tc.Step(t.Context()); err == nil || !strings.Contains(err.Error(), "too many roots") {
		t.Errorf("Step = %v, want the error of the rotation", err)
	}
	tc.rotateErr = nil
	tc.runSteps(stepRoot)
	tc.edit(func(c *modelv1.Cluster) { c.Root.Certificates, c.Root.Rotation = [][]byte{[]byte("first")}, nil })
	tc.runSteps(stepRoot)
	if len(tc.rotations) != 2 || tc.cluster().GetRoot().GetRotation() == nil || tc.cluster().GetUnlockNumber() != 5 {
		t.Errorf("rotations %v, unlock key %d; want two rotations and unlock key 5", tc.rotations, tc.cluster().GetUnlockNumber())
	}
}

func TestExternalRootIsKept(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.edit(func(c *modelv1.Cluster) {
		c.Root.Key, c.Root.Last = nil, &modelv1.RootRotationEnd{LeftBehind: 3}
	})
	tc.begin(2, &controlv1.CondemnNodeRequest{})
	tc.demote(2)
	tc.runSteps(stepDataKey)
	tc.replaceDataKey()
	tc.runSteps(0)
	c := tc.cluster()
	if len(tc.rotations) > 0 || c.GetUnlockNumber() != 5 || len(c.GetWorkerToken()) == 0 || string(c.GetRoot().GetCertificates()[0]) != "first" || c.GetCondemned().GetLeftBehind() > 0 {
		t.Errorf("result %v with rotations %v, want the external root unchanged", c, tc.rotations)
	}
}

func TestRecoveryKeepsTokensAndAutolockOff(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.edit(func(c *modelv1.Cluster) {
		c.Spec, c.UnlockKey, c.WorkerToken, c.ManagerToken = &modelv1.ClusterSpec{NoStandingTokens: true}, nil, nil, nil
	})
	tc.begin(2, &controlv1.CondemnNodeRequest{})
	tc.demote(2)
	tc.runSteps(stepDataKey)
	tc.replaceDataKey()
	tc.runSteps(stepRoot)
	tc.finishRotation()
	tc.runSteps(0)
	if c := tc.cluster(); len(c.GetWorkerToken())+len(c.GetManagerToken())+len(c.GetUnlockKey()) > 0 || c.GetCondemned().GetRelocked() || c.GetUnlockNumber() != 4 {
		t.Errorf("cluster is %v, want no tokens and no unlock key", c)
	}
}
