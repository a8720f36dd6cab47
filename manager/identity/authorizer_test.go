package identity_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/identity"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

func TestCertificateMustMatchRecord(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	old := tc.node(t, asWorker)
	node := old.Get().Identity.Node

	// After two more generations the first certificate is refused.
	for gen := uint64(2); gen <= 3; gen++ {
		_, record := tc.issued(t, node, asWorker, gen, time.Now(), time.Hour)
		tc.editNode(t, node, func(n *modelv1.Node) {
			n.Previous, n.Current = n.GetCurrent(), record
			n.Previous.SupersededAt = time.Now().UnixNano()
		})
	}
	if _, err := session(t, tc.dial(t, m, old)); !errdefs.IsUnauthorized(err) || rpc.HintOf(err) == "" {
		t.Errorf("session with an old generation: %v, want Unauthenticated with a hint", err)
	}

	// After one more generation the previous certificate is valid for a minute.
	other := tc.node(t, asWorker)
	node = other.Get().Identity.Node
	_, record := tc.issued(t, node, asWorker, 2, time.Now(), time.Hour)
	tc.editNode(t, node, func(n *modelv1.Node) {
		n.Previous, n.Current = n.GetCurrent(), record
		n.Previous.SupersededAt = time.Now().UnixNano()
	})
	if _, err := session(t, tc.dial(t, m, other)); err != nil {
		t.Errorf("session with a certificate replaced just now: %v, want nil", err)
	}
	tc.editNode(t, node, func(n *modelv1.Node) { n.Previous.SupersededAt = time.Now().Add(-2 * time.Minute).UnixNano() })
	if _, err := session(t, tc.dial(t, m, other)); !errdefs.IsUnauthorized(err) {
		t.Errorf("session with a certificate replaced two minutes ago: %v, want Unauthenticated", err)
	}

	// Another key with the same generation is refused.
	clone := tc.node(t, asWorker)
	forged, _ := tc.issued(t, clone.Get().Identity.Node, asWorker, 1, time.Now(), time.Hour)
	h := &ca.Holder{}
	h.Set(forged)
	if _, err := session(t, tc.dial(t, m, h)); !errdefs.IsUnauthorized(err) {
		t.Errorf("session with another key of the same generation: %v, want Unauthenticated", err)
	}

	// There is no record.
	ghost, _ := tc.issued(t, id.New(), asManager, 1, time.Now(), time.Hour)
	h.Set(ghost)
	_, err := session(t, tc.dial(t, m, h))
	if !errdefs.IsPermissionDenied(err) || rpc.RefusalOf(err).GetMustRejoin() == nil {
		t.Errorf("session of a node without a record: %v, want MustRejoin", err)
	}
}

func TestReplicaCatchesUpForNewerCertificate(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	holder := tc.node(t, asWorker)
	node := holder.Get().Identity.Node
	cred, record := tc.issued(t, node, asWorker, 2, time.Now(), time.Hour)
	h := &ca.Holder{}
	h.Set(cred)
	arrive := func() error { // the barrier delivers the entry that the replica lacked
		n := tc.store.Snapshot().Node(node)
		if n.GetCurrent().GetGeneration() == 2 {
			return nil
		}
		tc.editNode(t, node, func(n *modelv1.Node) { n.Previous, n.Current = n.GetCurrent(), record })
		return nil
	}
	m.barrier.Store(&arrive)
	if _, err := session(t, tc.dial(t, m, h)); err != nil {
		t.Errorf("session with a certificate newer than the replica: %v, want nil", err)
	}
	far, _ := tc.issued(t, node, asWorker, 9, time.Now(), time.Hour)
	h.Set(far)
	if _, err := session(t, tc.dial(t, m, h)); !errdefs.IsUnauthorized(err) {
		t.Errorf("session with an unrecorded generation: %v, want Unauthenticated", err)
	}
}

// TestNodeNewerThanRecordNeedsTokenToRenew uses a certificate that is
// newer than its record, as after a restore.
func TestNodeNewerThanRecordNeedsTokenToRenew(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	h := tc.node(t, asWorker)
	ahead, _ := tc.issued(t, h.Get().Identity.Node, asWorker, 5, time.Now(), time.Hour)
	h.Set(ahead)
	cc := tc.dial(t, m, h)
	if _, err := session(t, cc); !errdefs.IsUnauthorized(err) || !strings.Contains(rpc.HintOf(err), "ctl swarm join") {
		t.Errorf("session: %v (hint %q), want Unauthenticated and the join command", err, rpc.HintOf(err))
	}
	key := newKey(t)
	if _, err := renew(t, cc, key); !errdefs.IsUnauthorized(err) {
		t.Errorf("renewal without a token: %v, want Unauthenticated", err)
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		t.Fatal(err)
	}
	wrong := tc.worker
	wrong.Secret = ca.NewTokenSecret()
	ask := func(token ca.Token) (*cav1.Issued, error) {
		resp, err := cav1.NewAuthorityClient(cc).Renew(t.Context(), &cav1.RenewRequest{Csr: csr, Token: token.Reveal()})
		return resp.GetIssued(), err
	}
	if _, err := ask(wrong); !errdefs.IsPermissionDenied(err) {
		t.Errorf("renewal with a wrong token: %v, want PermissionDenied", err)
	}
	for range 2 { // the answer may have been lost
		if _, err := ask(tc.worker); err != nil {
			t.Fatalf("renewal with a token: %v", err)
		}
	}
	n := tc.store.Snapshot().Node(ahead.Identity.Node)
	if got := n.GetCurrent().GetGeneration(); got != 6 {
		t.Errorf("recorded generation %d, want 6", got)
	}
}

// TestDemotionAndRemovalCloseStreams runs in virtual time, which passes only while everything waits. So a stream that closes
// late has waited for a timer, such as that of the periodic check.
func TestDemotionAndRemovalCloseStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, demotionAndRemovalCloseStreams)
}

func demotionAndRemovalCloseStreams(t *testing.T) {
	tc := newTestCluster(t)
	m := tc.serveInMemory(t, tc.node(t, asManager))
	ctx, stop := context.WithCancel(t.Context())
	watching := make(chan error, 1)
	go func() { watching <- m.auth.Watch(ctx, m.server.Recheck) }()
	defer func() { stop(); <-watching }()

	worker, manager := tc.node(t, asWorker), tc.node(t, asManager)
	s, err := session(t, tc.dial(t, m, worker))
	if err != nil {
		t.Fatal(err)
	}
	relay, err := dispatchv1.NewDispatchClient(tc.dial(t, m, manager)).Relay(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := relay.Recv(); err != nil {
		t.Fatal(err)
	}
	synctest.Wait() // the first check of Watch must not be the one that sees the change
	began := time.Now()
	tc.editNode(t, manager.Get().Identity.Node, func(n *modelv1.Node) { n.Role = asWorker })
	if _, err := relay.Recv(); err == nil || errors.Is(err, io.EOF) {
		t.Errorf("relay of a demoted manager: %v, want it closed with an error", err)
	}
	tc.update(t, func(tx *store.Tx) error {
		return tx.Delete(store.KindNode, worker.Get().Identity.Node.Bytes())
	})
	if _, err := s.Recv(); !errdefs.IsPermissionDenied(err) || rpc.RefusalOf(err).GetMustRejoin() == nil {
		t.Errorf("session of a removed node: %v, want MustRejoin", err)
	}
	if took := time.Since(began); took > time.Second {
		t.Errorf("streams closed after %v, want at most a second", took)
	}
	if _, err := session(t, tc.dial(t, m, manager)); err != nil {
		t.Errorf("session of the demoted manager as a worker: %v, want nil", err)
	}
}

// TestClosedStreamDeliversNoMessage checks that a closed stream delivers no
// further message, even while its handler still waits for one. Otherwise a demoted
// manager could still vote.
func TestClosedStreamDeliversNoMessage(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	manager := tc.node(t, asManager)
	relay, err := dispatchv1.NewDispatchClient(tc.dial(t, m, manager)).Relay(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := relay.Recv(); err != nil {
		t.Fatal(err)
	}
	tc.editNode(t, manager.Get().Identity.Node, func(n *modelv1.Node) { n.Role = asWorker })
	m.server.Recheck()
	before := m.relayed.Load()
	if err := relay.Send(&dispatchv1.RelayRequest{}); err != nil && !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	if _, err := relay.Recv(); err == nil {
		t.Error("the stream is still open")
	}
	if now := m.relayed.Load(); now != before {
		t.Errorf("the handler received %d messages after the stream was closed, want none", now-before)
	}
}

func TestOutOfContactKeepsOpenStreamsOnly(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	worker := tc.node(t, asWorker)
	s, err := session(t, tc.dial(t, m, worker))
	if err != nil {
		t.Fatal(err)
	}
	m.contact.Store(false)
	m.server.Recheck()
	if _, err := session(t, tc.dial(t, m, worker)); !errdefs.IsUnavailable(err) {
		t.Errorf("session out of contact: %v, want Unavailable", err)
	}
	if err := s.Context().Err(); err != nil {
		t.Errorf("the open stream ended: %v", err)
	}
}

func TestMemberStreamsSurviveMissingRecords(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	peer := tc.node(t, asManager)
	node := peer.Get().Identity.Node
	stream := func(h *ca.Holder) error {
		cc, err := rpc.Dial(m.address, rpc.ClientTLS(h, rpc.Peer{Grace: rpc.ExpiredGrace}))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = cc.Close() }()
		s, err := raftv1.NewRaftClient(cc).Stream(t.Context())
		if err == nil {
			_, err = s.Recv()
		}
		return err
	}
	if err := stream(peer); !errdefs.IsPermissionDenied(err) {
		t.Errorf("raft stream of a manager that is not a member: %v, want PermissionDenied", err)
	}
	tc.update(t, func(tx *store.Tx) error {
		return tx.PutMember(&modelv1.Member{RaftId: 7, Node: node.Bytes(), Address: "10.0.0.2:2377", Voter: true, Kind: modelv1.MemberKind_MEMBER_KIND_FULL})
	})
	if err := stream(peer); err != nil {
		t.Errorf("raft stream of a member: %v, want nil", err)
	}
	m.contact.Store(false)
	if err := stream(peer); err != nil {
		t.Errorf("raft stream of a member out of contact: %v, want nil", err)
	}
	ahead, _ := tc.issued(t, node, asManager, 5, time.Now(), time.Hour)
	h := &ca.Holder{}
	h.Set(ahead)
	if err := stream(h); err != nil {
		t.Errorf("raft stream with a certificate newer than the record, out of contact: %v, want nil", err)
	}
	m.contact.Store(true)
	// A certificate that expired an hour ago permits only raft and its own renewal.
	late, record := tc.issued(t, node, asManager, 6, time.Now().Add(-3*time.Hour), 2*time.Hour)
	tc.editNode(t, node, func(n *modelv1.Node) { n.Current = record })
	h.Set(late)
	if err := stream(h); err != nil {
		t.Errorf("raft stream of a member with an expired certificate: %v, want nil", err)
	}
	if _, err := session(t, tc.dial(t, m, h)); !errdefs.IsUnauthorized(err) || !strings.Contains(err.Error(), "expired") {
		t.Errorf("session with an expired certificate: %v, want an error about the expiry", err)
	}
	if _, err := renew(t, tc.dial(t, m, h), newKey(t)); err != nil {
		t.Errorf("renewal of an expired certificate by a member: %v, want nil", err)
	}
}

// TestCertificateNotYetValidIsAcceptedWithRecord uses certificates from a leader whose
// clock was two hours ahead.
func TestCertificateNotYetValidIsAcceptedWithRecord(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	early, record := tc.issued(t, id.New(), asManager, 2, time.Now().Add(2*time.Hour), 7*24*time.Hour)
	h := &ca.Holder{}
	h.Set(early)
	m := tc.serve(t, h) // its clients see a certificate that is not valid yet
	if _, err := session(t, tc.dial(t, m, h)); !errdefs.IsPermissionDenied(err) {
		t.Errorf("session without a record: %v, want PermissionDenied", err)
	}
	tc.update(t, func(tx *store.Tx) error {
		return tx.PutNode(&modelv1.Node{Id: early.Identity.Node.Bytes(), Role: asManager, Spec: &modelv1.NodeSpec{Role: asManager}, Current: record})
	})
	if _, err := session(t, tc.dial(t, m, h)); err != nil {
		t.Errorf("session with a record: %v, want nil", err)
	}
	if _, err := tc.join(t, tc.worker, newKey(t), m.address); err != nil {
		t.Errorf("join through this manager: %v, want nil", err)
	}
	if _, err := session(t, tc.dial(t, m, tc.node(t, asWorker))); err != nil {
		t.Errorf("session of a worker with this manager: %v, want nil", err)
	}
	old, _ := tc.issued(t, early.Identity.Node, asManager, 1, time.Now().Add(2*time.Hour), 7*24*time.Hour)
	h2 := &ca.Holder{}
	h2.Set(old)
	if _, err := session(t, tc.dial(t, m, h2)); !errdefs.IsUnauthorized(err) {
		t.Errorf("session with an older certificate that is not valid yet: %v, want Unauthenticated", err)
	}
}

// TestExpiredCertificateErrorHasBothTimes checks that the error has the expiry
// time and the manager's clock, so that an operator sees which clock is wrong.
func TestExpiredCertificateErrorHasBothTimes(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	for name, at := range map[string]time.Time{"an hour ago": time.Now().Add(-3 * time.Hour), "20 hours ago": time.Now().Add(-22 * time.Hour)} {
		late, record := tc.issued(t, id.New(), asWorker, 1, at, 2*time.Hour)
		tc.update(t, func(tx *store.Tx) error {
			return tx.PutNode(&modelv1.Node{Id: late.Identity.Node.Bytes(), Role: asWorker, Spec: &modelv1.NodeSpec{Role: asWorker}, Current: record})
		})
		h := &ca.Holder{}
		h.Set(late)
		_, err := session(t, tc.dial(t, m, h))
		if !errdefs.IsUnauthorized(err) || !strings.Contains(err.Error(), "expired at "+late.Identity.NotAfter.UTC().Format(time.RFC3339)+", and the clock of manager "+m.holder.Get().Identity.Node.Short()+" shows") {
			t.Errorf("certificate expired %s: %v, want the expiry time and the manager's time", name, err)
		}
	}
}

func TestLearnerAcceptsJoinPeers(t *testing.T) {
	t.Parallel()
	a := &identity.Authorizer{Store: store.New(), InContact: func() bool { return false }, IsJoinPeer: func(n id.ID) bool { return n == id.ID{1} }}
	for node, ok := range map[id.ID]bool{{1}: true, {2}: false} {
		err := a.Member(t.Context(), rpc.Proof{Identity: ca.Identity{Node: node, Generation: 1}})
		if (err == nil) != ok {
			t.Errorf("node %s: %v, want ok %v", node, err, ok)
		}
	}
}

func TestSingleManagerRenewsExpiredCertificate(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	late, record := tc.issued(t, id.New(), asManager, 1, time.Now().Add(-3*time.Hour), 2*time.Hour)
	node := late.Identity.Node
	tc.update(t, func(tx *store.Tx) error {
		return errors.Join(
			tx.PutNode(&modelv1.Node{Id: node.Bytes(), Role: asManager, Spec: &modelv1.NodeSpec{Role: asManager}, Current: record}),
			tx.PutMember(&modelv1.Member{RaftId: 1, Node: node.Bytes(), Address: "10.0.0.1:2377", Voter: true}))
	})
	h := &ca.Holder{}
	h.Set(late)
	m := tc.serve(t, h)
	cc, err := rpc.Dial(m.address, rpc.ClientTLS(h, rpc.Peer{Node: node, Grace: rpc.ExpiredGrace}))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cc.Close() }()
	key := newKey(t)
	issued, err := renew(t, cc, key)
	if err != nil {
		t.Fatalf("renewal by the manager itself: %v", err)
	}
	if _, err := client.Accept(issued, key); err != nil {
		t.Error(err)
	}
}

func TestManagerList(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	a, b := tc.node(t, asManager), tc.node(t, asManager)
	tc.update(t, func(tx *store.Tx) error {
		return errors.Join(
			tx.PutMember(&modelv1.Member{RaftId: 1, Node: a.Get().Identity.Node.Bytes(), Address: "10.0.0.1:2377", Voter: true}),
			tx.PutMember(&modelv1.Member{RaftId: 2, Node: b.Get().Identity.Node.Bytes(), Address: "10.0.0.2:2377"}))
	})
	list := identity.ManagerList(tc.store.Snapshot())
	if len(list.GetManagers()) != 1 || list.GetIndex() != tc.store.Snapshot().Index() || len(list.GetHistory()) == 0 {
		t.Fatalf("list %v, want the one voter", list)
	}
	key := a.Get().Identity.KeySHA256
	if m := list.GetManagers()[0]; m.GetAddress() != "10.0.0.1:2377" || len(m.GetKeys()) != 1 || ca.Digest(m.GetKeys()[0]) != key {
		t.Errorf("manager %v, want the address and key of the voter", m)
	}
}
