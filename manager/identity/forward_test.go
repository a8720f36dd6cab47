package identity_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestFollowerForwardsCallsToLeader(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	leader, follower := tc.serve(t, tc.node(t, asManager)), tc.serve(t, tc.node(t, asManager))
	follower.leads.Store(false)
	follower.leader.Store(leader)

	got, err := tc.join(t, tc.worker, newKey(t), follower.address)
	if err != nil {
		t.Fatal(err)
	}
	if from := tc.store.Snapshot().Node(got.Credential.Identity.Node).GetJoinedFrom(); from != "127.0.0.1" {
		t.Errorf("joined from %q, want the address of the joining node", from)
	}
	h := &ca.Holder{}
	h.Set(got.Credential)
	if _, err := renew(t, tc.dial(t, follower, h), newKey(t)); err != nil {
		t.Errorf("renewal through a follower: %v", err)
	}
}

func TestCallWaitsForElection(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.electionWait = time.Minute
	old, next, follower := tc.serve(t, tc.node(t, asManager)), tc.serve(t, tc.node(t, asManager)), tc.serve(t, tc.node(t, asManager))
	follower.leads.Store(false)
	old.leads.Store(false) // it lost the leadership, and the follower does not know
	follower.leader.Store(old)
	tried := make(chan struct{}, 100)
	follower.onLeaderLookup = func() { tried <- struct{}{} }
	cc := tc.dial(t, follower, tc.node(t, asWorker))
	done := make(chan error, 1)
	key := newKey(t)
	go func() {
		csr, err := ca.NewCSR(key)
		if err == nil {
			_, err = cav1.NewAuthorityClient(cc).Renew(t.Context(), &cav1.RenewRequest{Csr: csr})
		}
		done <- err
	}()
	<-tried // the follower has asked the old leader
	follower.leader.Store(nil)
	<-tried // the follower has found no leader
	follower.leader.Store(next)
	if err := <-done; err != nil {
		t.Errorf("call during an election: %v, want nil", err)
	}
}

func TestNewLeaderHandlesCallItself(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	m.leads.Store(false)
	m.onLeaderLookup = func() { m.leads.Store(true) }
	if _, err := renew(t, tc.dial(t, m, tc.node(t, asWorker)), newKey(t)); err != nil {
		t.Errorf("call to a manager that becomes the leader: %v, want nil", err)
	}
}

func TestOnlyManagersForwardCallsAndOnlyOnce(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	forward := metadata.AppendToOutgoingContext(t.Context(), "skep-forwarded", "1", "skep-caller-bin", `{"kind":2,"user":"uid:0"}`)
	_, err := controlv1.NewControlClient(tc.dial(t, m, tc.node(t, asWorker))).RemoveNode(forward, &controlv1.RemoveNodeRequest{})
	if !errdefs.IsPermissionDenied(err) {
		t.Errorf("call forwarded by a worker: %v, want PermissionDenied", err)
	}
	cc := tc.dial(t, m, tc.node(t, asManager))
	if _, err = controlv1.NewControlClient(cc).RemoveNode(forward, &controlv1.RemoveNodeRequest{}); !errdefs.IsNotFound(err) {
		t.Errorf("call forwarded by a manager: %v, want the response of the handler", err)
	}
	m.leads.Store(false)
	_, err = controlv1.NewControlClient(cc).RemoveNode(forward, &controlv1.RemoveNodeRequest{})
	if rpc.RefusalOf(err).GetNotLeader() == nil {
		t.Errorf("call forwarded twice: %v, want NotLeader", err)
	}
	if _, err = controlv1.NewControlClient(cc).RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{}); !errdefs.IsPermissionDenied(err) {
		t.Errorf("call of a user method by a manager node: %v, want PermissionDenied", err)
	}
}

func TestUnixSocketUsers(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	leader, follower := tc.serve(t, tc.node(t, asManager)), tc.serve(t, tc.node(t, asManager))
	follower.leads.Store(false)
	follower.leader.Store(leader)
	path := t.TempDir() + "/s"
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- follower.server.ServeUnix(l) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() {
		ctx, stop := context.WithCancel(context.Background())
		stop()
		follower.server.Stop(ctx)
	})
	cc, err := rpc.DialUnix(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cc.Close() }()
	api := controlv1.NewControlClient(cc)

	_, err = api.RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{Ref: "n9"})
	fid := follower.holder.Get().Identity.Node.String()
	if !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), "user:uid:") || !strings.Contains(err.Error(), "via "+fid+": n9") || rpc.HintOf(err) != "check the name" {
		t.Errorf("forwarded call: %v (hint %q), want the response and hint of the leader", err, rpc.HintOf(err))
	}

	var header metadata.MD
	if _, err := api.GetCluster(rpc.Stale(t.Context()), &controlv1.GetClusterRequest{}, grpc.Header(&header)); err != nil {
		t.Fatal(err)
	}
	if f, ok := rpc.FreshnessOf(header); !ok || !f.Stale || f.Applied != 42 {
		t.Errorf("freshness %+v, %v; want stale at index 42", f, ok)
	}

	follower.leader.Store(nil)
	_, err = api.RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{})
	if err == nil || err.Error() != rpc.NoLeader || !errdefs.IsUnavailable(err) {
		t.Errorf("call without a leader: %v, want Unavailable", err)
	}
	if r := rpc.RefusalOf(err); r.GetNoQuorum().GetNeeded() != 2 || !strings.Contains(r.GetHint(), "m2 (10.0.0.2:2377)") {
		t.Errorf("refusal without a leader is %v, want the unreachable manager", r)
	}

	_, err = cav1.NewAuthorityClient(cc).Renew(t.Context(), &cav1.RenewRequest{})
	if !errdefs.IsPermissionDenied(err) {
		t.Errorf("node renewal by a user: %v, want PermissionDenied", err)
	}
}

// TestForwarderWithOldCertificateGetsUnavailable uses a forwarding manager that
// renewed its certificate twice within a short time. Its caller must not receive that
// error.
func TestForwarderWithOldCertificateGetsUnavailable(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	forwarder := tc.node(t, asManager)
	node := forwarder.Get().Identity.Node
	cc := tc.dial(t, m, forwarder)
	_, second := tc.issued(t, node, asManager, 2, time.Now(), time.Hour)
	_, third := tc.issued(t, node, asManager, 3, time.Now(), time.Hour)
	tc.editNode(t, node, func(n *modelv1.Node) { n.Previous, n.Current = second, third })
	forward := metadata.AppendToOutgoingContext(t.Context(), "skep-forwarded", "1", "skep-caller-bin", `{"kind":2,"user":"uid:0"}`)
	_, err := controlv1.NewControlClient(cc).RemoveNode(forward, &controlv1.RemoveNodeRequest{})
	if !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), node.String()) {
		t.Errorf("call forwarded with an old certificate: %v, want Unavailable", err)
	}
}

// TestForwardingLearnerGetsUnavailable uses a learner, which is a member but not yet a manager.
// Its caller must not get a permission error.
func TestForwardingLearnerGetsUnavailable(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	learner := tc.node(t, asWorker)
	tc.update(t, func(tx *store.Tx) error {
		return tx.PutMember(&modelv1.Member{RaftId: 7, Node: learner.Get().Identity.Node.Bytes(), Address: "10.0.0.9:2377"})
	})
	forward := metadata.AppendToOutgoingContext(t.Context(), "skep-forwarded", "1", "skep-caller-bin", `{"kind":2,"user":"uid:0"}`)
	_, err := controlv1.NewControlClient(tc.dial(t, m, learner)).RemoveNode(forward, &controlv1.RemoveNodeRequest{})
	if !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "is being promoted to manager") {
		t.Errorf("call forwarded by a learner: %v, want Unavailable", err)
	}
}

// TestExpiredForwarderIsNotBlamedOnCaller checks that the error blames
// the forwarding manager's certificate and not the caller's.
func TestExpiredForwarderIsNotBlamedOnCaller(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	late, record := tc.issued(t, id.New(), asManager, 1, time.Now().Add(-3*time.Hour), 2*time.Hour)
	tc.update(t, func(tx *store.Tx) error {
		return tx.PutNode(&modelv1.Node{Id: late.Identity.Node.Bytes(), Role: asManager, Spec: &modelv1.NodeSpec{Role: asManager}, Current: record})
	})
	expired := &ca.Holder{}
	expired.Set(late)
	leader, follower := tc.serve(t, tc.node(t, asManager)), tc.serve(t, expired)
	follower.leads.Store(false)
	follower.leader.Store(leader)

	// The leader checks it, for a follower of a release that forwards with an expired
	// certificate.
	forward := metadata.AppendToOutgoingContext(t.Context(), "skep-forwarded", "1", "skep-caller-bin", `{"kind":2,"user":"uid:0"}`)
	_, err := controlv1.NewControlClient(tc.dial(t, leader, expired)).RemoveNode(forward, &controlv1.RemoveNodeRequest{})
	if !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "forwarded by manager "+late.Identity.Node.String()) {
		t.Errorf("response of the leader: %v, want Unavailable because of the forwarding manager", err)
	}

	// The follower checks it, for a leader of a release that would blame the caller.
	worker := tc.node(t, asWorker)
	cc, err := rpc.Dial(follower.address, rpc.ClientTLS(worker, rpc.Peer{Grace: rpc.ExpiredGrace}))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cc.Close() }()
	if _, err := renew(t, cc, newKey(t)); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "whose own certificate expired") {
		t.Errorf("response of the follower: %v, want Unavailable because of its own certificate", err)
	}
}
