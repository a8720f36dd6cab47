package rootca

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	isDown = modelv1.NodeState_NODE_STATE_DOWN
	isUp   = modelv1.NodeState_NODE_STATE_READY

	quarantinePolicy = modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE
)

// A testCluster is a simulated cluster. Its nodes follow a rotation when a test says so.
type testCluster struct {
	*testing.T
	id    id.ID
	store *store.Store
	log   *storetest.Log
	roots [][]byte // in the order of their creation
	now   time.Time
}

func num(n byte) []byte { return id.ID{15: n}.Bytes() }

func newTestCluster(t *testing.T, managers, workers byte) *testCluster {
	t.Helper()
	tc := &testCluster{T: t, id: id.New(), now: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)}
	tc.store, _, tc.log = storetest.New()
	root, key, err := issue.NewRoot(tc.id, tc.now)
	if err != nil {
		t.Fatal(err)
	}
	tc.roots = [][]byte{root}
	tc.put(&modelv1.Cluster{Id: tc.id.Bytes(), Spec: &modelv1.ClusterSpec{}, WorkerToken: []byte("w"),
		Root: &modelv1.RootCA{Certificates: [][]byte{root}, Key: key.Reveal()}})
	for n := byte(1); n <= managers+workers; n++ {
		tc.do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: num(n), Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED,
			Spec: &modelv1.NodeSpec{}, Current: tc.cert(1, root), Status: &modelv1.NodeStatus{State: isUp, Shown: 1, Session: 1},
			Description: &modelv1.NodeDescription{Hostname: fmt.Sprintf("n%d", n)}}}})
		if n <= managers {
			tc.do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: uint64(n), Node: num(n), Voter: true, Address: "x:1"}}})
		}
	}
	return tc
}

func (tc *testCluster) cert(generation uint64, root []byte) *modelv1.Certificate {
	issuer := ca.RootDigest(root)
	return &modelv1.Certificate{Generation: generation, Issuer: issuer[:], NotAfter: math.MaxInt64}
}

func (tc *testCluster) do(ops ...*logv1.Operation) {
	tc.Helper()
	if err := tc.log.Do(ops...); err != nil {
		tc.Fatal(err)
	}
}

func (tc *testCluster) put(c *modelv1.Cluster) {
	tc.Helper()
	tc.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
}

func (tc *testCluster) root() *modelv1.RootCA { return tc.store.Snapshot().Cluster().GetRoot() }

// edit changes the record of a node.
func (tc *testCluster) edit(n byte, change func(*modelv1.Node)) {
	tc.Helper()
	x := proto.CloneOf(tc.store.Snapshot().Node(id.ID{15: n}))
	change(x)
	tc.do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: proto.CloneOf(x)}},
		&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: x.GetId(), Status: x.GetStatus(), Description: x.GetDescription()}}})
}

// trust lets a node report that it trusts all current roots.
func (tc *testCluster) trust(n byte) {
	tc.edit(n, func(x *modelv1.Node) {
		b, err := ca.ParseBundle(tc.root().GetCertificates())
		if err != nil {
			tc.Fatal(err)
		}
		d := b.Digest()
		x.Description.Trusts = d[:]
	})
}

// certify records a new certificate of the signing root for a node. show lets the node
// open a session with it.
func (tc *testCluster) certify(n byte) {
	tc.edit(n, func(x *modelv1.Node) {
		x.Previous, x.Current = x.GetCurrent(), tc.cert(x.GetCurrent().GetGeneration()+1, tc.root().GetCertificates()[0])
	})
}

func (tc *testCluster) openSession(n byte) {
	tc.edit(n, func(x *modelv1.Node) { x.Status.Shown = x.GetCurrent().GetGeneration() })
}

func (tc *testCluster) follow(nodes ...byte) {
	for _, n := range nodes {
		tc.trust(n)
		tc.certify(n)
		tc.openSession(n)
	}
}

// begin requests a rotation as package control does.
func (tc *testCluster) begin(msg *controlv1.RotateRootRequest) error {
	tc.Helper()
	c := proto.CloneOf(tc.store.Snapshot().Cluster())
	if msg.GetRequestId() == nil {
		msg.RequestId = id.New().Bytes()
	}
	from, err := From(c, msg)
	if err != nil {
		return err
	}
	next := Next{From: from}
	if from != nil {
		der, key, err := issue.NextRoot(tc.id, nil, tc.now.Add(time.Duration(len(tc.roots))*time.Second))
		if err != nil {
			tc.Fatal(err)
		}
		next.To, next.Cross = &modelv1.RootKey{Certificate: der, Key: key.Reveal(), Via: ca.CrossChain([]ca.PreviousRoot{{Root: from.GetCertificate(), Cross: []byte("cross")}})}, []byte("cross")
		tc.roots = append(tc.roots, der)
	}
	if err := Begin(c, msg, next, "somebody", tc.now.UnixNano()); err != nil {
		return err
	}
	tc.put(c)
	return nil
}

func (tc *testCluster) must(err error) {
	tc.Helper()
	if err != nil {
		tc.Fatal(err)
	}
}

// step runs the next step and returns its description.
func (tc *testCluster) step() string {
	tc.Helper()
	s := plan(tc.store.Snapshot(), tc.now)
	if s.change != nil {
		c := proto.CloneOf(tc.store.Snapshot().Cluster())
		s.change(c)
		tc.put(c)
	}
	return s.description
}

// wantState fails unless the phase and the roots match. The signing root is the first one. Phase
// 0 means that the rotation has ended.
func (tc *testCluster) wantState(phase modelv1.RootPhase, trusted ...int) {
	tc.Helper()
	var want [][]byte
	for _, n := range trusted {
		want = append(want, tc.roots[n])
	}
	r := tc.root()
	if r.GetRotation().GetPhase() != phase || !slices.EqualFunc(r.GetCertificates(), want, bytes.Equal) {
		tc.Fatalf("phase %v with %d roots, want %v with roots %v", r.GetRotation().GetPhase(), len(r.GetCertificates()), phase, trusted)
	}
	if key := ca.RootDigest(want[0]); store.Signer(r) != key {
		tc.Error("wrong signing root")
	}
	if _, err := issue.New(r.GetCertificates(), sealed.NewSecret(r.GetKey())); err != nil {
		tc.Errorf("the key does not match the signing root: %v", err)
	}
}

func TestStepsOfARotation(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 3, 1)
	founding := bytes.Clone(tc.root().GetKey())
	if says := tc.step(); says != "" {
		t.Fatalf("step without a rotation: %q, want none", says)
	}
	tc.must(tc.begin(&controlv1.RotateRootRequest{}))
	tc.wantState(phaseTrust, 0, 1)
	for n := byte(1); n <= 4; n++ {
		if says := tc.step(); says != "" {
			t.Fatalf("step before node %d trusts the root: %q, want none", n, says)
		}
		tc.trust(n)
	}
	tc.step()
	tc.wantState(phaseRenew, 1, 0)
	if v := tc.root().GetVia(); len(v) != 2 || tc.root().GetRotation().GetSpread() != int64(4*renewalSpread) {
		t.Errorf("%d cross-signed certificates with renewals spread over %v, want 2 over 4 nodes", len(v), tc.root().GetRotation().GetSpread())
	}
	for n := byte(1); n <= 4; n++ {
		tc.certify(n)
		if says := tc.step(); says != "" {
			t.Fatalf("step before node %d uses its new certificate: %q, want none", n, says)
		}
		tc.openSession(n)
	}
	tc.step()
	tc.wantState(0, 1)
	r := tc.root()
	if r.GetLast().GetOutcome() != modelv1.RootOutcome_ROOT_OUTCOME_DONE || r.GetTrust() != 3 || len(r.GetFormer()) != 1 || r.GetFormer()[0].GetUntil() != tc.now.Add(tokenOverlap).UnixNano() {
		t.Errorf("at the end %v", r.GetLast())
	}
	if data, err := proto.Marshal(tc.store.Snapshot().Cluster()); err != nil || bytes.Contains(data, founding) {
		t.Errorf("the cluster still has the previous root's key (%v)", err)
	}
	tc.now = tc.now.Add(tokenOverlap - 1)
	if says := tc.step(); says != "" {
		t.Errorf("step while tokens pin the previous root: %q, want none", says)
	}
	tc.now = tc.now.Add(1)
	tc.step()
	if r := tc.root(); len(r.GetFormer())+len(r.GetVia()) > 0 {
		t.Errorf("previous roots are %v, want none", r.GetFormer())
	}
}

func TestDisconnectedNodeDoesNotDelayNewRoot(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 1, 2)
	tc.edit(3, func(n *modelv1.Node) { n.Status.State = isDown })
	tc.must(tc.begin(&controlv1.RotateRootRequest{}))
	tc.trust(1)
	if says := tc.step(); says != "" {
		t.Fatalf("step before a connected node trusts the root: %q, want none", says)
	}
	tc.now = tc.now.Add(trustTimeout)
	tc.step()
	tc.wantState(phaseRenew, 1, 0) // a silent node delays the rotation for a minute only
}

func TestDeadline(t *testing.T) {
	t.Parallel()
	for _, policy := range []modelv1.StragglerPolicy{0, quarantinePolicy} {
		tc := newTestCluster(t, 3, 1)
		tc.edit(4, func(n *modelv1.Node) { n.Status.State, n.Status.LostSince = isDown, tc.now.UnixNano() })
		tc.must(tc.begin(&controlv1.RotateRootRequest{Deadline: int64(time.Hour), OnStraggler: policy}))
		tc.now = tc.now.Add(trustTimeout)
		tc.step()
		tc.follow(1, 2)
		tc.now = tc.now.Add(time.Hour)
		if policy == quarantinePolicy {
			tc.edit(2, func(n *modelv1.Node) { n.Status.Shown = 1 })
			if says := tc.step(); says != "" {
				t.Fatalf("step with two of three managers behind: %q, want none", says)
			}
			tc.openSession(2)
			tc.step()
			tc.wantState(0, 1)
			left := tc.root().GetLast()
			if left.GetOutcome() != modelv1.RootOutcome_ROOT_OUTCOME_QUARANTINED || left.GetLeftBehind() != 2 || left.GetStragglers()[1].GetName() != "n4" {
				t.Errorf("result of the rotation: %v, want two nodes left behind", left)
			}
			// A node that missed the last rotation does not delay the next one.
			tc.must(tc.begin(&controlv1.RotateRootRequest{}))
			tc.trust(1)
			tc.trust(2)
			tc.step()
			tc.follow(1, 2)
			tc.step()
			tc.wantState(0, 2)
			continue
		}
		if says := tc.step(); says != "" {
			t.Fatalf("step after the deadline under policy wait: %q, want none", says)
		}
		tc.wantState(phaseRenew, 1, 0)
		tc.must(tc.begin(&controlv1.RotateRootRequest{OnStraggler: quarantinePolicy})) // the operator chooses quarantine
		tc.follow(3)
		tc.step()
		tc.wantState(0, 1)
	}
}

func TestAbort(t *testing.T) {
	t.Parallel()
	abort := func(tc *testCluster) {
		c := proto.CloneOf(tc.store.Snapshot().Cluster())
		tc.must(Abort(c, &controlv1.AbortRootRotationRequest{}, tc.now.UnixNano()))
		tc.put(c)
	}
	// Before the next root signs, an abort has nothing to wait for, even with a node
	// down.
	clu := newTestCluster(t, 1, 2)
	clu.edit(3, func(n *modelv1.Node) { n.Status.State = isDown })
	clu.must(clu.begin(&controlv1.RotateRootRequest{}))
	clu.trust(1)
	abort(clu)
	clu.wantState(phaseBack, 0, 1)
	clu.step()
	clu.wantState(0, 0)
	// After that, the abort waits for each node that has, or may have, a certificate of
	// the next root.
	clu.must(clu.begin(&controlv1.RotateRootRequest{}))
	clu.now = clu.now.Add(trustTimeout)
	clu.step()
	clu.follow(1)
	clu.certify(2)
	abort(clu)
	if k := clu.root().GetRotation().GetTo().GetKey(); len(k) > 0 {
		t.Error("the cluster still has the key of the aborted root")
	}
	clu.wantState(phaseBack, 0, 2)
	if v := View(clu.store.Snapshot()).GetRotation(); v.GetBehind() != 1 || v.GetStragglers()[0].GetName() != "n1" {
		t.Errorf("stragglers are %v, want n1", v.GetStragglers())
	}
	clu.follow(1)
	clu.step()
	clu.wantState(0, 0)
	if r := clu.root(); r.GetLast().GetOutcome() != modelv1.RootOutcome_ROOT_OUTCOME_ABORTED || len(r.GetVia())+len(r.GetFormer()) > 0 {
		t.Errorf("at the end %v", r.GetLast())
	}
	c := proto.CloneOf(clu.store.Snapshot().Cluster())
	if err := Abort(c, &controlv1.AbortRootRotationRequest{}, 0); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("Abort without a rotation = %v, want FailedPrecondition", err)
	}
}

func TestReplace(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 1, 0)
	tc.must(tc.begin(&controlv1.RotateRootRequest{}))
	tc.must(tc.begin(&controlv1.RotateRootRequest{Replace: true}))
	tc.wantState(phaseTrust, 0, 2) // the first replaced root has signed nothing
	tc.trust(1)
	tc.step()
	tc.follow(1)
	tc.must(tc.begin(&controlv1.RotateRootRequest{Replace: true}))
	tc.wantState(phaseTrust, 2, 0, 3)
	for len(tc.root().GetCertificates()) < ca.MaxRoots {
		tc.trust(1)
		tc.step()
		tc.must(tc.begin(&controlv1.RotateRootRequest{Replace: true}))
	}
	tc.trust(1)
	tc.step()
	if err := tc.begin(&controlv1.RotateRootRequest{Replace: true}); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("replacing with the maximum of roots: %v, want FailedPrecondition", err)
	}
	tc.follow(1)
	tc.step()
	tc.wantState(0, len(tc.roots)-1)
}

func TestRequestErrors(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 1, 0)
	c := proto.CloneOf(tc.store.Snapshot().Cluster())
	c.DataKey = &modelv1.DataKey{Active: 1, Stale: 1, Reason: "a manager was demoted"}
	if _, err := From(c, &controlv1.RotateRootRequest{}); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "a manager was demoted") {
		t.Errorf("From during a data key rotation = %v, want Unavailable with the reason", err)
	}
	tc.must(tc.begin(&controlv1.RotateRootRequest{}))
	if err := tc.begin(&controlv1.RotateRootRequest{Certificate: []byte("another")}); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("rotation to another root: %v, want FailedPrecondition", err)
	}
	tc.must(tc.begin(&controlv1.RotateRootRequest{Certificate: tc.roots[1]}))
	c = proto.CloneOf(tc.store.Snapshot().Cluster())
	tc.must(Abort(c, &controlv1.AbortRootRotationRequest{}, 0))
	if _, err := From(c, &controlv1.RotateRootRequest{}); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("From during an abort = %v, want FailedPrecondition", err)
	}
	if err := Begin(c, &controlv1.RotateRootRequest{Replace: true}, Next{}, "", 0); !errdefs.IsAborted(err) {
		t.Errorf("Begin from an outdated state = %v, want Aborted", err)
	}
}

func TestStragglerReasons(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 1, 5)
	tc.must(tc.begin(&controlv1.RotateRootRequest{}))
	if s := View(tc.store.Snapshot()).GetRotation().GetStragglers(); len(s) != 6 || s[0].GetReason() != "connected, but it does not trust the next root yet" {
		t.Errorf("stragglers before the new root signs: %v, want all six nodes", s)
	}
	tc.now = tc.now.Add(trustTimeout)
	tc.step()
	tc.edit(1, func(n *modelv1.Node) {
		n.Status = &modelv1.NodeStatus{State: isDown, LostSince: tc.now.UnixNano(), Message: "no heartbeat"}
	})
	tc.edit(2, func(n *modelv1.Node) { n.Status = &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN} })
	tc.edit(3, func(n *modelv1.Node) {
		n.Status = &modelv1.NodeStatus{State: isDown, Farewell: modelv1.Farewell_FAREWELL_LEAVING}
	})
	tc.edit(4, func(n *modelv1.Node) {
		n.Status = proto.CloneOf(n.GetStatus())
		n.Status.ClockAhead, n.Status.ClockBy = -int64(3*time.Hour), num(1)
	})
	tc.trust(4)
	tc.trust(5)
	tc.certify(5)
	tc.edit(6, func(n *modelv1.Node) { n.Membership, n.Current = modelv1.Membership_MEMBERSHIP_PENDING, nil })
	tc.do(&logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: &modelv1.User{Id: num(9), Name: "alice", Current: tc.cert(1, tc.roots[0])}}},
		&logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: &modelv1.User{Id: num(10), Name: "bob", Current: &modelv1.Certificate{Generation: 1, NotAfter: 1}}}})
	v := View(tc.store.Snapshot()).GetRotation()
	want := []string{"down since 2026-01-02T03:05:05Z: no heartbeat", "never connected since it joined", "it has left the swarm", "connected, but it has not renewed its certificate; its clock is 3h0m0s behind the swarm's clock, according to manager 0000", "connected, but not yet with its new certificate"}
	if v.GetNodes() != 5 || v.GetTrusting() != 2 || v.GetRenewed() != 0 || v.GetUsers() != 1 || v.GetBehind() != 6 {
		t.Errorf("progress is %v, want 5 nodes, 1 user and 6 behind", v)
	}
	for i, s := range v.GetStragglers() {
		if i < len(want) && !strings.HasPrefix(s.GetReason(), want[i]) {
			t.Errorf("%s: %q, want %q", s.GetName(), s.GetReason(), want[i])
		}
	}
}

// TestExternalRootKeyIsNotStored checks a rotation to an external CA. At its end, the
// record has no key of the root, only the key that authenticates requests to the CA.
func TestExternalRootKeyIsNotStored(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 1, 0)
	founding := bytes.Clone(tc.root().GetKey())
	der, _, err := issue.NextRoot(tc.id, nil, tc.now.Add(time.Hour))
	tc.must(err)
	at := []*modelv1.ExternalCA{{Url: "https://one:8888", AuthKey: []byte("hidden")}}
	c := proto.CloneOf(tc.store.Snapshot().Cluster())
	if err := SetExternalCAs(c, at); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("Move without an external CA = %v, want FailedPrecondition", err)
	}
	msg := &controlv1.RotateRootRequest{RequestId: id.New().Bytes(), Certificate: der, External: at}
	from, err := From(c, msg)
	tc.must(err)
	tc.must(Begin(c, msg, Next{From: from, To: &modelv1.RootKey{Certificate: der, External: at, Given: true}, Cross: []byte("cross")}, "somebody", tc.now.UnixNano()))
	tc.put(c)
	if len(tc.root().GetExternal()) > 0 || len(tc.root().GetKey()) == 0 {
		t.Error("the external CA signs before its root is trusted")
	}
	tc.trust(1)
	tc.step()
	if r := tc.root(); len(r.GetExternal()) != 1 || len(r.GetKey()) > 0 {
		t.Errorf("signing CAs are %v, want one external CA and no key", r.GetExternal())
	}
	// After an abort, the cluster signs with the previous root again, and the key for
	// requests to the external CA is deleted.
	back := proto.CloneOf(tc.store.Snapshot().Cluster())
	tc.must(Abort(back, &controlv1.AbortRootRotationRequest{}, tc.now.UnixNano()))
	if data, err := proto.Marshal(back); err != nil || bytes.Contains(data, []byte("hidden")) || len(back.GetRoot().GetKey()) == 0 {
		t.Errorf("after the abort the root's key has %d bytes (%v), want the previous key without the CA's", len(back.GetRoot().GetKey()), err)
	}
	tc.follow(1)
	tc.step()
	data, err := proto.Marshal(tc.store.Snapshot().Cluster())
	if tc.must(err); bytes.Contains(data, founding) || tc.root().GetRotation() != nil {
		t.Error("the cluster still has the previous root's key")
	}
	moved := proto.CloneOf(tc.store.Snapshot().Cluster())
	tc.must(SetExternalCAs(moved, []*modelv1.ExternalCA{{Url: "https://two:8888"}}))
	if got := moved.GetRoot().GetExternal(); len(got) != 1 || got[0].GetUrl() != "https://two:8888" {
		t.Errorf("external CAs are %v, want the new URL", got)
	}
}

func TestTheResultOfARotationHasItsNumbers(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 1, 1)
	tc.must(tc.begin(&controlv1.RotateRootRequest{}))
	for range 2 {
		tc.follow(1, 2)
		tc.step()
	}
	if got := tc.root().GetLast(); got == nil || got.GetNodes() != 2 || got.GetRenewed() != 2 {
		t.Errorf("got %v, want 2 renewed nodes", got)
	}
}

func TestANextRootWithTheSameKeyIsRefused(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, 1, 0)
	c, msg := proto.CloneOf(tc.store.Snapshot().Cluster()), &controlv1.RotateRootRequest{}
	from, err := From(c, msg)
	tc.must(err)
	reissued, err := issue.Cross(from.GetCertificate(), sealed.NewSecret(from.GetKey()), from.GetCertificate())
	tc.must(err)
	if err := Begin(c, msg, Next{From: from, To: &modelv1.RootKey{Certificate: reissued, Key: from.GetKey()}}, "somebody", 0); !errdefs.IsInvalidArgument(err) {
		t.Errorf("got %v, want a refusal", err)
	}
}
