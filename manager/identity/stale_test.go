package identity_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestStaleReadDoesNotAuthorizeCertificate uses a certificate that the cluster's
// root signed but that has no record. It is one generation ahead of a manager's current
// one.
func TestStaleReadDoesNotAuthorizeCertificate(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	forged, _ := tc.issued(t, tc.node(t, asManager).Get().Identity.Node, asManager, 2, time.Now(), time.Hour)
	h := &ca.Holder{}
	h.Set(forged)
	cc := tc.dial(t, m, h)
	s, err := dispatchv1.NewDispatchClient(cc).Session(rpc.Stale(t.Context()))
	if err == nil {
		_, err = s.Recv()
	}
	if !errdefs.IsUnauthorized(err) {
		t.Errorf("session: got %v, want unauthenticated", err)
	}
	forward := metadata.AppendToOutgoingContext(rpc.Stale(t.Context()), "skep-forwarded", "1", "skep-caller-bin", `{"kind":2,"user":"uid:0"}`)
	_, err = controlv1.NewControlClient(cc).RemoveNode(forward, &controlv1.RemoveNodeRequest{Ref: "n9"})
	if !errdefs.IsUnavailable(err) { // a forwarding manager may retry, but is never accepted
		t.Errorf("call forwarded for root: got %v, want unavailable", err)
	}
}

// TestForwardedRenewalNeedsValidCertificate checks that a manager with an invalid
// certificate may renew its own certificate, but may not forward the renewal of another
// node.
func TestForwardedRenewalNeedsValidCertificate(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	victim := tc.node(t, asManager).Get().Identity
	caller, err := json.Marshal(map[string]any{
		"kind": rpc.Node, "cluster": victim.Cluster, "node": victim.Node, "generation": victim.Generation, "key": victim.KeySHA256[:],
		"not_before": victim.NotBefore, "not_after": victim.NotAfter, "cert_role": victim.Role, "since": time.Now(),
	})
	if err != nil {
		t.Fatal(err)
	}
	forward := metadata.AppendToOutgoingContext(t.Context(), "skep-forwarded", "1", "skep-caller-bin", string(caller))
	renewForVictim := func(forwarder *ca.Holder) error {
		csr, err := ca.NewCSR(newKey(t))
		if err != nil {
			t.Fatal(err)
		}
		_, err = cav1.NewAuthorityClient(tc.dial(t, m, forwarder)).Renew(forward, &cav1.RenewRequest{Csr: csr})
		return err
	}
	record := tc.store.Snapshot().Node(victim.Node)
	for what, change := range map[string]func(n *modelv1.Node, next, last *modelv1.Certificate){
		"newer than its record": nil,
		"the previous one": func(n *modelv1.Node, next, _ *modelv1.Certificate) {
			n.Previous, n.Current = n.GetCurrent(), next
			n.Previous.SupersededAt = time.Now().Add(-2 * time.Hour).UnixNano()
		},
		"superseded": func(n *modelv1.Node, next, last *modelv1.Certificate) { n.Previous, n.Current = next, last },
		"revoked":    func(n *modelv1.Node, _, _ *modelv1.Certificate) { n.Revoked = n.GetCurrent().GetGeneration() },
	} {
		forwarder := tc.node(t, asManager)
		node := forwarder.Get().Identity.Node
		ahead, next := tc.issued(t, node, asManager, 2, time.Now(), time.Hour)
		_, last := tc.issued(t, node, asManager, 3, time.Now(), time.Hour)
		if change == nil {
			forwarder.Set(ahead)
		} else {
			tc.editNode(t, node, func(n *modelv1.Node) { change(n, next, last) })
		}
		if err := renewForVictim(forwarder); !errdefs.IsUnavailable(err) && !errdefs.IsPermissionDenied(err) {
			t.Errorf("the forwarder's certificate is %s: got %v, want unavailable or denied", what, err)
		}
		if got := tc.store.Snapshot().Node(victim.Node); !proto.Equal(got, record) {
			t.Fatalf("the forwarder's certificate is %s: the record of the other node changed to %v", what, got)
		}
	}
	if err := renewForVictim(tc.node(t, asManager)); err != nil {
		t.Errorf("forwarded by a manager with its current certificate: %v", err)
	}
}

func TestOutOfContactManagerStartsNoStaleSession(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	m.contact.Store(false)
	s, err := dispatchv1.NewDispatchClient(tc.dial(t, m, tc.node(t, asWorker))).Session(rpc.Stale(t.Context()))
	if err == nil {
		_, err = s.Recv()
	}
	if !errdefs.IsUnavailable(err) {
		t.Errorf("session: got %v, want unavailable", err)
	}
}

func TestSecretsNeedFreshState(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	api := tc.call(t, m, tc.user(t, asAdmin))
	m.contact.Store(false)
	ctx := rpc.Stale(t.Context())
	if _, err := api.GetCluster(ctx, &controlv1.GetClusterRequest{}); err != nil {
		t.Errorf("settings: got %v, want a stale answer", err)
	}
	_, unlock := api.GetUnlockKey(ctx, &controlv1.GetUnlockKeyRequest{})
	_, token := api.GetJoinToken(ctx, &controlv1.GetJoinTokenRequest{})
	trail, audit := api.ReadAudit(ctx, &controlv1.ReadAuditRequest{})
	if audit == nil {
		_, audit = trail.Recv()
	}
	for what, err := range map[string]error{"unlock key": unlock, "join token": token, "audit trail": audit} {
		if !errdefs.IsUnavailable(err) {
			t.Errorf("%s: got %v, want unavailable", what, err)
		}
	}
}
