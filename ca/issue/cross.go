package issue

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// minRootLifetime is the shortest remaining lifetime of a root that an operator gives.
const minRootLifetime = 30 * 24 * time.Hour

// CheckRoot returns an error if a root that an operator gives cannot be a cluster's root:
// it is not self-signed, its key is no ECDSA key or does not match, it may not sign other
// roots, or it expires soon.
func CheckRoot(der []byte, key sealed.Secret, now time.Time) error {
	i, err := New([][]byte{der}, key)
	if err != nil {
		return err
	}
	return i.checkRoot(now)
}

// checkRoot makes the checks of CheckRoot that do not need the key.
func (i *Issuer) checkRoot(now time.Time) error {
	root := i.root
	switch {
	case root.KeyUsage != 0 && root.KeyUsage&x509.KeyUsageCertSign == 0:
		return fmt.Errorf("%s may not sign certificates", root.Subject)
	case !bytes.Equal(root.RawSubject, root.RawIssuer) || root.CheckSignatureFrom(root) != nil:
		return fmt.Errorf("%s is not self-signed: want a root certificate, not an intermediate", root.Subject)
	case root.MaxPathLen == 0 && root.MaxPathLenZero:
		return fmt.Errorf("%s may not sign CA certificates (its path length is 0), so it could never be rotated", root.Subject)
	case now.Before(root.NotBefore):
		return fmt.Errorf("%s is not valid before %s", root.Subject, root.NotBefore.UTC().Format(time.RFC3339))
	case root.NotAfter.Sub(now) < minRootLifetime:
		return fmt.Errorf("%s expires at %s: want at least %v from now", root.Subject, root.NotAfter.UTC().Format(time.RFC3339), minRootLifetime)
	}
	return nil
}

// Cross returns the root next as certified by the root from, in DER, so that peers that
// trust only from can verify certificates of next. The cross certificate has the subject
// and key of next and expires with the first of the two roots.
func Cross(from []byte, key sealed.Secret, next []byte) ([]byte, error) {
	i, err := New([][]byte{from}, key)
	if err != nil {
		return nil, err
	}
	priv, err := x509.ParsePKCS8PrivateKey(key.Reveal())
	if err != nil {
		return nil, errors.New("the key of the root is not readable")
	}
	to, err := x509.ParseCertificate(next)
	if err != nil {
		return nil, fmt.Errorf("next root: %w", err)
	}
	public, ok := to.PublicKey.(*ecdsa.PublicKey)
	if !ok {
		return nil, fmt.Errorf("next root: its key is a %T, want ECDSA", to.PublicKey)
	}
	template := &x509.Certificate{
		SerialNumber: new(big.Int).SetBytes(newSerial()), RawSubject: to.RawSubject, SubjectKeyId: to.SubjectKeyId,
		NotBefore: to.NotBefore, NotAfter: to.NotAfter, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		// The roots themselves limit the path length.
		BasicConstraintsValid: true, IsCA: true, MaxPathLen: -1,
	}
	if i.root.NotBefore.After(template.NotBefore) {
		template.NotBefore = i.root.NotBefore
	}
	if i.root.NotAfter.Before(template.NotAfter) {
		template.NotAfter = i.root.NotAfter
	}
	der, err := x509.CreateCertificate(rand.Reader, template, i.root, public, priv)
	if err != nil {
		return nil, fmt.Errorf("certify %s by %s: %w", to.Subject, i.root.Subject, err)
	}
	return der, nil
}

// CheckTrustPath returns an error unless a peer that trusts only the root from can verify
// certificates of root with via. It signs and verifies a test certificate.
func CheckTrustPath(from []byte, via [][]byte, root []byte, key sealed.Secret, now time.Time) error {
	i, err := New([][]byte{root}, key)
	if err != nil {
		return err
	}
	if i, err = i.WithCrossChain(via); err != nil {
		return err
	}
	trust, err := ca.ParseBundle([][]byte{from})
	if err != nil {
		return err
	}
	priv, err := ca.NewKey()
	if err != nil {
		return err
	}
	csr, err := ca.NewCSR(priv)
	if err != nil {
		return err
	}
	public, err := ca.ParseCSR(csr)
	if err != nil {
		return err
	}
	p := ca.Profile{Cluster: id.New(), Node: id.New(), Role: modelv1.Role_ROLE_MANAGER, Generation: 1, Lifetime: ca.ManagerLifetime}
	record, err := i.Prepare(p, public, now)
	if err != nil {
		return err
	}
	chain, err := i.Sign(p.Cluster, p.Node, record, csr)
	if err != nil {
		return err
	}
	_, err = ca.NewCredential(chain, priv, trust, now)
	return err
}
