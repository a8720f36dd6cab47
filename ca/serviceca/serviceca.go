// Package serviceca is the CA of the services: it creates and replaces its keys, and signs certificates and tokens as the
// SPIFFE standards describe them.
//
//	keys, err := serviceca.NewKeys(now)
//	record, err := serviceca.Rotate(nil, keys, serviceca.Rotation{At: now})
//	signer, err := serviceca.NewSigner(record)
//
// Package manager/keys/servicekeys stores the record, and package manager/workload decides for which tasks it signs.
//
// Invariants:
//   - A key stays trusted for as long as something that it has signed is valid, except after an immediate rotation.
//   - Through other rotations between generated roots, a task accepts all valid certificates for as long as its own is valid, also if it
//     has only the roots of the time when it got that. A lifetime that is raised after the rotation is not covered.
//   - No function changes its arguments.
package serviceca

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// tokenKeyBits is for RS256, the one algorithm that all clouds accept.
	tokenKeyBits = 2048
	rootBackdate = 24 * time.Hour
)

// Keys are the two keys that a rotation adds.
type Keys struct{ root, token *modelv1.ServiceKey }

// NewKeys creates a root and a key for tokens.
func NewKeys(now time.Time) (Keys, error) {
	key, err := ca.NewKey()
	if err != nil {
		return Keys{}, err
	}
	template := rootTemplate(pkix.Name{CommonName: "skep services " + id.New().Short()}, now.Add(-rootBackdate), now.Add(ca.RootLifetime))
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return Keys{}, fmt.Errorf("create a root for services: %w", err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return Keys{}, err
	}
	return withTokenKey(&modelv1.ServiceKey{Public: der, PrivateKey: private})
}

// rootTemplate has no name of the trust domain, so that a swarm can change that without a rotation.
func rootTemplate(subject pkix.Name, notBefore, notAfter time.Time) *x509.Certificate {
	return &x509.Certificate{Subject: subject, NotBefore: notBefore, NotAfter: notAfter, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign}
}

func withTokenKey(root *modelv1.ServiceKey) (Keys, error) {
	key, err := rsa.GenerateKey(rand.Reader, tokenKeyBits)
	if err != nil {
		return Keys{}, fmt.Errorf("create a key for tokens: %w", err)
	}
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	private, privateErr := x509.MarshalPKCS8PrivateKey(key)
	return Keys{root, &modelv1.ServiceKey{Public: public, PrivateKey: private}}, errors.Join(err, privateErr)
}
