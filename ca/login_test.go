package ca_test

import (
	"crypto/rand"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// rootChain returns n roots, each certified by the one before, and the key of the first.
func rootChain(t *testing.T, n int) (chain []*modelv1.RootLink, firstKey sealed.Secret) {
	t.Helper()
	var lastKey sealed.Secret
	for i := range n {
		der, key, err := issue.NextRoot(id.ID{1}, nil, time.Now())
		if err == nil && i > 0 {
			chain[i-1].Cross, err = issue.Cross(chain[i-1].GetCertificate(), lastKey, der)
		}
		if err != nil {
			t.Fatal(err)
		}
		if chain, lastKey = append(chain, &modelv1.RootLink{Certificate: der}), key; i == 0 {
			firstKey = key
		}
	}
	return chain, firstKey
}

func TestOnlyCertifiedRootsFollowFromAnAddress(t *testing.T) {
	t.Parallel()
	chain, _ := rootChain(t, ca.MaxAncestors+3)
	foreign, _ := rootChain(t, 2)
	digest := func(l *modelv1.RootLink) ca.Digest { return ca.RootDigest(l.GetCertificate()) }
	pin := func(l *modelv1.RootLink) ca.Digest { return ca.LoginPin(id.ID{1}, l.GetCertificate()) }
	if _, err := ca.FollowRootChain(pin(chain[1]), id.ID{2}, chain[1:]); err == nil {
		t.Error("another swarm with the same root is accepted")
	}
	roots, err := ca.FollowRootChain(pin(chain[1]), id.ID{1}, chain[1:])
	if err != nil {
		t.Fatal(err)
	}
	if _, found := roots.Find(digest(chain[len(chain)-1])); !found {
		t.Error("the newest root does not follow")
	}
	withCross := func(cross []byte) *modelv1.RootLink {
		return &modelv1.RootLink{Certificate: chain[0].GetCertificate(), Cross: cross}
	}
	for name, wrong := range map[string][]*modelv1.RootLink{
		"empty": nil, "of another swarm": foreign, "too long": chain, "with a gap": {chain[0], chain[2]},
		"with another root behind a true link": {chain[0], foreign[1]}, "with a link by another root": {withCross(foreign[0].GetCross()), foreign[1]},
		"with a root that certifies itself": {withCross(foreign[1].GetCertificate()), foreign[1]}, "without a link": {withCross(nil), chain[1]},
	} {
		if _, err := ca.FollowRootChain(pin(chain[0]), id.ID{1}, wrong); err == nil {
			t.Errorf("a chain %s is accepted", name)
		}
	}
}

// A worker has the key of a certificate that the root has signed, and can make a root with that key.
func TestTheCertificateOfANodeIsNoLinkBetweenRoots(t *testing.T) {
	t.Parallel()
	chain, rootKey := rootChain(t, 1)
	issuer, err := issue.New([][]byte{chain[0].GetCertificate()}, rootKey)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := ca.NewKey()
	csr, _ := ca.NewCSR(key)
	public, _ := ca.ParseCSR(csr)
	p := ca.Profile{Cluster: id.ID{1}, Node: id.ID{2}, Role: modelv1.Role_ROLE_WORKER, Generation: 1, Lifetime: time.Hour}
	record, _ := issuer.Prepare(p, public, time.Now())
	leaf, err := issuer.Sign(p.Cluster, p.Node, record, csr)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true}
	forged, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	chain[0].Cross = leaf[0]
	if _, err := ca.FollowRootChain(ca.LoginPin(p.Cluster, chain[0].GetCertificate()), p.Cluster, append(chain, &modelv1.RootLink{Certificate: forged})); err == nil {
		t.Error("the root of a worker follows")
	}
}

func TestEveryLabelGivesTheValidNameOfALogin(t *testing.T) {
	t.Parallel()
	user := id.New()
	for label, want := range map[string]string{"dev@example.com": "dev_example.com", "acme/shop": "acme_shop", "": "login", "-.-x": "x", "é\x00": "__", strings.Repeat("a", 99): strings.Repeat("a", 54)} {
		name := ca.LoginName(label, user)
		if err := ca.CheckUserName(name); err != nil || name != want+"."+user.String()[:8] || !(ca.UserIdentity{User: user, Name: name}).IsLogin() {
			t.Errorf("label %q gives %q, %v; want %s with the id", label, name, err, want)
		}
		if (ca.UserIdentity{User: id.New(), Name: name}).IsLogin() {
			t.Errorf("another user with the name %s counts as a login", name)
		}
	}
}
