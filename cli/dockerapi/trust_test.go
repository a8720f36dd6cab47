package dockerapi

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/ca"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func newRoot(t *testing.T, name string) []byte {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return der
}

// TestClientsSeeWhichNodesFollowANewRoot checks what "docker swarm ca --rotate" compares: it waits until each
// node has the values of the swarm.
func TestClientsSeeWhichNodesFollowANewRoot(t *testing.T) {
	t.Parallel()
	former, next := newRoot(t, "former"), newRoot(t, "next")
	node := func(issuer []byte, trusts ...[]byte) *modelv1.Node {
		bundle, err := ca.ParseBundle(trusts)
		if err != nil {
			t.Fatal(err)
		}
		digest, by := bundle.Digest(), ca.RootDigest(issuer)
		return &modelv1.Node{Description: &modelv1.NodeDescription{Trusts: digest[:]}, Current: &modelv1.Certificate{Issuer: by[:]}}
	}
	during, after := newTrust([][]byte{next, former}), newTrust([][]byte{next})
	if n := strings.Count(during.swarm.TrustRoot, "BEGIN CERTIFICATE"); n != 2 || string(during.swarm.CertIssuerSubject) != string(after.swarm.CertIssuerSubject) {
		t.Fatalf("%d certificates during the rotation, want 2, of which the next root signs", n)
	}
	for _, tt := range []struct {
		name           string
		trusted        trust
		node           *modelv1.Node
		issuer, trusts bool // the same as the swarm's
	}{
		{"a node that knows only the former root", during, node(former, former), false, false},
		{"a node that trusts both", during, node(former, former, next), false, true},
		{"a node with a new certificate", during, node(next, next, former), true, true},
		{"a node that still trusts the former root", after, node(next, next, former), true, false},
		{"a node after the rotation", after, node(next, next), true, true},
		{"a node without a certificate", after, &modelv1.Node{}, false, false},
	} {
		got := tt.trusted.of(tt.node)
		if issuer := string(got.CertIssuerPublicKey) == string(tt.trusted.swarm.CertIssuerPublicKey); issuer != tt.issuer {
			t.Errorf("%s: the same issuer: %t, want %t", tt.name, issuer, tt.issuer)
		}
		if trusts := got.TrustRoot == tt.trusted.swarm.TrustRoot; trusts != tt.trusts {
			t.Errorf("%s: the same roots: %t, want %t", tt.name, trusts, tt.trusts)
		}
	}
	if none := newTrust(nil); none.swarm.TrustRoot != "" || none.of(node(next, next)).TrustRoot != "" {
		t.Error("an unknown root is shown")
	}
}
