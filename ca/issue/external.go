package issue

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Names of the signing profiles that an external CA should have, one for each kind of
// leaf. cfssl uses its default profile if it does not have the named one.
const (
	WorkerProfile  = "skep-worker"
	ManagerProfile = "skep-manager"
	UserProfile    = "skep-user"
)

const (
	// externalRounding is the excess lifetime that is accepted, because cfssl counts from
	// the nearest minute.
	externalRounding = time.Minute
	// maxExternalBackdate is the longest time by which an external CA may backdate a leaf:
	// as long as the managers do, plus rounding.
	maxExternalBackdate = time.Hour + externalRounding
	// maxLeaf limits the size of a leaf in bytes.
	maxLeaf = 8 << 10
)

// NewExternal returns the issuer for a root whose key an external CA has. The issuer creates
// the orders for that CA (Order) and checks the signed certificates (Accept). It cannot
// sign.
func NewExternal(certificates [][]byte) (*Issuer, error) {
	bundle, err := ca.ParseBundle(certificates)
	if err != nil {
		return nil, fmt.Errorf("issuer: %w", err)
	}
	root, err := x509.ParseCertificate(certificates[0])
	if err != nil {
		return nil, fmt.Errorf("issuer: root certificate: %w", err)
	}
	return &Issuer{root: root, bundle: bundle, minNotBefore: root.NotBefore}, nil
}

// IsExternal reports whether an external CA has the key.
func (i *Issuer) IsExternal() bool { return i.signer == nil }

// SigningRequest returns the order for the recorded certificate of a node. Each call chooses
// another serial, because some CAs refuse to sign a serial twice.
func (i *Issuer) SigningRequest(cluster, node id.ID, record *modelv1.Certificate, request []byte) (ca.SigningRequest, error) {
	own := ca.NodeName(cluster, node)
	r := ca.SigningRequest{Name: node.String(), Organization: cluster.String(), Hosts: nodeHosts(cluster, node, record), Profile: WorkerProfile}
	if record.GetRole() == modelv1.Role_ROLE_MANAGER {
		r.Profile = ManagerProfile
	}
	return i.signingRequest(r, record, request, own)
}

// UserSigningRequest returns the order for the recorded certificate of a user.
func (i *Issuer) UserSigningRequest(p ca.UserProfile, record *modelv1.Certificate, request []byte) (ca.SigningRequest, error) {
	own := ca.UserName(p.Cluster, p.User)
	return i.signingRequest(ca.SigningRequest{Name: p.Name, Organization: p.Cluster.String(), Hosts: []string{own, ca.GenerationName(record.GetGeneration(), own)}, Profile: UserProfile},
		record, request, own)
}

// nodeHosts returns all DNS names of a node's leaf, with the one that contains its
// generation.
func nodeHosts(cluster, node id.ID, record *modelv1.Certificate) []string {
	p := ca.Profile{Cluster: cluster, Node: node, Role: record.GetRole()}
	return append(p.Names(), ca.GenerationName(record.GetGeneration(), ca.NodeName(cluster, node)))
}

func (i *Issuer) signingRequest(r ca.SigningRequest, record *modelv1.Certificate, request []byte, own string) (ca.SigningRequest, error) {
	csr, key, err := ca.ReadCSR(request) // its signature was verified before the key was recorded
	if err != nil {
		return ca.SigningRequest{}, err
	}
	if err := i.checkRecord(record, key); err != nil {
		return ca.SigningRequest{}, fmt.Errorf("certificate of %s: %w", own, err)
	}
	if err := checkKeyOnly(csr); err != nil {
		return ca.SigningRequest{}, fmt.Errorf("certificate of %s: %w", own, err)
	}
	r.Request, r.Serial = request, new(big.Int).SetBytes(newSerial())
	return r, nil
}

// checkKeyOnly returns an error if csr contains more than its key. An external CA
// might copy the other fields, and its certificate would then be rejected as the CA's
// fault.
func checkKeyOnly(csr *x509.CertificateRequest) error {
	if len(csr.Subject.Names)+len(csr.Extensions) > 0 {
		return fmt.Errorf("the certificate request contains more than a key, which an external CA might copy: %w", errdefs.ErrInvalidArgument)
	}
	return nil
}

// checkRecord returns an error unless record was prepared for this root and the key.
func (i *Issuer) checkRecord(record *modelv1.Certificate, key ca.PublicKey) error {
	issuer := ca.RootDigest(i.root.Raw)
	switch {
	case !bytes.Equal(key.DER, record.GetPublicKey()):
		return errors.New("the key of the certificate request is not the recorded one")
	case !bytes.Equal(issuer[:], record.GetIssuer()):
		return errors.New("the certificate was prepared for another root")
	}
	return nil
}

// newSerial returns a random positive serial of 16 bytes.
func newSerial() []byte {
	serial := make([]byte, serialBytes)
	_, _ = rand.Read(serial) // never fails: the runtime ends the process instead
	serial[0] = serial[0]&0x7f | 0x40
	return serial
}

// Accept checks the leaf that an external CA signed for an order of a node's recorded
// certificate. It returns the chain, as Sign does, and an updated record with the leaf's
// serial and times. now is the leader's clock. An error names the difference from the
// order.
func (i *Issuer) Accept(cluster, node id.ID, record *modelv1.Certificate, der []byte, now time.Time) (chain [][]byte, settled *modelv1.Certificate, err error) {
	l := expectedLeaf{
		organization: cluster.String(), name: node.String(), hosts: nodeHosts(cluster, node, record), minLifetime: ca.MinExpiry,
		usages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	leaf, err := i.checkLeaf(l, record, der, now)
	if err != nil {
		return nil, nil, err
	}
	who, err := i.bundle.Verify([]*x509.Certificate{leaf}, now)
	if err != nil {
		return nil, nil, err
	}
	if who.Cluster != cluster || who.Node != node || who.Role != record.GetRole() || who.Generation != record.GetGeneration() {
		return nil, nil, fmt.Errorf("it certifies %s of cluster %s, generation %d, as %v", who.Node, who.Cluster, who.Generation, who.Role)
	}
	return i.chain(der), updateRecord(record, leaf, now), nil
}

// AcceptUser does what Accept does, for the leaf of a user.
func (i *Issuer) AcceptUser(p ca.UserProfile, record *modelv1.Certificate, der []byte, now time.Time) (chain [][]byte, settled *modelv1.Certificate, err error) {
	own := ca.UserName(p.Cluster, p.User)
	l := expectedLeaf{
		organization: p.Cluster.String(), name: p.Name, hosts: []string{own, ca.GenerationName(record.GetGeneration(), own)}, minLifetime: ca.MinLifetime, userLifetime: true,
		usages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	leaf, err := i.checkLeaf(l, record, der, now)
	if err != nil {
		return nil, nil, err
	}
	who, err := i.bundle.VerifyUser([]*x509.Certificate{leaf}, now)
	if err != nil {
		return nil, nil, err
	}
	if who.Cluster != p.Cluster || who.User != p.User || who.Name != p.Name || who.Generation != record.GetGeneration() {
		return nil, nil, fmt.Errorf("it certifies user %s (%s) of cluster %s, generation %d", who.Name, who.User, who.Cluster, who.Generation)
	}
	return i.chain(der), updateRecord(record, leaf, now), nil
}

// updateRecord returns the record with the serial and times of the signed leaf.
func updateRecord(record *modelv1.Certificate, leaf *x509.Certificate, now time.Time) *modelv1.Certificate {
	out := proto.CloneOf(record)
	out.Serial, out.IssuedAt = leaf.SerialNumber.Bytes(), now.UnixNano()
	out.NotBefore, out.NotAfter = leaf.NotBefore.UnixNano(), leaf.NotAfter.UnixNano()
	return out
}

// expectedLeaf holds the expected fields of a leaf, except its key.
type expectedLeaf struct {
	organization, name string
	hosts              []string
	usages             []x509.ExtKeyUsage
	// minLifetime is the shortest accepted lifetime.
	minLifetime time.Duration
	// userLifetime reports that the requester chose the lifetime. Then a longer lifetime in the
	// certificate is an error of the request (ca.UnsupportedError), not of the CA.
	userLifetime bool
}

// checkLeaf parses a leaf and returns an error if any field differs from the order.
func (i *Issuer) checkLeaf(l expectedLeaf, record *modelv1.Certificate, der []byte, now time.Time) (*x509.Certificate, error) {
	if len(der) > maxLeaf {
		return nil, fmt.Errorf("its certificate has %d bytes, at most %d", len(der), maxLeaf)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("its certificate cannot be read: %w", err)
	}
	switch subject := (pkix.Name{CommonName: l.name, Organization: []string{l.organization}}); {
	case leaf.CheckSignatureFrom(i.root) != nil:
		return nil, fmt.Errorf("its certificate is not signed by the root %s (SHA-256 %x) but issued by %q", i.root.Subject, ca.RootDigest(i.root.Raw), leaf.Issuer)
	case leaf.IsCA:
		return nil, errors.New("its certificate is a CA certificate (CA:TRUE): remove ca_constraint from its profile")
	case !bytes.Equal(leaf.RawSubjectPublicKeyInfo, record.GetPublicKey()):
		return nil, errors.New("its certificate is for another key than the request's")
	case leaf.Subject.String() != subject.String():
		return nil, fmt.Errorf("its certificate has the subject %q, want %q", leaf.Subject, subject)
	case len(leaf.IPAddresses)+len(leaf.EmailAddresses)+len(leaf.URIs) != 0 || !sameNames(leaf.DNSNames, l.hosts):
		return nil, fmt.Errorf("its certificate has the names %q and %d of other kinds, want %q", leaf.DNSNames,
			len(leaf.IPAddresses)+len(leaf.EmailAddresses)+len(leaf.URIs), l.hosts)
	case len(leaf.UnhandledCriticalExtensions) != 0:
		return nil, fmt.Errorf("its certificate has the unknown critical extension %v", leaf.UnhandledCriticalExtensions[0])
	case leaf.SerialNumber.Sign() <= 0:
		return nil, errors.New("its certificate has no serial number")
	}
	if err := l.checkUsages(leaf); err != nil {
		return nil, err
	}
	return leaf, i.checkValidity(leaf, l, lifetimeOf(record), now)
}

func sameNames(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// checkUsages returns an error unless the leaf has exactly the expected key usages.
func (l expectedLeaf) checkUsages(leaf *x509.Certificate) error {
	have := slices.Sorted(slices.Values(leaf.ExtKeyUsage))
	if len(leaf.UnknownExtKeyUsage) > 0 || !slices.Equal(have, slices.Sorted(slices.Values(l.usages))) {
		want := `"server auth" and "client auth"`
		if len(l.usages) == 1 {
			want = `only "client auth"`
		}
		return fmt.Errorf("its certificate has other extended key usages than requested: set %s in its profile", want)
	}
	const may = x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment
	if leaf.KeyUsage&x509.KeyUsageDigitalSignature == 0 || leaf.KeyUsage&^may != 0 {
		return errors.New(`its certificate has other key usages than requested: set "signing" in its profile, and no other except "key encipherment"`)
	}
	return nil
}

// checkValidity returns an error unless the leaf is valid now and its lifetime is between
// l.least and life.
func (i *Issuer) checkValidity(leaf *x509.Certificate, l expectedLeaf, life time.Duration, now time.Time) error {
	text := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
	switch left := leaf.NotAfter.Sub(now); {
	case leaf.NotBefore.Before(i.minNotBefore):
		return fmt.Errorf("its certificate is valid from %s, but the root or a cross certificate only from %s: the root is too new for this CA, try again in some minutes",
			text(leaf.NotBefore), text(i.minNotBefore))
	case leaf.NotBefore.After(now):
		return fmt.Errorf("its certificate is valid from %s, but the local clock shows %s: set the clock, or set backdate in its profile", text(leaf.NotBefore), text(now))
	case now.Sub(leaf.NotBefore) > maxExternalBackdate:
		return fmt.Errorf("its certificate is valid from %s, more than %v ago: reduce backdate in its profile", text(leaf.NotBefore), maxExternalBackdate)
	case leaf.NotAfter.After(i.root.NotAfter):
		return fmt.Errorf("its certificate is valid until %s, but its root until %s", text(leaf.NotAfter), text(i.root.NotAfter))
	case left > life+externalRounding && l.userLifetime:
		return ca.UnsupportedError(fmt.Sprintf("it issues certificates for %v, but %v was requested: request that lifetime, or reduce the expiry of its profile %s",
			left.Round(time.Minute), life.Round(time.Minute), UserProfile))
	case left > life+externalRounding:
		return fmt.Errorf("its certificate lasts %v, but %v was requested: reduce the expiry of its profile", left.Round(time.Minute), life.Round(time.Minute))
	case left < l.minLifetime && left < life-2*externalRounding:
		return fmt.Errorf("its certificate lasts only %v, at least %v is required", left.Round(time.Second), l.minLifetime)
	}
	return nil
}

// CheckExternalRoot makes the checks of CheckRoot for a root whose key an external CA has.
func CheckExternalRoot(der []byte, now time.Time) error {
	i, err := NewExternal([][]byte{der})
	if err != nil {
		return err
	}
	if _, ok := i.root.PublicKey.(*ecdsa.PublicKey); !ok {
		return fmt.Errorf("the key of %s is a %T, want ECDSA", i.root.Subject, i.root.PublicKey)
	}
	return i.checkRoot(now)
}

// CheckCross returns an error unless cross, in DER, is the root next as certified by the
// root from.
func CheckCross(from, next, cross []byte) error {
	var c [3]*x509.Certificate
	for i, der := range [][]byte{from, next, cross} {
		var err error
		if c[i], err = x509.ParseCertificate(der); err != nil {
			return fmt.Errorf("cross certificate: %w", err)
		}
	}
	old, root, x := c[0], c[1], c[2]
	switch {
	case x.CheckSignatureFrom(old) != nil:
		return fmt.Errorf("the cross certificate is not signed by the current root, %s, but issued by %s", old.Subject, x.Issuer)
	case !bytes.Equal(x.RawSubjectPublicKeyInfo, root.RawSubjectPublicKeyInfo) || !bytes.Equal(x.RawSubject, root.RawSubject):
		return fmt.Errorf("the cross certificate for %s has another key or name than the next root, %s", x.Subject, root.Subject)
	case !x.IsCA:
		return errors.New("the cross certificate is not a CA certificate (CA:TRUE)")
	case len(x.SubjectKeyId) > 0 && len(root.SubjectKeyId) > 0 && !bytes.Equal(x.SubjectKeyId, root.SubjectKeyId):
		return errors.New("the cross certificate has another subject key identifier than the next root")
	}
	return nil
}

// A TestCertificate is a test certificate that an external CA signed. Its key is discarded.
type TestCertificate struct {
	leaf []byte
	key  *ecdsa.PrivateKey
}

// CheckTrustPath returns an error unless a peer that trusts only the root from can verify the test
// certificate with via.
func (t TestCertificate) CheckTrustPath(from []byte, via [][]byte, now time.Time) error {
	trust, err := ca.ParseBundle([][]byte{from})
	if err != nil {
		return err
	}
	_, err = ca.NewCredential(append([][]byte{t.leaf}, via...), t.key, trust, now)
	return err
}

// SignTestCertificates requests a test certificate of each kind, for a node and a user that do not exist,
// and checks the results. sign sends the order to the external CA. life returns the
// lifetime of certificates for a role.
func (i *Issuer) SignTestCertificates(cluster id.ID, life func(modelv1.Role) time.Duration, now time.Time, sign func(r ca.SigningRequest, take func(der []byte) error) error) (TestCertificate, error) {
	key, err := ca.NewKey()
	if err != nil {
		return TestCertificate{}, err
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		return TestCertificate{}, err
	}
	public, err := ca.ParseCSR(csr)
	if err != nil {
		return TestCertificate{}, err
	}
	out := TestCertificate{key: key}
	for _, role := range []modelv1.Role{modelv1.Role_ROLE_WORKER, modelv1.Role_ROLE_MANAGER} {
		p := ca.Profile{Cluster: cluster, Node: id.New(), Role: role, Generation: 1, Lifetime: life(role)}
		record, err := i.Prepare(p, public, now)
		if err != nil {
			return TestCertificate{}, err
		}
		r, err := i.SigningRequest(p.Cluster, p.Node, record, csr)
		if err != nil {
			return TestCertificate{}, err
		}
		if err := sign(r, func(der []byte) error {
			out.leaf = der
			_, _, err := i.Accept(p.Cluster, p.Node, record, der, time.Now())
			return err
		}); err != nil {
			return TestCertificate{}, err
		}
	}
	// The external CA sees this name, and its policy may list the names that it signs.
	u := ca.UserProfile{Cluster: cluster, User: id.New(), Name: "trial", Generation: 1, Lifetime: ca.MaxUserLifetime}
	record, err := i.PrepareUser(u, public, now)
	if err != nil {
		return TestCertificate{}, err
	}
	req, err := i.UserSigningRequest(u, record, csr)
	if err != nil {
		return TestCertificate{}, err
	}
	return out, sign(req, func(der []byte) error {
		_, _, err := i.AcceptUser(u, record, der, time.Now())
		return err
	})
}
