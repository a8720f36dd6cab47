package identity_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/identity"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// expiredNode returns a node whose certificate expired the given time ago.
func (tc *testCluster) expiredNode(t *testing.T, ago time.Duration) ca.Identity {
	t.Helper()
	cred, record := tc.issued(t, id.New(), asWorker, 1, time.Now().Add(-ago-time.Hour), time.Hour)
	tc.update(t, func(tx *store.Tx) error {
		return tx.PutNode(&modelv1.Node{Id: cred.Identity.Node.Bytes(), Role: asWorker, Spec: &modelv1.NodeSpec{Role: asWorker}, Current: record})
	})
	return cred.Identity
}

// renewFor requests the next certificate of who for a key.
func (tc *testCluster) renewFor(t *testing.T, who ca.Identity, key ca.PublicKey) (authority.EnrollResult, error) {
	t.Helper()
	return identity.NewRegistry(tc.db).Renew(t.Context(), authority.Renewal{Caller: who, Key: key, Address: "10.0.0.9"},
		func(node id.ID, role modelv1.Role, generation uint64, now time.Time) (*modelv1.Certificate, error) {
			return tc.issuer.Prepare(ca.Profile{Cluster: tc.id, Node: node, Role: role, Generation: generation, Lifetime: time.Hour}, key, now)
		})
}

func publicKey(t *testing.T) ca.PublicKey {
	t.Helper()
	csr, err := ca.NewCSR(newKey(t))
	if err != nil {
		t.Fatal(err)
	}
	pub, err := ca.ParseCSR(csr)
	if err != nil {
		t.Fatal(err)
	}
	return pub
}

func (tc *testCluster) set(t *testing.T, spec *modelv1.ClusterSpec) {
	t.Helper()
	tc.update(t, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		c.Spec = spec
		return tx.PutCluster(c)
	})
}

func TestRenewExpiredCertificate(t *testing.T) {
	t.Parallel()
	const approve, never = modelv1.ExpiredRenewal_EXPIRED_RENEWAL_APPROVE, modelv1.ExpiredRenewal_EXPIRED_RENEWAL_NEVER
	for _, tt := range []struct {
		name  string
		mode  modelv1.ExpiredRenewal
		grace time.Duration
		ago   time.Duration
		waits bool
		words string // expected in the error
	}{
		{name: "automatic renewal", ago: 20 * time.Hour},
		{name: "automatic renewal within the grace period", ago: 50 * time.Minute, grace: time.Hour},
		{name: "automatic renewal after the grace period", ago: 70 * time.Minute, grace: time.Hour, words: "renews certificates only up to 1h0m0s after that"},
		{name: "renewal with approval", mode: approve, ago: time.Hour, waits: true},
		{name: "renewal with approval after the grace period", mode: approve, ago: 3 * time.Hour, grace: time.Hour, words: "renews certificates only up to 1h0m0s after that"},
		{name: "no renewal of expired certificates", mode: never, ago: time.Second, words: "does not renew expired certificates"},
		{name: "renewal of a valid certificate", mode: never, ago: -time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			tc := newTestCluster(t)
			tc.set(t, &modelv1.ClusterSpec{ExpiredRenewal: tt.mode, ExpiredGrace: int64(tt.grace)})
			who := tc.expiredNode(t, tt.ago)
			a, err := tc.renewFor(t, who, publicKey(t))
			switch {
			case tt.words != "":
				if err == nil || !strings.Contains(err.Error(), tt.words) || a.Record != nil {
					t.Errorf("Renew = %v, want an error with %q", err, tt.words)
				}
			case err != nil || (a.Record == nil) != tt.waits:
				t.Errorf("Renew = %v with record %v, want it to wait: %v", err, a.Record, tt.waits)
			}
		})
	}
}

// TestApprovalIsForOneKeyAndCertificate checks that an approval is
// valid for one key and one certificate.
func TestApprovalIsForOneKeyAndCertificate(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.set(t, &modelv1.ClusterSpec{ExpiredRenewal: modelv1.ExpiredRenewal_EXPIRED_RENEWAL_APPROVE})
	who, key := tc.expiredNode(t, time.Hour), publicKey(t)
	if a, err := tc.renewFor(t, who, key); err != nil || a.Record != nil {
		t.Fatalf("record %v, %v; want it to wait for approval", a.Record, err)
	}
	shown := tc.store.Snapshot().Node(who.Node).GetWait()
	if string(shown.GetKey()) != string(key.SHA256[:]) || shown.GetFrom() != "10.0.0.9" || !strings.Contains(shown.GetReason(), "expired at") {
		t.Errorf("request for approval is %v, want key, address and reason", shown)
	}
	before := tc.store.Snapshot().Index()
	if _, err := tc.renewFor(t, who, key); err != nil || tc.store.Snapshot().Index() != before {
		t.Errorf("repeated request: %v with %d entries, want none", err, tc.store.Snapshot().Index()-before)
	}
	tc.editNode(t, who.Node, func(n *modelv1.Node) { n.Wait.Verdict = modelv1.RenewalWait_VERDICT_ACCEPTED })
	if a, err := tc.renewFor(t, who, publicKey(t)); err != nil || a.Record != nil {
		t.Errorf("request with another key: %v, %v; want it to wait for approval", a.Record, err)
	}
	tc.editNode(t, who.Node, func(n *modelv1.Node) {
		n.Wait = proto.CloneOf(shown)
		n.Wait.Verdict = modelv1.RenewalWait_VERDICT_ACCEPTED
	})
	a, err := tc.renewFor(t, who, key)
	if err != nil || a.Record.GetGeneration() != 2 {
		t.Fatalf("record %v, %v; want generation 2", a.Record, err)
	}
	if b, err := tc.renewFor(t, who, key); err != nil || !proto.Equal(a.Record, b.Record) {
		t.Errorf("repeated request after approval: %v, %v; want the same record", b.Record, err)
	}
	tc.editNode(t, who.Node, func(n *modelv1.Node) {
		n.Wait = &modelv1.RenewalWait{Verdict: modelv1.RenewalWait_VERDICT_REJECTED}
		n.Revoked = 2
	})
	if _, err := tc.renewFor(t, who, key); err == nil || !strings.Contains(err.Error(), "an operator rejected its renewal") {
		t.Errorf("request after a rejection: %v, want an error", err)
	}
}

// TestRepeatedRenewalReplacesExpiredRecord repeats a request after the recorded
// certificate has expired. The node must get a new one and not the expired one.
func TestRepeatedRenewalReplacesExpiredRecord(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	who, key := tc.expiredNode(t, 2*time.Hour), publicKey(t)
	lost, err := tc.issuer.Prepare(ca.Profile{Cluster: tc.id, Node: who.Node, Role: asWorker, Generation: 2, Lifetime: time.Hour}, key, time.Now().Add(-90*time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	tc.editNode(t, who.Node, func(n *modelv1.Node) { n.Previous, n.Current = n.GetCurrent(), lost })
	a, err := tc.renewFor(t, who, key)
	if err != nil || a.Record.GetGeneration() != 3 || a.Record.GetNotAfter() < time.Now().UnixNano() {
		t.Errorf("record %v, %v; want a valid certificate of generation 3", a.Record, err)
	}
	n := tc.store.Snapshot().Node(who.Node)
	if n.GetPrevious().GetGeneration() != 1 {
		t.Errorf("previous certificate has generation %d, want 1", n.GetPrevious().GetGeneration())
	}
}

// TestJoinTokenRenewsExpiredCertificate checks that a node with an expired certificate
// can renew it with a join token.
func TestJoinTokenRenewsExpiredCertificate(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.set(t, &modelv1.ClusterSpec{ExpiredRenewal: modelv1.ExpiredRenewal_EXPIRED_RENEWAL_NEVER})
	who, key := tc.expiredNode(t, time.Hour), publicKey(t)
	ask := func(role modelv1.Role) error {
		_, err := identity.NewRegistry(tc.db).Renew(t.Context(), authority.Renewal{Caller: who, Key: key, Token: &authority.PresentedToken{Role: role}},
			func(node id.ID, role modelv1.Role, generation uint64, now time.Time) (*modelv1.Certificate, error) {
				return tc.issuer.Prepare(ca.Profile{Cluster: tc.id, Node: node, Role: role, Generation: generation, Lifetime: time.Hour}, key, now)
			})
		return err
	}
	if err := ask(0); err == nil {
		t.Error("renewal with an unknown token succeeded, want an error")
	}
	if err := ask(asWorker); err != nil {
		t.Errorf("renewal with the default token: %v, want nil", err)
	}
}

func TestRevokedCertificateOnlyRequestsRenewal(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	h := tc.node(t, asWorker)
	who := h.Get().Identity
	s, err := session(t, tc.dial(t, m, h))
	if err != nil {
		t.Fatal(err)
	}
	tc.editNode(t, who.Node, func(n *modelv1.Node) { n.Revoked, n.RevokedAt = 1, time.Now().UnixNano() })
	m.server.Recheck()
	if _, err := s.Recv(); err == nil || !strings.Contains(err.Error(), "were revoked at") {
		t.Errorf("open stream: %v, want an error with the revocation", err)
	}
	if _, err := session(t, tc.dial(t, m, h)); err == nil || !strings.Contains(err.Error(), "were revoked at") {
		t.Errorf("new stream: %v, want an error with the revocation", err)
	}
	if issued, err := renew(t, tc.dial(t, m, h), newKey(t)); err != nil || issued != nil {
		t.Errorf("renewal: %v, %v; want it to wait for approval", issued, err)
	}
	tc.editNode(t, who.Node, func(n *modelv1.Node) { n.Previous, n.Current = n.GetCurrent(), &modelv1.Certificate{Generation: 2} })
	if _, err := session(t, tc.dial(t, m, h)); err == nil {
		t.Error("the revoked certificate was accepted as the previous one")
	}
	if tc.store.Snapshot().Node(who.Node).GetWait() == nil {
		t.Error("the node record has no request for approval")
	}
}
