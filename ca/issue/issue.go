// Package issue creates root certificates and signs the leaves of nodes and users.
//
// It is the only importer of cfssl. A leaf's fields come from a profile of package ca and
// the committed record; only the public key comes from the request. Prepare chooses the
// random serial and the times. Sign can then run again, on any manager, and creates the
// same certificate apart from the signature bytes.
//
// Invariants: only recorded certificates are signed. A signed leaf is parsed and compared
// with its record before it is returned.
package issue

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/cloudflare/cfssl/config"
	"github.com/cloudflare/cfssl/csr"
	"github.com/cloudflare/cfssl/log"
	"github.com/cloudflare/cfssl/signer"
	"github.com/cloudflare/cfssl/signer/local"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	serialBytes = 16
	// rootBackdate is longer than the backdating of any leaf, so that a root is never
	// younger than its leaves.
	rootBackdate = 24 * time.Hour
	// userProfile names the cfssl profile of users' leaves.
	userProfile = "user"
)

// Silence cfssl's own logger. cfssl also returns all relevant errors.
func init() { log.Level = log.LevelFatal + 1 }

// NewRoot creates the root of a new cluster: a self-signed certificate and its private
// key in PKCS#8.
func NewRoot(cluster id.ID, now time.Time) (der []byte, key sealed.Secret, err error) {
	return newRoot(cluster, "skep root "+cluster.Short(), now.Add(-rootBackdate), now)
}

// NextRoot creates a root that replaces another one of the same cluster. Its name
// contains the time, to differ from the names of the other roots. It is valid as early as the root previous,
// which may be nil, so that it still signs if now proves to have been ahead.
func NextRoot(cluster id.ID, previous []byte, now time.Time) (der []byte, key sealed.Secret, err error) {
	since := now.Add(-rootBackdate)
	if from, err := x509.ParseCertificate(previous); err == nil && from.NotBefore.Before(since) {
		since = from.NotBefore
	}
	return newRoot(cluster, "skep root "+cluster.Short()+" "+now.UTC().Format("20060102T150405"), since, now)
}

func newRoot(cluster id.ID, name string, notBefore, now time.Time) (der []byte, key sealed.Secret, err error) {
	priv, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, sealed.Secret{}, fmt.Errorf("make root key: %w", err)
	}
	request, err := request(priv)
	if err != nil {
		return nil, sealed.Secret{}, fmt.Errorf("make root: %w", err)
	}
	s, err := local.NewSigner(priv, nil, x509.ECDSAWithSHA256, &config.Signing{Default: rootProfile()})
	if err != nil {
		return nil, sealed.Secret{}, fmt.Errorf("make root: %w", err)
	}
	signed, err := s.Sign(signer.SignRequest{
		Request: request,
		Subject: &signer.Subject{CN: name, Names: []csr.Name{{O: cluster.String()}}},
		Hosts:   []string{},
		// Certificates store times in seconds.
		NotBefore: notBefore.Truncate(time.Second),
		NotAfter:  now.Add(ca.RootLifetime).Truncate(time.Second),
	})
	if err != nil {
		return nil, sealed.Secret{}, fmt.Errorf("sign root: %w", err)
	}
	der, err = fromPEM(signed)
	if err != nil {
		return nil, sealed.Secret{}, fmt.Errorf("sign root: %w", err)
	}
	pkcs8, err := x509.MarshalPKCS8PrivateKey(priv)
	if err != nil {
		return nil, sealed.Secret{}, fmt.Errorf("make root key: %w", err)
	}
	return der, sealed.NewSecret(pkcs8), nil
}

func request(priv crypto.Signer) (string, error) {
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, priv)
	if err != nil {
		return "", err
	}
	return toPEM(der), nil
}

// whitelist makes cfssl take only the public key from a request.
func whitelist() *config.CSRWhitelist {
	return &config.CSRWhitelist{PublicKey: true, PublicKeyAlgorithm: true, SignatureAlgorithm: false}
}

func rootProfile() *config.SigningProfile {
	return &config.SigningProfile{
		Usage:  []string{"cert sign", "crl sign"},
		Expiry: ca.RootLifetime,
		// A rotation signs the next root with this one. The path length lets a node with
		// an old join token verify a leaf after up to MaxPreviousRoots rotations.
		CAConstraint: config.CAConstraint{IsCA: true, MaxPathLen: ca.MaxPreviousRoots},
		CSRWhitelist: whitelist(),
	}
}

func leafProfile(usage ...string) *config.SigningProfile {
	return &config.SigningProfile{
		Usage:                       append([]string{"digital signature"}, usage...),
		Expiry:                      ca.WorkerLifetime, // unused: every request sets its own times
		ClientProvidesSerialNumbers: true,
		CSRWhitelist:                whitelist(),
		ExtensionWhitelist:          map[string]bool{ca.GenerationOID.String(): true},
	}
}

// An Issuer signs certificates with one root. If an external CA has the root's key (see
// Outside), the Issuer only creates the orders and checks the results.
type Issuer struct {
	root   *x509.Certificate
	bundle *ca.Bundle
	signer *local.Signer // nil if an external CA has the key
	// crossChain contains the certificates that are sent with each leaf.
	crossChain [][]byte
	// minNotBefore is the latest NotBefore of the root and the certificates in via. A leaf must
	// not start earlier, because Verify checks the chain at the leaf's NotBefore.
	minNotBefore time.Time
}

// New returns the issuer for a cluster's root. certificates is as in modelv1.RootCA, the
// signing root first; key is its private key in PKCS#8.
func New(certificates [][]byte, key sealed.Secret) (*Issuer, error) {
	i, err := NewExternal(certificates)
	if err != nil {
		return nil, err
	}
	root := i.root
	parsed, err := x509.ParsePKCS8PrivateKey(key.Reveal())
	if err != nil {
		// Omit the cause: it may quote bytes of the key.
		return nil, fmt.Errorf("issuer: the key of %s is not readable", root.Subject.CommonName)
	}
	priv, ok := parsed.(*ecdsa.PrivateKey)
	if !ok || !priv.PublicKey.Equal(root.PublicKey) {
		return nil, fmt.Errorf("issuer: the key is not that of %s", root.Subject.CommonName)
	}
	i.signer, err = local.NewSigner(priv, root, x509.ECDSAWithSHA256, &config.Signing{
		Default: leafProfile("server auth", "client auth"),
		// Users' certificates do not allow server authentication.
		Profiles: map[string]*config.SigningProfile{userProfile: leafProfile("client auth")},
	})
	if err != nil {
		return nil, fmt.Errorf("issuer: %w", err)
	}
	return i, nil
}

// WithCrossChain returns a copy of the issuer that sends the given DER certificates with every leaf,
// as in modelv1.RootCA.
func (i *Issuer) WithCrossChain(certificates [][]byte) (*Issuer, error) {
	out := *i
	out.crossChain = certificates
	for _, der := range certificates {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("issuer: cross certificates: %w", err)
		}
		if c.NotBefore.After(out.minNotBefore) {
			out.minNotBefore = c.NotBefore
		}
	}
	return &out, nil
}

// chain returns the leaf and the certificates that are sent with it.
func (i *Issuer) chain(leaf []byte) [][]byte { return append([][]byte{leaf}, i.crossChain...) }

// Root returns the digest of the signing root.
func (i *Issuer) Root() ca.Digest { return ca.RootDigest(i.root.Raw) }

// Roots returns the roots that nodes should trust.
func (i *Issuer) Roots() *ca.Bundle { return i.bundle }

// Prepare returns the record of a new leaf. The leaf may be signed after the record is
// committed. now is the leader's clock.
func (i *Issuer) Prepare(p ca.Profile, key ca.PublicKey, now time.Time) (*modelv1.Certificate, error) {
	if err := p.Check(); err != nil {
		return nil, fmt.Errorf("prepare certificate: %w", err)
	}
	record, err := i.record(p.Generation, p.Lifetime, key, now)
	if err != nil {
		return nil, err
	}
	record.Role = p.Role
	return record, nil
}

// record chooses the serial and the times of a leaf.
func (i *Issuer) record(generation uint64, life time.Duration, key ca.PublicKey, now time.Time) (*modelv1.Certificate, error) {
	notAfter := now.Add(life).Truncate(time.Second)
	if notAfter.After(i.root.NotAfter) {
		notAfter = i.root.NotAfter
	}
	notBefore := now.Add(-ca.Backdate(life)).Truncate(time.Second)
	if notBefore.Before(i.minNotBefore) {
		notBefore = i.minNotBefore // a root that an operator gave may be minutes old
	}
	if notBefore.After(now) || !notAfter.After(now) {
		return nil, fmt.Errorf("prepare certificate: %s is valid from %s to %s, it cannot sign at %s",
			i.root.Subject.CommonName, i.root.NotBefore, i.root.NotAfter, now.UTC())
	}
	issuer := ca.RootDigest(i.root.Raw)
	return &modelv1.Certificate{
		Generation: generation,
		KeySha256:  key.SHA256[:],
		PublicKey:  key.DER,
		Serial:     newSerial(),
		NotBefore:  notBefore.UnixNano(),
		NotAfter:   notAfter.UnixNano(),
		IssuedAt:   now.UnixNano(),
		Issuer:     issuer[:],
	}, nil
}

// Sign signs the recorded certificate of a node. It returns the chain in DER: the leaf,
// then the certificates that lead to previous roots. request is any certificate request,
// in DER, for the recorded key.
func (i *Issuer) Sign(cluster, node id.ID, record *modelv1.Certificate, request []byte) ([][]byte, error) {
	p := ca.Profile{Cluster: cluster, Node: node, Role: record.GetRole(), Generation: record.GetGeneration(), Lifetime: lifetimeOf(record)}
	der, err := i.leaf(record, request, leaf{cluster: cluster, name: node.String(), hosts: p.Names()})
	if err == nil {
		err = i.checkSigned(der, p, record)
	}
	if err != nil {
		return nil, fmt.Errorf("sign certificate of node %s: %w", node, err)
	}
	return i.chain(der), nil
}

func lifetimeOf(record *modelv1.Certificate) time.Duration {
	return time.Duration(record.GetNotAfter() - record.GetIssuedAt())
}

// A leaf holds the fields of a certificate that are not in its record.
type leaf struct {
	cluster id.ID
	name    string
	hosts   []string
	profile string // cfssl profile; empty for nodes
}

// leaf signs the certificate described by record and l, for the key in request.
func (i *Issuer) leaf(record *modelv1.Certificate, request []byte, l leaf) ([]byte, error) {
	// The caller has parsed the request too. It is read again here so that no caller can
	// get a key signed that is not in the record. The signer verifies the request's signature.
	_, key, err := ca.ReadCSR(request)
	if err != nil {
		return nil, err
	}
	if err := i.checkRecord(record, key); err != nil {
		return nil, err
	}
	if i.IsExternal() {
		return nil, fmt.Errorf("an external CA has the key of %s: this manager cannot sign", i.root.Subject)
	}
	value, err := ca.GenerationValue(record.GetGeneration())
	if err != nil {
		return nil, fmt.Errorf("generation: %w", err)
	}
	signed, err := i.signer.Sign(signer.SignRequest{
		Request:    toPEM(request),
		Subject:    &signer.Subject{CN: l.name, Names: []csr.Name{{O: l.cluster.String()}}},
		Hosts:      l.hosts,
		Profile:    l.profile,
		Serial:     new(big.Int).SetBytes(record.GetSerial()),
		NotBefore:  time.Unix(0, record.GetNotBefore()),
		NotAfter:   time.Unix(0, record.GetNotAfter()),
		Extensions: []signer.Extension{{ID: config.OID(ca.GenerationOID), Value: hex.EncodeToString(value)}},
	})
	if err != nil {
		return nil, err
	}
	return fromPEM(signed)
}

// checkSigned parses a signed leaf and compares it with its profile and record.
func (i *Issuer) checkSigned(der []byte, p ca.Profile, record *modelv1.Certificate) error {
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return fmt.Errorf("check signed certificate: %w", err)
	}
	who, err := i.bundle.Verify([]*x509.Certificate{leaf}, time.Unix(0, record.GetIssuedAt()))
	if err != nil {
		return fmt.Errorf("check signed certificate: %w", err)
	}
	want := ca.Identity{Cluster: p.Cluster, Node: p.Node, Role: p.Role, Generation: p.Generation,
		KeySHA256: ca.Digest(record.GetKeySha256()),
		NotBefore: time.Unix(0, record.GetNotBefore()).UTC(), NotAfter: time.Unix(0, record.GetNotAfter()).UTC()}
	if who != want {
		return fmt.Errorf("check signed certificate: got %+v, want %+v", who, want)
	}
	return checkNames(leaf, p.Cluster, p.Node.String(), p.Names())
}

// checkNames returns an error if the leaf has another subject or other names than
// expected.
func checkNames(leaf *x509.Certificate, cluster id.ID, name string, hosts []string) error {
	if subject := (pkix.Name{CommonName: name, Organization: []string{cluster.String()}}); leaf.Subject.String() != subject.String() {
		return fmt.Errorf("check signed certificate: subject %q, want %q", leaf.Subject, subject)
	}
	if len(leaf.DNSNames) != len(hosts) || len(leaf.IPAddresses)+len(leaf.EmailAddresses)+len(leaf.URIs) != 0 {
		return errors.New("check signed certificate: it has unexpected names")
	}
	return nil
}

func toPEM(der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
}

func fromPEM(text []byte) ([]byte, error) {
	block, rest := pem.Decode(text)
	if block == nil || len(rest) != 0 {
		return nil, fmt.Errorf("the signer did not return exactly one certificate")
	}
	return block.Bytes, nil
}
