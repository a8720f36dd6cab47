// Package serviceca is the CA of the services: it creates and replaces its keys, and signs certificates and tokens as the
// SPIFFE standards describe them.
//
//	keys, err := serviceca.NewKeys(now)
//	record, err := serviceca.Rotate(nil, keys, serviceca.Rotation{At: now})
//	signer, err := serviceca.NewSigner(record)
//
// Package manager/keys/servicekeys stores the record, and package manager/workload decides for which tasks it signs.
//
// Invariants: a key stays trusted for as long as something that it has signed is valid, except after an immediate rotation. No
// function changes its arguments.
package serviceca

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// tokenKeyBits is for RS256, the one algorithm that all clouds accept.
	tokenKeyBits = 2048
	rootBackdate = 24 * time.Hour
	// A CA of an operator with less time left or more certificates is refused.
	minGivenLife, maxGivenChain = 30 * 24 * time.Hour, 5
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

// GivenKeys returns an operator's CA with a new key for tokens. chain begins with the certificate of key, and ends with its
// root. GivenKeys signs a test certificate with the names, and returns an error unless a verifier would accept it.
func GivenKeys(chain [][]byte, key sealed.Secret, names *modelv1.ServiceNames, now time.Time) (Keys, error) {
	if len(chain) == 0 || len(chain) > maxGivenChain {
		return Keys{}, fmt.Errorf("%d certificates: want 1 to %d", len(chain), maxGivenChain)
	}
	last := len(chain) - 1
	root := &modelv1.ServiceKey{Public: chain[last], Chain: slices.Clone(chain[:last]), PrivateKey: key.Reveal(), Given: true}
	i, err := parseIssuer(root)
	switch {
	case err != nil:
		return Keys{}, err
	case i.root.CheckSignatureFrom(i.root) != nil:
		return Keys{}, fmt.Errorf("the last certificate, %q, is no root: add the certificates up to the root", i.root.Subject)
	case i.notAfter.Sub(now) < minGivenLife:
		return Keys{}, fmt.Errorf("it expires at %s: want at least %.0f days from now", i.notAfter.UTC().Format(time.RFC3339), minGivenLife.Hours()/24)
	}
	if err := i.test(names, now); err != nil {
		return Keys{}, fmt.Errorf("a certificate that it signs for %s is not valid: %w", names.GetSpiffeId(), err)
	}
	return withTokenKey(root)
}

// test verifies a certificate for both ends of a connection.
func (i *issuer) test(names *modelv1.ServiceNames, now time.Time) error {
	key, err := ca.NewKey()
	if err != nil {
		return err
	}
	leaf, err := i.sign(Subject{Names: names}, &key.PublicKey, now, time.Hour)
	if err != nil {
		return err
	}
	parsed, err := x509.ParseCertificate(leaf.Chain[0])
	if err != nil {
		return err
	}
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: now}
	options.Roots.AddCert(i.root)
	for _, c := range i.chain {
		options.Intermediates.AddCert(c)
	}
	for _, usage := range leafUsages {
		options.KeyUsages = []x509.ExtKeyUsage{usage}
		if _, err := parsed.Verify(options); err != nil {
			return err
		}
	}
	return nil
}
