package serviceca

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A CA of an operator with less time left or more certificates is refused.
const minGivenLife, maxGivenChain = 30 * 24 * time.Hour, 5

// maxGivenKeys limits ServiceCA.given_keys. Beyond it, the oldest ones are forgotten.
const maxGivenKeys = 256

// GivenKeys returns an operator's CA with a new key for tokens. chain begins with the certificate of key, and ends with its
// root. GivenKeys signs a test certificate with the names, and returns an error unless a verifier with that root would accept it.
func GivenKeys(chain [][]byte, key sealed.Secret, names *modelv1.ServiceNames, now time.Time) (Keys, error) {
	if len(chain) == 0 || len(chain) > maxGivenChain {
		return Keys{}, fmt.Errorf("%d certificates: want 1 to %d", len(chain), maxGivenChain)
	}
	certs, err := x509.ParseCertificates(slices.Concat(chain...))
	if err != nil || len(certs) != len(chain) {
		return Keys{}, errors.New("a certificate is damaged")
	}
	last := len(certs) - 1
	notAfter := slices.MinFunc(certs, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
	private, err := parseKeyOf(certs[0], key.Reveal())
	switch {
	case err != nil:
		return Keys{}, fmt.Errorf("%w, which is the first; the root comes last", err)
	case certs[last].CheckSignatureFrom(certs[last]) != nil:
		return Keys{}, fmt.Errorf("the last certificate, %q, is no root: add the certificates up to the root", certs[last].Subject)
	case notAfter.Sub(now) < minGivenLife:
		return Keys{}, fmt.Errorf("it expires at %s: want at least %.0f days from now", notAfter.UTC().Format(time.RFC3339), minGivenLife.Hours()/24)
	}
	root := &modelv1.ServiceKey{Chain: slices.Clone(chain[:last]), PrivateKey: key.Reveal(), Given: true}
	if root.Public, err = selfSign(certs[0], private, now.Add(-rootBackdate), notAfter); err != nil {
		return Keys{}, fmt.Errorf("create a root for its key: %w", err)
	}
	if err := testGiven(root, certs, names, now); err != nil {
		return Keys{}, fmt.Errorf("a certificate that it signs for %s is not valid: %w; want every CA up to the root, each for servers and clients", names.GetSpiffeId(), err)
	}
	return withTokenKey(root)
}

// selfSign returns a root with the name and the key of an intermediate CA. The services trust it instead of the company's root,
// below which other CAs, and stolen former ones, could sign for them. OpenSSL does not accept the intermediate itself as a trust anchor.
func selfSign(cert *x509.Certificate, key *ecdsa.PrivateKey, notBefore, notAfter time.Time) ([]byte, error) {
	template := rootTemplate(cert.Subject, notBefore, notAfter)
	template.RawSubject, template.SubjectKeyId = cert.RawSubject, cert.SubjectKeyId
	template.MaxPathLenZero = true // no CA below it signs for the services
	return x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
}

// addGivenKey returns ServiceCA.given_keys after a rotation to next. A former key is refused, because it can have been stolen.
func addGivenKey(former [][]byte, next *modelv1.ServiceKey) ([][]byte, error) {
	if !next.GetGiven() {
		return former, nil
	}
	root, err := x509.ParseCertificate(next.GetPublic())
	if err != nil {
		return nil, err
	}
	digest := sha256.Sum256(root.RawSubjectPublicKeyInfo)
	if slices.ContainsFunc(former, func(known []byte) bool { return bytes.Equal(known, digest[:]) }) {
		return nil, fmt.Errorf("the key of %q was supplied before, and can still be in use; to replace it, supply a CA with a new one", root.Subject)
	}
	return slices.Concat(former[max(0, len(former)+1-maxGivenKeys):], [][]byte{digest[:]}), nil
}

// testGiven verifies a certificate of root for both ends of a connection, with the chain of the operator.
func testGiven(root *modelv1.ServiceKey, chain []*x509.Certificate, names *modelv1.ServiceNames, now time.Time) error {
	i, parseErr := parseIssuer(root)
	key, err := ca.NewKey()
	if err = errors.Join(parseErr, err); err != nil {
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
	last := len(chain) - 1
	options.Roots.AddCert(chain[last])
	for _, c := range chain[:last] {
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
