package ca

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/id"
)

const (
	// UserLifetime is the default lifetime of a user's certificate: a working day.
	UserLifetime = 8 * time.Hour
	// MaxUserLifetime is the longest lifetime of a user's certificate.
	MaxUserLifetime = 366 * 24 * time.Hour
	// maxUserName is the longest user name, in bytes; it must fit into a common name.
	maxUserName = 63
	// userPrefix starts the DNS name that only users' certificates contain. No node's
	// name can start with it, because node names start with the digits of an id.
	userPrefix = "user."
)

// A UserIdentity holds the fields of a user's certificate. Managers look up the user
// record only by User, Generation and KeySHA256; the name is for messages.
type UserIdentity struct {
	Cluster id.ID
	User    id.ID
	Name    string
	// Generation counts the certificates of this user from 1.
	Generation uint64
	KeySHA256  Digest
	NotBefore  time.Time
	NotAfter   time.Time
}

// IsZero reports whether u identifies no user.
func (u UserIdentity) IsZero() bool { return u.User.IsZero() }

// UserName returns the DNS name in the certificate of one user.
func UserName(cluster, user id.ID) string {
	return userPrefix + user.String() + "." + cluster.String()
}

// CheckUserName returns an error unless name has 1 to 63 letters, digits, dots, dashes
// and underscores and starts with neither a dot nor a dash.
func CheckUserName(name string) error {
	const first = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_"
	if name == "" || len(name) > maxUserName || strings.Trim(name, first+".-") != "" || !strings.Contains(first, name[:1]) {
		return fmt.Errorf("user name %q: want 1 to %d letters, digits, dots, dashes and underscores, not starting with . or -",
			name[:min(len(name), 2*maxUserName)], maxUserName)
	}
	return nil
}

// IsUser reports whether cert names a user rather than a node. It does not verify the
// certificate.
func IsUser(cert *x509.Certificate) bool {
	return slices.ContainsFunc(cert.DNSNames, func(n string) bool { return strings.HasPrefix(n, userPrefix) })
}

// UserFromCert parses the identity in a user's leaf. It does not verify the signature. It
// rejects a leaf that could also pass as a node's.
func UserFromCert(cert *x509.Certificate) (UserIdentity, error) {
	out := UserIdentity{Name: cert.Subject.CommonName, KeySHA256: KeyDigest(cert), NotBefore: cert.NotBefore, NotAfter: cert.NotAfter}
	names := userNames(cert)
	if cert.IsCA || len(cert.Subject.Organization) != 1 || len(names) != 1 || len(cert.DNSNames) > 2 {
		return UserIdentity{}, errors.New("certificate: it is not a user certificate")
	}
	if err := CheckUserName(out.Name); err != nil {
		return UserIdentity{}, fmt.Errorf("certificate: %w", err)
	}
	var err error
	if out.Cluster, err = id.Parse(cert.Subject.Organization[0]); err != nil {
		return UserIdentity{}, fmt.Errorf("certificate: organisation: %w", err)
	}
	digits, ok := strings.CutSuffix(names[0], "."+out.Cluster.String())
	digits, was := strings.CutPrefix(digits, userPrefix)
	if !ok || !was {
		return UserIdentity{}, fmt.Errorf("certificate: DNS name %q is not that of a user of cluster %s", names[0], out.Cluster)
	}
	if out.User, err = id.Parse(digits); err != nil {
		return UserIdentity{}, fmt.Errorf("certificate: user: %w", err)
	}
	if out.Generation, err = generation(cert, names[0]); err != nil {
		return UserIdentity{}, fmt.Errorf("certificate: generation: %w", err)
	}
	if len(cert.DNSNames) == 2 && !slices.Contains(cert.DNSNames, GenerationName(out.Generation, names[0])) {
		return UserIdentity{}, errors.New("certificate: it has DNS names that are not a user's")
	}
	return out, nil
}

// userNames returns the DNS names of a leaf that start with userPrefix.
func userNames(cert *x509.Certificate) []string {
	return slices.DeleteFunc(slices.Clone(cert.DNSNames), func(n string) bool { return !strings.HasPrefix(n, userPrefix) })
}

// VerifyUser does what Verify does, for the certificate of a user. It rejects
// certificates that allow server authentication.
func (b *Bundle) VerifyUser(chain []*x509.Certificate, now time.Time) (UserIdentity, error) {
	if len(chain) == 0 {
		return UserIdentity{}, errors.New("verify certificate: the peer sent none")
	}
	leaf := chain[0]
	who, err := UserFromCert(leaf)
	if err != nil {
		return UserIdentity{}, fmt.Errorf("verify: %w", err)
	}
	if slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageServerAuth) {
		return UserIdentity{}, fmt.Errorf("verify certificate of user %s: it allows server authentication", who.Name)
	}
	if err := b.verifyChain(leaf, chain[1:], x509.ExtKeyUsageClientAuth); err != nil {
		return UserIdentity{}, fmt.Errorf("verify certificate of user %s: %w", who.Name, err)
	}
	return who, CheckValidity(leaf, now)
}

// A UserProfile holds the fields of a user's leaf, except its key, serial and validity
// period.
type UserProfile struct {
	Cluster    id.ID
	User       id.ID
	Name       string
	Generation uint64
	// Lifetime is the time from issue to expiry.
	Lifetime time.Duration
}

// Check returns an error if the profile is not valid for a certificate.
func (p UserProfile) Check() error {
	switch {
	case p.Cluster.IsZero() || p.User.IsZero():
		return fmt.Errorf("certificate profile: cluster %s, user %s: both are needed", p.Cluster, p.User)
	case p.Generation == 0:
		return errors.New("certificate profile: generation 0")
	case p.Lifetime < MinLifetime || p.Lifetime > MaxUserLifetime:
		return fmt.Errorf("certificate profile: lifetime %v is not between %v and %v", p.Lifetime, MinLifetime, MaxUserLifetime)
	}
	return CheckUserName(p.Name)
}

// A UserCredential holds a user's certificate, its private key and the roots the user
// trusts. It never changes.
type UserCredential struct {
	Identity UserIdentity
	// Chain contains DER certificates, leaf first, without the roots.
	Chain [][]byte
	Roots *Bundle

	tls tls.Certificate
}

// NewUserCredential is LoadUserCredential for a new certificate. It also checks that one of the roots signed chain.
func NewUserCredential(chain [][]byte, key crypto.Signer, roots *Bundle) (*UserCredential, error) {
	c, err := LoadUserCredential(chain, key, roots)
	if err != nil {
		return nil, err
	}
	certs, err := parseChain(chain)
	if err == nil {
		_, err = roots.VerifyUser(certs, c.Identity.NotBefore)
	}
	if err != nil {
		return nil, fmt.Errorf("credential: %w", err)
	}
	return c, nil
}

// LoadUserCredential returns a UserCredential after checking that key belongs to the leaf. It ignores the validity period.
// The roots can be later ones than the root that signed the leaf.
func LoadUserCredential(chain [][]byte, key crypto.Signer, roots *Bundle) (*UserCredential, error) {
	if key == nil || roots == nil || len(chain) == 0 {
		return nil, errors.New("credential: key, certificate or roots are missing")
	}
	certs, err := parseChain(chain)
	if err != nil {
		return nil, err
	}
	who, err := UserFromCert(certs[0])
	if err != nil {
		return nil, fmt.Errorf("credential: %w", err)
	}
	spki, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return nil, fmt.Errorf("credential: key: %w", err)
	}
	if !bytes.Equal(spki, certs[0].RawSubjectPublicKeyInfo) {
		return nil, fmt.Errorf("credential of user %s: the certificate is for another key", who.Name)
	}
	return &UserCredential{Identity: who, Chain: chain, Roots: roots,
		tls: tls.Certificate{Certificate: slices.Clone(chain), PrivateKey: key, Leaf: certs[0]}}, nil
}

// WithRoots returns a copy of c that trusts other roots.
func (c *UserCredential) WithRoots(roots *Bundle) *UserCredential {
	next := *c
	next.Roots = roots
	return &next
}

// SignedBy reports whether the certificate is signed by the root with the given digest.
// The root must be in c.Roots.
func (c *UserCredential) SignedBy(root Digest) bool {
	r, found := c.Roots.Find(root)
	return found && c.tls.Leaf.CheckSignatureFrom(r) == nil
}

// TLS returns the certificate and key for TLS handshakes.
func (c *UserCredential) TLS() *tls.Certificate { return &c.tls }
