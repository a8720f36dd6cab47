package serviceca

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// backdate lets hosts with a slow clock accept a certificate.
const backdate = time.Hour

var leafUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}

// A Subject is a task with the names in its certificate.
type Subject struct {
	Names *modelv1.ServiceNames
	Task  id.ID
}

// A Leaf is a signed certificate.
type Leaf struct {
	// Chain is in DER, with the leaf first. Root verifies the leaf, and a trusted root the last certificate, with which GnuTLS and
	// Java's SunX509 begin.
	Chain [][]byte
	Root  []byte
	// OutsideChain leads from the leaf to the root of a supplied CA.
	OutsideChain [][]byte
	Serial       *big.Int
	NotAfter     time.Time
}

// A Signer has the parsed keys of a record. Its methods are safe for concurrent use.
type Signer struct {
	record *modelv1.ServiceCA
	// Both have the positions of the record, with nil for a key that no longer signs.
	issuers []*issuer
	tokens  []jose.Signer
}

// NewSigner parses the keys of a record.
func NewSigner(record *modelv1.ServiceCA) (s *Signer, err error) {
	if len(record.GetRoots()) == 0 || len(record.GetTokenKeys()) == 0 {
		return nil, errors.New("the swarm has no CA for services")
	}
	s = &Signer{record, make([]*issuer, len(record.GetRoots())), make([]jose.Signer, len(record.GetTokenKeys()))}
	for i, k := range record.GetRoots() {
		if len(k.GetPrivateKey()) > 0 && err == nil {
			s.issuers[i], err = parseIssuer(k)
		}
	}
	for i, k := range record.GetTokenKeys() {
		if len(k.GetPrivateKey()) > 0 && err == nil {
			s.tokens[i], err = tokenSigner(k)
		}
	}
	if err == nil && (s.issuers[len(s.issuers)-1] == nil || s.tokens[len(s.tokens)-1] == nil) {
		err = errors.New("its newest key is missing")
	}
	if err != nil {
		return nil, fmt.Errorf("the CA for services: %w", err)
	}
	return s, nil
}

// Certificate signs a public key for a task. The certificate ends before life if its CA does. If it would outlast the root whose time
// it is, or the trust in that, the newest one signs already.
func (s *Signer) Certificate(who Subject, key *ecdsa.PublicKey, now time.Time, life time.Duration) (Leaf, error) {
	roots := s.record.GetRoots()
	i := signing(roots, now)
	if end := now.Add(life); len(Trusted(roots[i:i+1], end)) == 0 || s.issuers[i].root.NotAfter.Before(end) {
		i = len(roots) - 1
	}
	return s.issuers[i].sign(who, key, now, life)
}

// ParsePublicKey parses the key of a request, which must be for ECDSA on P-256.
func ParsePublicKey(der []byte) (*ecdsa.PublicKey, error) {
	parsed, err := x509.ParsePKIXPublicKey(der)
	if key, ok := parsed.(*ecdsa.PublicKey); err == nil && ok && key.Curve == elliptic.P256() {
		return key, nil
	}
	return nil, errors.New("want a public key for ECDSA on P-256")
}

// An issuer is a parsed root with its private key.
type issuer struct {
	stored *modelv1.ServiceKey
	root   *x509.Certificate
	key    *ecdsa.PrivateKey
	// crossChain leads from key to the former roots, the newest first.
	crossChain []*x509.Certificate
}

func parseIssuer(k *modelv1.ServiceKey) (i *issuer, err error) {
	i = &issuer{stored: k}
	if i.root, err = x509.ParseCertificate(k.GetPublic()); err == nil && !k.GetGiven() {
		i.crossChain, err = x509.ParseCertificates(slices.Concat(k.GetChain()...))
	}
	if err != nil {
		return nil, errors.New("a certificate is damaged")
	}
	i.key, err = parseKeyOf(i.root, k.GetPrivateKey())
	return i, err
}

// crossChainAt returns the beginning of the cross chain that is still valid at a time, in DER.
func (i *issuer) crossChainAt(at time.Time) (chain [][]byte) {
	for _, c := range i.crossChain {
		if !c.NotAfter.After(at) {
			break
		}
		chain = append(chain, c.Raw)
	}
	return chain
}

// parseKeyOf quotes no private key in its error.
func parseKeyOf(cert *x509.Certificate, der []byte) (*ecdsa.PrivateKey, error) {
	parsed, _ := x509.ParsePKCS8PrivateKey(der)
	if key, ok := parsed.(*ecdsa.PrivateKey); ok && key.PublicKey.Equal(cert.PublicKey) {
		return key, nil
	}
	return nil, fmt.Errorf("want the ECDSA key of the certificate %q", cert.Subject)
}

// Source: sections 2 and 4 of the X509-SVID standard.
func (i *issuer) sign(who Subject, key *ecdsa.PublicKey, now time.Time, life time.Duration) (Leaf, error) {
	notAfter := slices.MinFunc([]time.Time{now.Add(life), i.root.NotAfter}, time.Time.Compare).Truncate(time.Second)
	if !notAfter.After(now) {
		return Leaf{}, fmt.Errorf(`the CA for services has expired at %s; supply the next one with "ctl swarm service-ca --rotate"`, i.root.NotAfter.UTC().Format(time.RFC3339))
	}
	uri, err := url.Parse(who.Names.GetSpiffeId())
	if err != nil {
		return Leaf{}, err
	}
	serial := new(big.Int).SetBytes(id.New().Bytes())
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: serial, Subject: pkix.Name{CommonName: who.Names.GetCommonName(), OrganizationalUnit: []string{who.Task.String()}},
		URIs: []*url.URL{uri}, DNSNames: who.Names.GetDnsNames(), NotBefore: now.Add(-backdate), NotAfter: notAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: leafUsages, BasicConstraintsValid: true,
	}, i.root, key, i.key)
	leaf := Leaf{Chain: append([][]byte{der}, i.crossChainAt(notAfter)...), Root: i.stored.GetPublic(), Serial: serial, NotAfter: notAfter}
	if i.stored.GetGiven() {
		leaf.OutsideChain = i.stored.GetChain()
	}
	return leaf, err
}
