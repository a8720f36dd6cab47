package serviceca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	mathrand "math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	vault "github.com/hashicorp/cap/jwt"
	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/testenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var (
	start   = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	cluster = &modelv1.Cluster{Spec: &modelv1.ClusterSpec{ServiceCerts: &modelv1.ServiceCertSettings{TrustDomain: "example.test"}}}
	web     = Subject{Names: NamesOf(cluster, "web", nil, nil), Task: id.New()}
)

// must panics with the error of a step that prepares a test.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func rotated(old *modelv1.ServiceCA, at time.Time, immediate bool) *modelv1.ServiceCA {
	return must(Rotate(old, must(NewKeys(at)), Rotation{At: at, Immediate: immediate, Expiry: time.Hour, Longest: 24 * time.Hour}))
}

func leafOf(record *modelv1.ServiceCA, at time.Time, life time.Duration) Leaf {
	return must(must(NewSigner(record)).Certificate(web, &must(ca.NewKey()).PublicKey, at, life))
}

// verify asks go-spiffe.
func verify(leaf Leaf, roots []*modelv1.ServiceKey, at time.Time) error {
	bundle := must(x509bundle.ParseRaw(spiffeid.RequireTrustDomainFromString("example.test"), slices.Concat(Distinct(roots, at)...)))
	_, _, err := x509svid.ParseAndVerify(leaf.Chain, bundle, x509svid.WithTime(at))
	return err
}

// verifyFromTheEnd also demands what GnuTLS and Java's SunX509 do: a root has signed the last certificate that is sent.
func verifyFromTheEnd(leaf Leaf, roots []*modelv1.ServiceKey, at time.Time) error {
	last := must(x509.ParseCertificate(leaf.Chain[len(leaf.Chain)-1]))
	if !slices.ContainsFunc(Distinct(roots, at), func(root []byte) bool { return last.CheckSignatureFrom(must(x509.ParseCertificate(root))) == nil }) {
		return errors.New("no root has signed the last certificate")
	}
	return verify(leaf, roots, at)
}

// verifyOutside is verify for a program with the root of a company.
func verifyOutside(leaf Leaf, root *x509.Certificate, at time.Time) error {
	return verify(Leaf{Chain: slices.Concat(leaf.Chain, leaf.OutsideChain)}, []*modelv1.ServiceKey{{Public: root.Raw}}, at)
}

// verifyToken asks the library with which Vault's method "jwt" checks tokens.
func verifyToken(t *testing.T, token string, keys []*modelv1.ServiceKey, audience string, at time.Time) (map[string]any, error) {
	t.Helper()
	var public []crypto.PublicKey
	for _, der := range Distinct(keys, at) {
		public = append(public, must(vault.ParsePublicKeyPEM(PEM("PUBLIC KEY", der))))
	}
	return must(vault.NewValidator(must(vault.NewStaticKeySet(public)))).Validate(t.Context(), token, vault.Expected{
		Issuer: "https://example.test", Subject: "spiffe://example.test/service/web", Audiences: []string{audience}, Now: func() time.Time { return at },
	})
}

func tokenOf(record *modelv1.ServiceCA, at time.Time) string {
	return must(must(NewSigner(record)).Token(web, "https://example.test", []string{"vault"}, at, time.Hour)).Text
}

func TestVaultAcceptsATokenOnlyForItsAudienceItsTimeAndItsKey(t *testing.T) {
	t.Parallel()
	record := rotated(nil, start, false)
	token, keys := tokenOf(record, start), record.GetTokenKeys()
	if claims, err := verifyToken(t, token, keys, "vault", start.Add(59*time.Minute)); err != nil || claims["service"] != "web" || claims["task"] != web.Task.String() {
		t.Errorf("claims %v, error %v", claims, err)
	}
	_, other := verifyToken(t, token, keys, "other", start)
	_, late := verifyToken(t, token, keys, "vault", start.Add(70*time.Minute))
	_, distrusted := verifyToken(t, token, rotated(record, start, true).GetTokenKeys(), "vault", start)
	if other == nil || late == nil || distrusted == nil {
		t.Errorf("another audience: %v; too late: %v; after an immediate rotation: %v", other, late, distrusted)
	}
}

// TestWhatWasSignedStaysValidThroughRotations takes random steps. The leader deletes keys only now and then.
func TestWhatWasSignedStaysValidThroughRotations(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	type signed struct {
		leaf  Leaf
		token string
		at    time.Time
	}
	rng, now, record := mathrand.New(mathrand.NewPCG(1, 2)), start, rotated(nil, start, false)
	var all []signed
	rotations := 0
	for step := range 100 {
		now = now.Add([]time.Duration{time.Minute, 9 * time.Minute, 50 * time.Minute, 7 * time.Hour}[rng.IntN(4)])
		switch rng.IntN(12) {
		case 0:
			record, rotations = rotated(record, now, false), rotations+1
		case 1, 2, 3:
			record = Prune(record, now)
		}
		all = append(slices.DeleteFunc(all, func(s signed) bool { return !s.leaf.NotAfter.After(now) }), signed{leafOf(record, now, 24*time.Hour), tokenOf(record, now), now})
		for _, s := range all {
			err := verifyFromTheEnd(s.leaf, record.GetRoots(), now)
			if now.Sub(s.at) < time.Hour {
				_, tokenErr := verifyToken(t, s.token, record.GetTokenKeys(), "vault", now)
				err = errors.Join(err, tokenErr)
			}
			if err != nil || s.leaf.NotAfter.Sub(s.at) != 24*time.Hour {
				t.Fatalf("step %d: what was signed %v ago until %v: %v", step, now.Sub(s.at), s.leaf.NotAfter, err)
			}
		}
	}
	if record = Prune(record, now.Add(50*time.Hour)); len(record.GetRoots()) != 1 || len(record.GetTokenKeys()) != 1 || rotations < 5 {
		t.Errorf("%d roots and %d keys are left after %d rotations", len(record.GetRoots()), len(record.GetTokenKeys()), rotations)
	}
}

// TestTasksThatKeepTheirFirstFilesAcceptEachOther stands for programs that read their files once, and for nodes without a manager.
func TestTasksThatKeepTheirFirstFilesAcceptEachOther(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	type task struct {
		leaf  Leaf
		roots []*modelv1.ServiceKey
		step  int
	}
	for _, longest := range []time.Duration{24 * time.Hour, 720 * time.Hour} {
		rng, now, record := mathrand.New(mathrand.NewPCG(3, uint64(longest))), start, rotated(nil, start, false)
		var running []task
		longestChain := 0
		for step := range 60 {
			now = now.Add([]time.Duration{time.Minute, 11 * time.Minute, longest / 12, longest / 3}[rng.IntN(4)])
			if record = Prune(record, now); rng.IntN(6) == 0 && len(record.GetRoots()) < maxKeys {
				record = must(Rotate(record, must(NewKeys(now)), Rotation{At: now, Expiry: time.Hour, Longest: longest}))
			}
			next := task{leafOf(record, now, []time.Duration{time.Hour, longest}[rng.IntN(2)]), record.GetRoots(), step}
			running = append(slices.DeleteFunc(running, func(o task) bool { return !o.leaf.NotAfter.After(now) }), next)
			longestChain = max(longestChain, len(next.leaf.Chain))
			for _, peer := range running {
				if err := errors.Join(verifyFromTheEnd(next.leaf, peer.roots, now), verifyFromTheEnd(peer.leaf, next.roots, now)); err != nil {
					t.Fatalf("lifetime %v, the tasks of the steps %d and %d: %v", longest, peer.step, step, err)
				}
			}
		}
		if longestChain < 3 {
			t.Errorf("lifetime %v: no rotations have overlapped", longest)
		}
	}
}

func TestTheNextKeysSignOnlyWhenVerifiersHaveThem(t *testing.T) {
	t.Parallel()
	first := rotated(nil, start, false)
	next := rotated(first, start, false)
	for after, want := range map[time.Duration]int{9 * time.Minute: 0, 11 * time.Minute: 1} {
		at := start.Add(after)
		leaf := leafOf(Prune(next, at), at, time.Hour)
		if err := verify(leaf, first.GetRoots(), at); err != nil || !slices.Equal(leaf.Root, next.GetRoots()[want].GetPublic()) {
			t.Errorf("after %v, root %d does not sign, or a program with only the former root refuses: %v", after, want, err)
		}
	}
	for after, want := range map[time.Duration]bool{23 * time.Hour: true, 25 * time.Hour: false} {
		if _, err := verifyToken(t, tokenOf(next, start.Add(after)), first.GetTokenKeys(), "vault", start.Add(after)); (err == nil) != want {
			t.Errorf("after %v, a verifier with only the former key says %v", after, err)
		}
	}
	if long := leafOf(next, start, 720*time.Hour); verify(long, next.GetRoots(), start.Add(719*time.Hour)) != nil {
		t.Errorf("a long certificate from just after the rotation, until %v, is not valid to its end", long.NotAfter)
	}
	pruned := Prune(next, start.Add(11*time.Minute))
	if len(pruned.GetRoots()[0].GetPrivateKey()) > 0 || verify(leafOf(pruned, start, time.Hour), pruned.GetRoots(), start) != nil {
		t.Error("the former key stays, or a manager whose clock is behind cannot sign without it")
	}
}

func TestAnImmediateRotationEndsTheTrustAlsoOnNodes(t *testing.T) {
	t.Parallel()
	bundle := func(record *modelv1.ServiceCA) *modelv1.TrustBundle {
		return Bundle(&modelv1.Cluster{ServiceCa: record, Spec: cluster.GetSpec()})
	}
	first := rotated(nil, start, false)
	second, at := rotated(first, start, false), start.Add(time.Hour)
	leaf := leafOf(second, at, 90*time.Hour)
	if verify(leaf, Follow(bundle(second), bundle(rotated(second, at, true)), at).GetRoots(), at) == nil {
		t.Error("a former certificate is valid after an immediate rotation")
	}
	if rotated(first, at, true).GetNumber() == second.GetNumber() {
		t.Error("after a restore, a rotation has the number of the lost one")
	}
	restored := Follow(bundle(second), bundle(first), at)
	if !Contains(Trusted(restored.GetRoots(), at.Add(24*time.Hour)), leaf.Root) || Contains(Follow(restored, bundle(first), at.Add(26*time.Hour)).GetRoots(), leaf.Root) {
		t.Error("after the restore of an older backup, the newer root is not trusted for just 25 hours")
	}
}

func TestTooManyRotationsAreRefusedAndNoPrivateKeyIsPublic(t *testing.T) {
	t.Parallel()
	record, keys := rotated(nil, start, false), must(NewKeys(start))
	for _, longest := range [maxKeys - 1]time.Duration{720 * time.Hour} {
		record = must(Rotate(record, keys, Rotation{At: start, Expiry: time.Hour, Longest: longest}))
	}
	if _, err := Rotate(record, keys, Rotation{At: start}); err == nil || !strings.Contains(err.Error(), "wait until 2030-01-02T02:00:00Z") {
		t.Errorf("the rotation after %d roots: %v", maxKeys, err)
	}
	shown := string(must(proto.Marshal(Public(record)))) + string(must(proto.Marshal(Bundle(&modelv1.Cluster{ServiceCa: record}))))
	if strings.Contains(shown, string(keys.root.GetPrivateKey())) || strings.Contains(shown, string(keys.token.GetPrivateKey())) {
		t.Error("a private key is shown")
	}
}

// A companyCA is a certificate with its key.
type companyCA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// issue returns a CA below c, or a root if c is zero.
func (c companyCA) issue(name string, change func(*x509.Certificate)) companyCA {
	template, key := rootTemplate(pkix.Name{CommonName: name}, start.Add(-time.Hour), start.AddDate(1, 0, 0)), must(ca.NewKey())
	if change(template); c.cert == nil {
		c = companyCA{template, key}
	}
	return companyCA{must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, template, c.cert, key.Public(), c.key)))), key}
}

func (c companyCA) given(rest ...companyCA) (Keys, error) {
	chain := [][]byte{c.cert.Raw}
	for _, other := range rest {
		chain = append(chain, other.cert.Raw)
	}
	return GivenKeys(chain, sealed.NewSecret(must(x509.MarshalPKCS8PrivateKey(c.key))), web.Names, start)
}

func TestAnIntermediateOfACompanySignsUntilItsEnd(t *testing.T) {
	t.Parallel()
	same := func(*x509.Certificate) {}
	root := companyCA{}.issue("root", same)
	team := root.issue("team", same)
	record := must(Rotate(rotated(nil, start, false), must(team.given(root)), Rotation{At: start, Expiry: time.Hour}))
	at := team.cert.NotAfter.Add(-time.Minute)
	if leaf := leafOf(record, at, time.Hour); verifyOutside(leaf, root.cert, at) != nil || !leaf.NotAfter.Equal(team.cert.NotAfter) {
		t.Errorf("a certificate until %v does not lead to the root of the company, or outlasts its CA", leaf.NotAfter)
	}
	if _, err := must(NewSigner(record)).Certificate(web, &team.key.PublicKey, at.Add(time.Hour), time.Hour); err == nil || !strings.Contains(err.Error(), "has expired") {
		t.Errorf("an expired CA: %v", err)
	}
	if leaf := leafOf(rotated(record, at, false), at, time.Hour); !leaf.NotAfter.Equal(at.Add(time.Hour)) {
		t.Errorf("after a rotation, a certificate ends with the former CA at %v", leaf.NotAfter)
	}
	for want, chain := range map[string][]companyCA{
		"is no root":             {team},
		"want the ECDSA key":     {{team.cert, root.key}, root},
		"unknown authority":      {team, companyCA{}.issue("other", same)},
		"it expires at":          {root.issue("short", func(c *x509.Certificate) { c.NotAfter = start.Add(time.Hour) }), root},
		"is not permitted":       {root.issue("limited", func(c *x509.Certificate) { c.PermittedDNSDomains = []string{"example.com"} }), root},
		"incompatible key usage": {root.issue("servers", func(c *x509.Certificate) { c.ExtKeyUsage = leafUsages[:1] }), root},
		"want 1 to 5":            {team, root, root, root, root, root},
	} {
		if _, err := chain[0].given(chain[1:]...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestTheServicesTrustOnlyTheKeyOfASuppliedCA(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	same := func(*x509.Certificate) {}
	root := companyCA{}.issue("root", same)
	stolen, next := root.issue("swarm", same), root.issue("swarm", same)
	before := must(Rotate(nil, must(stolen.given(root)), Rotation{At: start}))
	after := must(Rotate(before, must(next.given(root)), Rotation{At: start, Immediate: true}))
	for name, tt := range map[string]struct {
		signer *modelv1.ServiceCA
		valid  bool
	}{
		"the next CA":               {after, true},
		"the stolen CA":             {before, false},
		"another CA of the company": {must(Rotate(nil, must(root.issue("other", same).given(root)), Rotation{At: start})), false},
		"the root of the company":   {must(Rotate(nil, must(root.given()), Rotation{At: start})), false},
	} {
		leaf := leafOf(tt.signer, start, time.Hour)
		if err := verifyFromTheEnd(leaf, after.GetRoots(), start); (err == nil) != tt.valid {
			t.Errorf("a certificate of %s: error %v, want valid: %v", name, err, tt.valid)
		}
		if err := verifyOutside(leaf, root.cert, start); err != nil {
			t.Errorf("a certificate of %s does not lead to the company's root: %v", name, err)
		}
	}
	below := leafOf(must(Rotate(nil, must(next.issue("below", same).given(next, root)), Rotation{At: start})), start, time.Hour)
	if below.Chain = append(below.Chain, below.OutsideChain[0]); verify(below, after.GetRoots(), start) == nil {
		t.Error("a CA below the supplied one signs for the services")
	}
}

func TestAKeyCanBeSuppliedOnlyOnce(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	same := func(*x509.Certificate) {}
	root, other := companyCA{}.issue("root", same), companyCA{}.issue("other", same)
	team := root.issue("team", same)
	again := companyCA{must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, team.cert, other.cert, team.key.Public(), other.key)))), team.key}
	record, keys := must(Rotate(nil, must(team.given(root)), Rotation{At: start})), must(again.given(other))
	at := start.Add(48 * time.Hour)
	for name, later := range map[string]*modelv1.ServiceCA{"at once": record, "after --now": rotated(record, start, true), "after its trust": Prune(rotated(record, start, false), at)} {
		for _, immediate := range []bool{false, true} {
			if _, err := Rotate(later, keys, Rotation{At: at, Immediate: immediate}); err == nil || !strings.Contains(err.Error(), "was supplied before") {
				t.Errorf("%s, immediate %v: %v", name, immediate, err)
			}
		}
	}
}

func TestTheNamesOfATeamAreOnlyInItsOwnCertificates(t *testing.T) {
	t.Parallel()
	teams := map[string]*modelv1.Team{"shop": {}, "bank": {}}
	teamOf := func(name string) *modelv1.Team { return teams[strings.Split(name, "_")[0]] }
	aliases := []string{"DB", "shop_cache", "bank_db", "tasks.bank_db", "shop_x.example.com", "api.example.com", "*.example.com", "db"}
	for service, want := range map[string]string{
		"web":     "web tasks.web db tasks.db api.example.com tasks.api.example.com",
		"shop_db": "shop_db tasks.shop_db shop_cache tasks.shop_cache",
	} {
		names := NamesOf(cluster, service, &modelv1.TaskTemplate{Networks: []*modelv1.NetworkMembership{{Aliases: aliases}}}, teamOf)
		if got := strings.Join(names.GetDnsNames(), " "); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func FuzzParsePublicKey(f *testing.F) {
	signer := must(NewSigner(rotated(nil, start, false)))
	f.Add(must(x509.MarshalPKIXPublicKey(must(ca.NewKey()).Public())))
	f.Fuzz(func(t *testing.T, der []byte) {
		if key, err := ParsePublicKey(der); err == nil {
			if _, err := signer.Certificate(web, key, start, time.Hour); err != nil {
				t.Errorf("an accepted key cannot be signed: %v", err)
			}
		}
	})
}
