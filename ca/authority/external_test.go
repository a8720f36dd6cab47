package authority

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/ca/external"
	"github.com/skep-project/skep/ca/issue/cfssltest"
	"github.com/skep-project/skep/internal/id"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// newExternalTestServer gives the book a root whose key is at a real cfssl server.
func newExternalTestServer(t *testing.T) (*Server, *fakeMembers, *cfssltest.Server, cfssltest.Root) {
	t.Helper()
	s, m := newTestServer(t)
	var n cfssltest.Net
	root := cfssltest.NewRoot(t, "outside")
	ca := root.Serve(t, n.Listen("one:8888"), root.Handler(t, nil))
	m.cluster.Roots, m.cluster.Key, m.cluster.External = [][]byte{root.DER}, m.cluster.WorkerToken, []*modelv1.ExternalCA{ca.At}
	s.externalSigner = external.New(external.Config{Dial: n.Dial})
	return s, m, ca, root
}

// TestExternalCertificateIsRecordedBeforeReturn checks that the record matches the
// signed certificate, and that a repeated request gets the same generation.
func TestExternalCertificateIsRecordedBeforeReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m, server, _ := newExternalTestServer(t)
		key, err := ca.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		csr, err := ca.NewCSR(key)
		if err != nil {
			t.Fatal(err)
		}
		req := &cav1.EnrollRequest{Token: m.token(true), Csr: csr}
		var serials [][]byte
		for range 2 {
			resp, err := s.Enroll(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			cred, err := client.Accept(resp.GetIssued(), key)
			if err != nil {
				t.Fatal(err)
			}
			got := m.updated[len(m.updated)-1]
			if !bytes.Equal(got.GetSerial(), cred.Leaf.SerialNumber.Bytes()) || got.GetNotAfter() != cred.Leaf.NotAfter.UnixNano() || got.GetNotBefore() != cred.Leaf.NotBefore.UnixNano() ||
				cred.Identity.Generation != 1 || cred.Identity.Role != modelv1.Role_ROLE_MANAGER || resp.GetIssued().GetIssuedAt() != time.Now().UnixNano() {
				t.Errorf("recorded %v, issued %+v", got, cred.Identity)
			}
			serials = append(serials, got.GetSerial())
			time.Sleep(time.Hour)
		}
		if len(m.records) != 1 || bytes.Equal(serials[0], serials[1]) {
			t.Errorf("%d records, serials %x", len(m.records), serials)
		}
		m.err = errdefs.ErrUnavailable // the leader is lost before it records the certificate
		if resp, err := s.Enroll(t.Context(), req); err == nil {
			t.Errorf("got certificate %v without a record, want an error", resp)
		}
		m.err = nil
		server.Stop()
		if _, err := s.Enroll(t.Context(), req); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "the external CA does not sign: https://one:8888: ") {
			t.Errorf("with a stopped CA: got %v, want unavailable", err)
		}
	})
}

func TestExternalCASignsUserCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m, _, root := newExternalTestServer(t)
		key, err := ca.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		csr, err := ca.NewCSR(key)
		if err != nil {
			t.Fatal(err)
		}
		public, err := ca.ParseCSR(csr)
		if err != nil {
			t.Fatal(err)
		}
		sign := func(life time.Duration) error {
			p := ca.UserProfile{Cluster: m.cluster.ID, User: id.New(), Name: "alice", Generation: 2, Lifetime: life}
			record, err := s.PrepareUser(t.Context(), p, public, time.Now())
			if err != nil {
				t.Fatal(err)
			}
			chain, roots, err := s.SignUser(t.Context(), p, record, csr)
			if err != nil {
				return err
			}
			bundle, err := ca.ParseBundle(roots)
			if err != nil {
				t.Fatal(err)
			}
			cred, err := ca.NewUserCredential(chain, key, bundle)
			if err != nil || cred.Identity.Generation != 2 || !cred.SignedBy(ca.RootDigest(root.DER)) || len(m.updated) != 1 {
				t.Errorf("got credential %+v, error %v", cred, err)
			}
			return nil
		}
		if err := sign(ca.UserLifetime); err != nil {
			t.Error(err)
		}
		if err := sign(time.Hour); !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "skep-user") {
			t.Errorf("lifetime of an hour: got %v, want failed precondition", err)
		}
	})
}

func TestNextRootWithExternalCA(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m, server, root := newExternalTestServer(t)
		_, home := newTestServer(t)
		from := &modelv1.RootKey{Certificate: home.cluster.Roots[0], Key: home.cluster.Key.Reveal()}
		next := NextRootRequest{Cluster: m.cluster.ID, From: from, To: &modelv1.RootKey{Certificate: root.DER, External: []*modelv1.ExternalCA{server.At}}}
		to, cross, err := s.NextRoot(t.Context(), next, time.Now())
		if err != nil || len(to.GetKey()) > 0 || len(cross) == 0 || len(to.GetVia()) != 2 {
			t.Fatalf("got next root %v, error %v", to, err)
		}
		// A rotation from an external to an internal root needs a valid cross
		// certificate.
		own := cfssltest.NewRoot(t, "own")
		away := NextRootRequest{Cluster: m.cluster.ID, From: to, To: &modelv1.RootKey{Certificate: own.DER, Key: own.Secret(t).Reveal()}}
		if _, _, err := s.NextRoot(t.Context(), away, time.Now()); err == nil || !strings.Contains(err.Error(), "--cross-cert") {
			t.Errorf("without a cross certificate: %v", err)
		}
		away.Cross = own.Cross(t, root.DER)
		if _, _, err := s.NextRoot(t.Context(), away, time.Now()); err == nil || !strings.Contains(err.Error(), "not signed by the current root") {
			t.Errorf("with the cross certificate of another root: %v", err)
		}
		away.Cross = root.Cross(t, own.DER)
		last, _, err := s.NextRoot(t.Context(), away, time.Now())
		if err != nil || len(last.GetVia()) != 4 {
			t.Errorf("with the right cross certificate: got %d certificates, error %v; want 4", len(last.GetVia()), err)
		}
		// The CA backdates its certificates, so the cross certificate has to be older
		// than they are.
		young := NextRootRequest{Cluster: m.cluster.ID, From: &modelv1.RootKey{Certificate: own.DER, Key: own.Secret(t).Reveal()}, To: next.To}
		if _, _, err := s.NextRoot(t.Context(), young, time.Now()); err != nil {
			t.Errorf("from a root created yesterday: %v", err)
		}
		young.Cross = root.CrossNow(t, own)
		if _, _, err := s.NextRoot(t.Context(), young, time.Now()); err == nil || !strings.Contains(err.Error(), "try again in some minutes") {
			t.Errorf("with a cross certificate created just now: %v", err)
		}
		made := NextRootRequest{Cluster: m.cluster.ID, From: to}
		if _, _, err := s.NextRoot(t.Context(), made, time.Now()); err == nil || !strings.Contains(err.Error(), "--cross-cert") {
			t.Errorf("without a given root: %v", err)
		}
		if _, err := s.TestExternalCAs(t.Context(), m.cluster.ID, nil, &modelv1.RootKey{Certificate: own.DER, External: []*modelv1.ExternalCA{server.At}}, nil); err == nil {
			t.Error("a CA with another root was accepted")
		}
	})
}
