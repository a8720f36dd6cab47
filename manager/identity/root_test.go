package identity_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/identity"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// replaceRoot replaces the current root with a new, cross-signed one. The cluster trusts both
// roots, or only the new one.
func (tc *testCluster) replaceRoot(t *testing.T, both bool) {
	t.Helper()
	c := proto.CloneOf(tc.store.Snapshot().Cluster())
	from := &modelv1.RootKey{Certificate: tc.root, Key: c.GetRoot().GetKey()}
	s, err := authority.New(authority.Config{Members: identity.NewRegistry(tc.db), Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	to, cross, err := s.NextRoot(t.Context(), authority.NextRootRequest{Cluster: tc.id, From: from}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c.Root.Certificates, c.Root.Key, c.Root.Via = [][]byte{to.GetCertificate(), tc.root}, to.GetKey(), to.GetVia()
	if !both {
		c.Root.Certificates = c.Root.GetCertificates()[:1]
		c.Root.Former = []*modelv1.FormerRoot{{Certificate: tc.root, Cross: cross, Until: tc.store.Snapshot().Now().Add(time.Hour).UnixNano()}}
	}
	tc.update(t, func(tx *store.Tx) error { return tx.PutCluster(c) })
	if tc.issuer, err = issue.New(c.GetRoot().GetCertificates(), sealed.NewSecret(to.GetKey())); err != nil {
		t.Fatal(err)
	}
	if tc.issuer, err = tc.issuer.WithCrossChain(to.GetVia()); err != nil {
		t.Fatal(err)
	}
}

// TestCertificateOfDroppedRootIsRefused checks that managers refuse such a
// certificate at once, even if their TLS handshake accepts it, and close its open
// streams.
func TestCertificateOfDroppedRootIsRefused(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager)) // it still trusts the previous root
	old := tc.node(t, asWorker)
	cc := tc.dial(t, m, old)
	if _, err := session(t, cc); err != nil {
		t.Fatal(err)
	}
	tc.replaceRoot(t, true)
	if _, err := session(t, cc); err != nil {
		t.Errorf("session while both roots are trusted: %v, want nil", err)
	}
	tc.update(t, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		c.Root.Certificates = c.Root.GetCertificates()[:1]
		return tx.PutCluster(c)
	})
	_, err := session(t, cc)
	if !errdefs.IsUnauthorized(err) || !strings.Contains(err.Error(), "the root that signed it was rotated") || !strings.Contains(rpc.HintOf(err), "swarm leave --force") {
		t.Errorf("session after the root was dropped: %v (hint %q), want Unauthenticated", err, rpc.HintOf(err))
	}
	if _, err := renew(t, cc, newKey(t)); !errdefs.IsUnauthorized(err) {
		t.Errorf("renewal after the root was dropped: %v, want Unauthenticated", err)
	}
	a := &identity.Authorizer{Store: tc.store, InContact: func() bool { return true }, Barrier: func(context.Context) error { return nil }}
	if err := a.Member(t.Context(), rpc.Proof{Identity: old.Get().Identity}); err == nil {
		t.Error("the certificate was accepted for a raft stream")
	}
}

// TestTokenPinningPreviousRootJoins joins with a token that pins the previous root. The
// node then trusts only the root that signs now.
func TestTokenPinningPreviousRootJoins(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.replaceRoot(t, false)
	m := tc.serve(t, tc.node(t, asManager))
	res, err := tc.join(t, tc.worker, newKey(t), m.address)
	if err != nil {
		t.Fatal(err)
	}
	present := tc.store.Snapshot().Cluster().GetRoot().GetCertificates()[0]
	if ders := res.Credential.Roots.DER(); len(ders) != 1 || string(ders[0]) != string(present) || !res.Credential.SignedBy(ca.RootDigest(present)) {
		t.Errorf("the node trusts %d roots, want only the current one", len(ders))
	}
	tc.update(t, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		c.Root.Former[0].Until = 1
		return tx.PutCluster(c)
	})
	if _, err := tc.join(t, tc.worker, newKey(t), m.address); !errdefs.IsPermissionDenied(err) {
		t.Errorf("join after the previous root expired: %v, want PermissionDenied", err)
	}
}

// TestRepeatedRenewalAfterRootRotation repeats a request whose recorded certificate
// belongs to a replaced root. The same key gets the next certificate.
func TestRepeatedRenewalAfterRootRotation(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	h := tc.node(t, asWorker)
	cc := tc.dial(t, m, h)
	key := newKey(t)
	if _, err := renew(t, cc, key); err != nil { // and the answer is lost
		t.Fatal(err)
	}
	tc.replaceRoot(t, true)
	issued, err := renew(t, cc, key)
	if err != nil {
		t.Fatal(err)
	}
	n := tc.store.Snapshot().Node(h.Get().Identity.Node)
	if n.GetCurrent().GetGeneration() != 3 || n.GetPrevious().GetGeneration() != 1 || string(issued.GetRoots()[0]) == string(tc.root) {
		t.Errorf("recorded generations are %d and %d, want 3 and 1", n.GetCurrent().GetGeneration(), n.GetPrevious().GetGeneration())
	}
	if again, err := renew(t, cc, key); err != nil || string(again.GetChain()[0]) == "" || tc.store.Snapshot().Node(h.Get().Identity.Node).GetCurrent().GetGeneration() != 3 {
		t.Errorf("repeated request: %v, want the same generation", err)
	}
}
