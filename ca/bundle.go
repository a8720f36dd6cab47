package ca

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// MaxRoots limits the roots of a bundle. A cluster has one root, and two or more during a
// root rotation.
const MaxRoots = 8

// MaxChain limits the certificates a peer may send in a handshake: a leaf, two
// certificates for each of three previous roots, and the roots.
const MaxChain = 1 + 2*3 + MaxRoots

// A Bundle holds the root certificates that a node trusts. It is never empty and never
// changes.
type Bundle struct {
	roots []*x509.Certificate
	pool  *x509.CertPool
}

// ParseBundle returns the bundle of the given DER certificates.
func ParseBundle(ders [][]byte) (*Bundle, error) {
	if len(ders) == 0 || len(ders) > MaxRoots {
		return nil, fmt.Errorf("root certificates: %d given, want 1 to %d", len(ders), MaxRoots)
	}
	b := &Bundle{pool: x509.NewCertPool()}
	for i, der := range ders {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("root certificate %d: %w", i+1, err)
		}
		if !cert.IsCA || !cert.BasicConstraintsValid {
			return nil, fmt.Errorf("root certificate %d (%s): not a CA certificate", i+1, cert.Subject)
		}
		b.roots = append(b.roots, cert)
		b.pool.AddCert(cert)
	}
	return b, nil
}

// DER returns the certificates of the bundle. The signing root is first.
func (b *Bundle) DER() [][]byte {
	out := make([][]byte, 0, len(b.roots))
	for _, r := range b.roots {
		out = append(out, bytes.Clone(r.Raw))
	}
	return out
}

// Digest identifies the set of trusted roots: the SHA-256 of the roots' digests, sorted
// and concatenated. It does not depend on which root signs.
func (b *Bundle) Digest() Digest {
	all := make([][]byte, 0, len(b.roots))
	for _, r := range b.roots {
		d := RootDigest(r.Raw)
		all = append(all, d[:])
	}
	slices.SortFunc(all, bytes.Compare)
	return sha256.Sum256(bytes.Join(slices.CompactFunc(all, bytes.Equal), nil))
}

// Find returns the root with the given digest.
func (b *Bundle) Find(d Digest) (*x509.Certificate, bool) {
	for _, r := range b.roots {
		if RootDigest(r.Raw) == d {
			return r, true
		}
	}
	return nil, false
}

// ErrClock is wrapped by errors of Verify about the validity period. Clients add advice
// about clocks. Managers use it to accept expired members within the grace period (see
// "Certificate generation" in ordering-rules.md).
var ErrClock = errors.New("the time is outside the certificate's validity")

// Verify checks that the first certificate of chain belongs to a node, is valid at now,
// and is signed by a root of the bundle. It returns the identity in the certificate. If
// only the validity period is wrong, it returns the identity together with an error that
// wraps ErrClock and names both times.
func (b *Bundle) Verify(chain []*x509.Certificate, now time.Time) (Identity, error) {
	if len(chain) == 0 {
		return Identity{}, errors.New("verify certificate: the peer sent none")
	}
	leaf := chain[0]
	who, err := FromCert(leaf)
	if err != nil {
		return Identity{}, fmt.Errorf("verify: %w", err)
	}
	if err := b.verifyChain(leaf, chain[1:], x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth); err != nil {
		return Identity{}, fmt.Errorf("verify certificate of node %s: %w", who.Node, err)
	}
	return who, CheckValidity(leaf, now)
}

// verifyChain checks that a root of the bundle signed leaf, for each of the usages.
func (b *Bundle) verifyChain(leaf *x509.Certificate, others []*x509.Certificate, usages ...x509.ExtKeyUsage) error {
	if len(others) >= MaxChain {
		return fmt.Errorf("the peer sent %d certificates, at most %d are accepted", len(others)+1, MaxChain)
	}
	opts := x509.VerifyOptions{
		Roots:         b.pool,
		Intermediates: b.intermediates(others),
		// Verify the chain at the leaf's NotBefore; CheckValidity checks the leaf's validity
		// period.
		CurrentTime: leaf.NotBefore,
	}
	opts.KeyUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageAny}
	chains, err := leaf.Verify(opts)
	if err != nil {
		return err
	}
	// VerifyOptions accepts a chain that allows any one of several usages. Calling Verify
	// once per usage would repeat every signature check in each handshake.
	for _, usage := range usages {
		if !slices.ContainsFunc(chains, func(chain []*x509.Certificate) bool { return allows(chain, usage) }) {
			return x509.CertificateInvalidError{Cert: leaf, Reason: x509.IncompatibleUsage}
		}
	}
	return nil
}

// intermediates returns the certificates from shown that lead to a root of the bundle. It
// checks signatures only with keys that a trusted root certified. x509 would also try up
// to a hundred keys chosen by the peer, on curves where each check takes milliseconds.
func (b *Bundle) intermediates(shown []*x509.Certificate) *x509.CertPool {
	out, parents := x509.NewCertPool(), slices.Clone(b.roots)
	left := slices.Clone(shown)
	for i := 0; i < len(parents); i++ { // parents grows in the loop
		left = slices.DeleteFunc(left, func(c *x509.Certificate) bool {
			if !bytes.Equal(c.RawIssuer, parents[i].RawSubject) || c.CheckSignatureFrom(parents[i]) != nil {
				return false
			}
			parents = append(parents, c)
			out.AddCert(c)
			return true
		})
	}
	return out
}

// allows reports whether every certificate of chain allows usage. A certificate without
// usages allows all.
func allows(chain []*x509.Certificate, usage x509.ExtKeyUsage) bool {
	return !slices.ContainsFunc(chain, func(c *x509.Certificate) bool {
		names := len(c.ExtKeyUsage)+len(c.UnknownExtKeyUsage) > 0
		return names && !slices.Contains(c.ExtKeyUsage, usage) && !slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageAny)
	})
}

// CheckValidity returns an error if now is outside cert's validity period. The error wraps
// ErrClock and names both times.
func CheckValidity(cert *x509.Certificate, now time.Time) error {
	const layout = time.RFC3339
	switch {
	case now.Before(cert.NotBefore):
		return fmt.Errorf("certificate of %s is valid from %s but the local clock shows %s: %w",
			cert.Subject.CommonName, cert.NotBefore.UTC().Format(layout), now.UTC().Format(layout), ErrClock)
	case now.After(cert.NotAfter):
		return fmt.Errorf("certificate of %s expired at %s and the local clock shows %s: %w",
			cert.Subject.CommonName, cert.NotAfter.UTC().Format(layout), now.UTC().Format(layout), ErrClock)
	}
	return nil
}
