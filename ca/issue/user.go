package issue

import (
	"crypto/x509"
	"fmt"
	"time"

	"github.com/skep-project/skep/ca"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// PrepareUser does what Prepare does, for the leaf of a user.
func (i *Issuer) PrepareUser(p ca.UserProfile, key ca.PublicKey, now time.Time) (*modelv1.Certificate, error) {
	if err := p.Check(); err != nil {
		return nil, fmt.Errorf("prepare certificate: %w", err)
	}
	return i.record(p.Generation, p.Lifetime, key, now)
}

// SignUser does what Sign does, for the leaf of a user. The generation and the lifetime
// come from record, not from p.
func (i *Issuer) SignUser(p ca.UserProfile, record *modelv1.Certificate, request []byte) ([][]byte, error) {
	p.Generation, p.Lifetime = record.GetGeneration(), lifetimeOf(record)
	hosts := []string{ca.UserName(p.Cluster, p.User)}
	der, err := i.leaf(record, request, leaf{cluster: p.Cluster, name: p.Name, hosts: hosts, profile: userProfile})
	if err == nil {
		err = i.checkSignedUser(der, p, record, hosts)
	}
	if err != nil {
		return nil, fmt.Errorf("sign certificate of user %s: %w", p.Name, err)
	}
	return i.chain(der), nil
}

// checkSignedUser parses a signed leaf and compares it with its profile and record.
func (i *Issuer) checkSignedUser(der []byte, p ca.UserProfile, record *modelv1.Certificate, hosts []string) error {
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return fmt.Errorf("check signed certificate: %w", err)
	}
	who, err := i.bundle.VerifyUser([]*x509.Certificate{leaf}, time.Unix(0, record.GetIssuedAt()))
	if err != nil {
		return fmt.Errorf("check signed certificate: %w", err)
	}
	want := ca.UserIdentity{Cluster: p.Cluster, User: p.User, Name: p.Name, Generation: p.Generation,
		KeySHA256: ca.Digest(record.GetKeySha256()),
		NotBefore: time.Unix(0, record.GetNotBefore()).UTC(), NotAfter: time.Unix(0, record.GetNotAfter()).UTC()}
	if who != want {
		return fmt.Errorf("check signed certificate: got %+v, want %+v", who, want)
	}
	return checkNames(leaf, p.Cluster, p.Name, hosts)
}
