package ca_test

import (
	"crypto/ecdsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// userLeaf creates a root and returns a user's credential and certificate signed by it.
func userLeaf(t testing.TB, p ca.UserProfile, at time.Time) (*ca.UserCredential, *x509.Certificate) {
	t.Helper()
	root, rootKey, err := issue.NewRoot(p.Cluster, at)
	if err != nil {
		t.Fatal(err)
	}
	i, err := issue.New([][]byte{root}, rootKey)
	if err != nil {
		t.Fatal(err)
	}
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		t.Fatal(err)
	}
	pub, err := ca.ParseCSR(csr)
	if err != nil {
		t.Fatal(err)
	}
	record, err := i.PrepareUser(p, pub, at)
	if err != nil {
		t.Fatal(err)
	}
	chain, err := i.SignUser(p, record, csr)
	if err != nil {
		t.Fatal(err)
	}
	cred, err := ca.NewUserCredential(chain, key, i.Roots())
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(chain[0])
	if err != nil {
		t.Fatal(err)
	}
	return cred, cert
}

func userProfile() ca.UserProfile {
	return ca.UserProfile{Cluster: id.New(), User: id.New(), Name: "alice", Generation: 3, Lifetime: ca.UserLifetime}
}

func TestUserCertificateIsForClientsOnly(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := userProfile()
	cred, cert := userLeaf(t, p, now)
	if who := cred.Identity; who.Cluster != p.Cluster || who.User != p.User || who.Name != "alice" || who.Generation != 3 {
		t.Errorf("identity is %+v", who)
	}
	if !slices.Equal(cert.ExtKeyUsage, []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}) || cert.KeyUsage != x509.KeyUsageDigitalSignature || cert.IsCA {
		t.Errorf("key usages are %v, %v; want only client authentication", cert.KeyUsage, cert.ExtKeyUsage)
	}
	if !slices.Equal(cert.DNSNames, []string{"user." + p.User.String() + "." + p.Cluster.String()}) {
		t.Errorf("DNS names are %q", cert.DNSNames)
	}
	if _, err := cred.Roots.VerifyUser([]*x509.Certificate{cert}, now); err != nil {
		t.Error(err)
	}
	if _, err := cred.Roots.VerifyUser([]*x509.Certificate{cert}, now.Add(ca.UserLifetime+time.Second)); !errors.Is(err, ca.ErrClock) {
		t.Errorf("after its expiry: got %v, want ErrClock", err)
	}
	foreign, _ := userLeaf(t, userProfile(), now)
	if _, err := foreign.Roots.VerifyUser([]*x509.Certificate{cert}, now); err == nil {
		t.Error("the root of another swarm verifies the certificate")
	}
	if _, err := ca.NewUserCredential(cred.Chain, mustKey(t), cred.Roots); err == nil {
		t.Error("the certificate was accepted with another key")
	}
}

func mustKey(t *testing.T) *ecdsa.PrivateKey {

	t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func TestUserAndNodeCertificatesAreDistinct(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := userProfile()
	p.Name = id.New().String() // a name that could be a node's
	cred, cert := userLeaf(t, p, now)
	if !ca.IsUser(cert) {
		t.Error("IsUser returned false for a user certificate")
	}
	if who, err := ca.FromCert(cert); err == nil {
		t.Errorf("a user certificate was parsed as node %s", who.Node)
	}
	if _, err := cred.Roots.Verify([]*x509.Certificate{cert}, now); err == nil {
		t.Error("a user certificate was verified as a node's")
	}
	for _, role := range []modelv1.Role{modelv1.Role_ROLE_WORKER, modelv1.Role_ROLE_MANAGER} {
		bundle, node := newLeaf(t, role, now, time.Hour)
		if _, err := ca.UserFromCert(node); err == nil || ca.IsUser(node) {
			t.Errorf("the certificate of a %v was parsed as a user's", role)
		}
		if _, err := bundle.VerifyUser([]*x509.Certificate{node}, now); err == nil {
			t.Errorf("the certificate of a %v was verified as a user's", role)
		}
	}
	// VerifyUser rejects any certificate that allows server authentication.
	server := *cert
	server.ExtKeyUsage = append(slices.Clone(cert.ExtKeyUsage), x509.ExtKeyUsageServerAuth)
	if _, err := cred.Roots.VerifyUser([]*x509.Certificate{&server}, now); err == nil {
		t.Error("a user certificate with server authentication was accepted")
	}
}

func TestUserProfileCheck(t *testing.T) {
	t.Parallel()
	if err := userProfile().Check(); err != nil {
		t.Error(err)
	}
	for name, spoil := range map[string]func(*ca.UserProfile){
		"no cluster":    func(p *ca.UserProfile) { p.Cluster = id.ID{} },
		"no id":         func(p *ca.UserProfile) { p.User = id.ID{} },
		"no generation": func(p *ca.UserProfile) { p.Generation = 0 },
		"no life":       func(p *ca.UserProfile) { p.Lifetime = 0 },
		"a long life":   func(p *ca.UserProfile) { p.Lifetime = 2 * ca.MaxUserLifetime },
		"no name":       func(p *ca.UserProfile) { p.Name = "" },
		"a colon":       func(p *ca.UserProfile) { p.Name = "uid:0" },
		"an at":         func(p *ca.UserProfile) { p.Name = "a@b" },
		"a dash first":  func(p *ca.UserProfile) { p.Name = "-a" },
		"a long name":   func(p *ca.UserProfile) { p.Name = strings.Repeat("a", 64) },
	} {
		p := userProfile()
		spoil(&p)
		if p.Check() == nil {
			t.Errorf("%s: accepted, want an error", name)
		}
	}
}

// FuzzUserFromCert checks that no certificate is accepted both as a user's and as a
// node's.
func FuzzUserFromCert(f *testing.F) {
	p := userProfile()
	_, cert := userLeaf(f, p, time.Now())
	f.Add("alice", p.Cluster.String(), cert.DNSNames[0], []byte{2, 1, 3})
	f.Add(p.User.String(), p.Cluster.String(), p.User.String()+"."+p.Cluster.String(), []byte{2, 1, 3})
	f.Add("", "", "user..", []byte{})
	f.Add("alice", p.Cluster.String(), "user."+p.Cluster.String(), []byte{2, 9})
	f.Fuzz(func(t *testing.T, name, cluster, host string, generation []byte) {
		leaf := &x509.Certificate{
			Subject: pkix.Name{CommonName: name, Organization: []string{cluster}}, DNSNames: []string{host},
			Extensions: []pkix.Extension{{Id: ca.GenerationOID, Value: generation}},
		}
		who, err := ca.UserFromCert(leaf)
		_, nodeErr := ca.FromCert(leaf)
		switch {
		case err != nil:
		case nodeErr == nil:
			t.Errorf("name %q, DNS name %q: accepted for a user and a node", name, host)
		case !ca.IsUser(leaf) || ca.UserName(who.Cluster, who.User) != host || who.Name != name || who.Generation == 0:
			t.Errorf("name %q, DNS name %q: parsed as %+v", name, host, who)
		}
	})
}
