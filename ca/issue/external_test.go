package issue_test

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"math/big"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/ca/issue/cfssltest"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// externalFixture holds the records and requests of certificates that an external CA should sign.
type externalFixture struct {
	root       cfssltest.Root
	is         *issue.Issuer
	key        *ecdsa.PrivateKey
	csr        []byte
	now        time.Time
	profile    ca.Profile
	user       ca.UserProfile
	record     *modelv1.Certificate // of the node
	userRecord *modelv1.Certificate // of the user
}

func newExternalFixture(t *testing.T, role modelv1.Role) *externalFixture {
	t.Helper()
	f := &externalFixture{root: cfssltest.NewRoot(t, "outside"), now: time.Now()}
	var err error
	must := func(e error) {
		t.Helper()
		if e != nil {
			t.Fatal(e)
		}
	}
	f.is, err = issue.NewExternal([][]byte{f.root.DER})
	must(err)
	f.key, err = ca.NewKey()
	must(err)
	f.csr, err = ca.NewCSR(f.key)
	must(err)
	public, err := ca.ParseCSR(f.csr)
	must(err)
	f.profile = ca.Profile{Cluster: id.New(), Node: id.New(), Role: role, Generation: 7, Lifetime: 24 * time.Hour}
	f.user = ca.UserProfile{Cluster: f.profile.Cluster, User: id.New(), Name: "alice", Generation: 3, Lifetime: 8 * time.Hour}
	f.record, err = f.is.Prepare(f.profile, public, f.now)
	must(err)
	f.userRecord, err = f.is.PrepareUser(f.user, public, f.now)
	must(err)
	return f
}

// template returns the certificate that a correct CA signs for an order.
func (f *externalFixture) template(r ca.SigningRequest, usages ...x509.ExtKeyUsage) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber: r.Serial, Subject: pkix.Name{CommonName: r.Name, Organization: []string{r.Organization}}, DNSNames: r.Hosts,
		NotBefore: f.now.Add(-5 * time.Minute), NotAfter: f.now.Add(23 * time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: usages, BasicConstraintsValid: true,
	}
}

func (f *externalFixture) sign(t *testing.T, c *x509.Certificate, by cfssltest.Root, key *ecdsa.PrivateKey) []byte {
	t.Helper()
	root, err := x509.ParseCertificate(by.DER)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, c, root, &key.PublicKey, by.Key)
	if err != nil {
		t.Fatal(err)
	}
	return der
}

// TestAcceptRefusesOtherLeaf checks that a leaf that differs from the order is
// refused, and that the error names the difference.
func TestAcceptRefusesOtherLeaf(t *testing.T) {
	t.Parallel()
	f := newExternalFixture(t, modelv1.Role_ROLE_WORKER)
	other, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	r, err := f.is.SigningRequest(f.profile.Cluster, f.profile.Node, f.record, f.csr)
	if err != nil || r.Profile != issue.WorkerProfile {
		t.Fatalf("profile %s, %v", r.Profile, err)
	}
	both := []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	accept := func(der []byte) (*modelv1.Certificate, error) {
		_, settled, err := f.is.Accept(f.profile.Cluster, f.profile.Node, f.record, der, f.now)
		return settled, err
	}
	settled, err := accept(f.sign(t, f.template(r, both...), f.root, f.key))
	if err != nil {
		t.Fatalf("correct certificate: %v", err)
	}
	if got := time.Unix(0, settled.GetNotAfter()); got.Unix() != f.now.Add(23*time.Hour).Unix() || new(big.Int).SetBytes(settled.GetSerial()).Cmp(r.Serial) != 0 ||
		settled.GetGeneration() != 7 || time.Unix(0, settled.GetIssuedAt()).Unix() != f.now.Unix() {
		t.Errorf("recorded as %v", settled)
	}
	constraint, err := asn1.Marshal("surprise")
	if err != nil {
		t.Fatal(err)
	}
	young := cfssltest.NewRoot(t, "outside")
	for name, tt := range map[string]struct {
		lie  func(*x509.Certificate)
		by   cfssltest.Root
		key  *ecdsa.PrivateKey
		says string
	}{
		"another root of that name": {by: young, says: "is not signed by the root CN=outside"},
		"another key":               {key: other, says: "for another key"},
		"another node":              {lie: func(c *x509.Certificate) { c.Subject.CommonName = id.New().String() }, says: "has the subject"},
		"another cluster":           {lie: func(c *x509.Certificate) { c.Subject.Organization = []string{id.New().String()} }, says: "has the subject"},
		"an organizational unit":    {lie: func(c *x509.Certificate) { c.Subject.OrganizationalUnit = []string{"ops"} }, says: "has the subject"},
		"a CA certificate":          {lie: func(c *x509.Certificate) { c.IsCA = true }, says: "CA:TRUE"},
		"a manager's name": {lie: func(c *x509.Certificate) {
			c.DNSNames = append([]string{ca.ManagerName(f.profile.Cluster)}, c.DNSNames...)
		}, says: "has the names"},
		"no generation":              {lie: func(c *x509.Certificate) { c.DNSNames = c.DNSNames[:1] }, says: "has the names"},
		"an address":                 {lie: func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.IPv4(10, 0, 0, 1)} }, says: "1 of other kinds"},
		"client authentication only": {lie: func(c *x509.Certificate) { c.ExtKeyUsage = both[1:] }, says: `"server auth" and "client auth"`},
		"code signing in addition":   {lie: func(c *x509.Certificate) { c.ExtKeyUsage = append(both, x509.ExtKeyUsageCodeSigning) }, says: "has other extended key usages"},
		"an unknown usage":           {lie: func(c *x509.Certificate) { c.UnknownExtKeyUsage = []asn1.ObjectIdentifier{{1, 2, 3}} }, says: "has other extended key usages"},
		"for any use":                {lie: func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageAny} }, says: "has other extended key usages"},
		"key may sign certificates":  {lie: func(c *x509.Certificate) { c.KeyUsage |= x509.KeyUsageCertSign }, says: "has other key usages than requested"},
		"too long":                   {lie: func(c *x509.Certificate) { c.NotAfter = f.now.Add(25 * time.Hour) }, says: "but 24h0m0s was requested"},
		"longer than the root":       {lie: func(c *x509.Certificate) { c.NotAfter = f.now.Add(11 * 365 * 24 * time.Hour) }, says: "its root until"},
		"too short":                  {lie: func(c *x509.Certificate) { c.NotAfter = f.now.Add(9 * time.Minute) }, says: "at least 10m0s is required"},
		"expired":                    {lie: func(c *x509.Certificate) { c.NotAfter = f.now.Add(-time.Minute) }, says: "at least 10m0s is required"},
		"not yet valid":              {lie: func(c *x509.Certificate) { c.NotBefore = f.now.Add(time.Minute) }, says: "the local clock shows"},
		"backdated too far":          {lie: func(c *x509.Certificate) { c.NotBefore = f.now.Add(-2 * time.Hour) }, says: "reduce backdate"},
		"starts before its root":     {lie: func(c *x509.Certificate) { c.NotBefore = f.now.Add(-25 * time.Hour) }, says: "the root or a cross certificate"},
		"unknown critical extension": {lie: func(c *x509.Certificate) {
			c.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{1, 2, 3, 4}, Critical: true, Value: constraint}}
		}, says: "unknown critical extension"},
		"oversized": {lie: func(c *x509.Certificate) {
			c.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{1, 2, 3, 4}, Value: make([]byte, 9<<10)}}
		}, says: "at most 8192"},
	} {
		c, by, key := f.template(r, both...), f.root, f.key
		if tt.lie != nil {
			tt.lie(c)
		}
		if tt.by.DER != nil {
			by = tt.by
		}
		if tt.key != nil {
			key = tt.key
		}
		if _, err := accept(f.sign(t, c, by, key)); err == nil || !strings.Contains(err.Error(), tt.says) {
			t.Errorf("%s: %v, want %q", name, err, tt.says)
		}
	}
	if _, err := accept([]byte("x")); err == nil {
		t.Error("arbitrary data was accepted as a certificate")
	}
}

func TestAcceptUserRefusesServerUsage(t *testing.T) {
	t.Parallel()
	f := newExternalFixture(t, modelv1.Role_ROLE_MANAGER)
	r, err := f.is.UserSigningRequest(f.user, f.userRecord, f.csr)
	if err != nil || r.Profile != issue.UserProfile {
		t.Fatalf("profile %s, %v", r.Profile, err)
	}
	accept := func(c *x509.Certificate) ([][]byte, error) {
		chain, _, err := f.is.AcceptUser(f.user, f.userRecord, f.sign(t, c, f.root, f.key), f.now)
		return chain, err
	}
	good := f.template(r, x509.ExtKeyUsageClientAuth)
	good.NotAfter = f.now.Add(7 * time.Hour)
	chain, err := accept(good)
	if err != nil {
		t.Fatal(err)
	}
	cred, err := ca.NewUserCredential(chain, f.key, f.is.Roots())
	if err != nil || cred.Identity.Generation != 3 || cred.Identity.User != f.user.User {
		t.Errorf("credential is for %+v, error %v", cred, err)
	}
	server := *good
	server.ExtKeyUsage = append(server.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	if _, err := accept(&server); err == nil || !strings.Contains(err.Error(), `only "client auth"`) {
		t.Errorf("with server authentication: %v", err)
	}
	long := *good
	long.NotAfter = f.now.Add(9 * time.Hour)
	var unfit ca.UnsupportedError
	if _, err := accept(&long); !errors.As(err, &unfit) {
		t.Errorf("longer than requested: got %v, want an UnsupportedError", err)
	}
}

// TestExternalRequestContainsOnlyKey checks that a request with extra fields does not
// reach an external CA. The CA might copy them and would appear to be at fault.
func TestExternalRequestContainsOnlyKey(t *testing.T) {
	t.Parallel()
	f := newExternalFixture(t, modelv1.Role_ROLE_WORKER)
	for name, c := range map[string]*x509.CertificateRequest{
		"a subject": {Subject: pkix.Name{OrganizationalUnit: []string{"ops"}}},
		"a name":    {DNSNames: []string{"manager"}},
	} {
		csr, err := x509.CreateCertificateRequest(rand.Reader, c, f.key)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.is.SigningRequest(f.profile.Cluster, f.profile.Node, f.record, csr); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := f.is.Sign(f.profile.Cluster, f.profile.Node, f.record, f.csr); err == nil || !strings.Contains(err.Error(), "this manager cannot sign") {
		t.Errorf("signed without a key: %v", err)
	}
}

func TestCheckCross(t *testing.T) {
	t.Parallel()
	from, next, other := cfssltest.NewRoot(t, "from"), cfssltest.NewRoot(t, "next"), cfssltest.NewRoot(t, "other")
	if err := issue.CheckCross(from.DER, next.DER, from.Cross(t, next.DER)); err != nil {
		t.Error(err)
	}
	for name, cross := range map[string][]byte{"for another root": from.Cross(t, other.DER), "signed by another root": other.Cross(t, next.DER), "the root itself": next.DER, "nothing": []byte("x")} {
		if issue.CheckCross(from.DER, next.DER, cross) == nil {
			t.Errorf("cross certificate %s was accepted", name)
		}
	}
}
