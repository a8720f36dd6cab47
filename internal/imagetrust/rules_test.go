package imagetrust

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/imagetrust/imagetrusttest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var someDigest = "sha256:" + strings.Repeat("a", 64)

func named(t testing.TB, text string) reference.Named {
	t.Helper()
	image, err := reference.ParseNormalizedNamed(text)
	if err != nil {
		t.Fatal(err)
	}
	return image
}

// rule returns a rule whose signers are keys of package imagetrusttest.
func rule(t testing.TB, pattern string, keys ...string) *modelv1.ImageRule {
	t.Helper()
	r := &modelv1.ImageRule{Pattern: pattern}
	for _, name := range keys {
		key, err := DecodeKey(imagetrusttest.Key(t, name))
		if err != nil {
			t.Fatal(err)
		}
		r.Signers = append(r.Signers, &modelv1.ImageSigner{Name: name, PublicKey: key})
	}
	return r
}

func trustOf(t testing.TB, rules ...*modelv1.ImageRule) (trust *modelv1.ImageTrust) {
	t.Helper()
	for _, r := range rules {
		var err error
		if trust, err = Add(trust, r); err != nil {
			t.Fatal(err)
		}
	}
	return trust
}

func TestPatternsGetCompleteNames(t *testing.T) {
	for text, want := range map[string]string{
		"*": "*", "nginx": "docker.io/library/nginx", "docker.io/*": "docker.io/*", "shop/*": "docker.io/shop/*", "example.com:5000/*": "example.com:5000/*",
		"nginx:1@" + someDigest: "docker.io/library/nginx@" + someDigest,
		"":                      "", "nginx:1": "", "example.com/shop*": "", "*/web": "", "example.com/*/web": "", "Shop": "", "nginx@sha256:aa": "", "example.com/web:1/*": "",
	} {
		if got, err := ParsePattern(text); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestOnlyTheMostSpecificRuleApplies(t *testing.T) {
	trust := trustOf(t, rule(t, "example.com/shop/web@"+someDigest), rule(t, "example.com/shop/web"), rule(t, "example.com/shop/*"), rule(t, "example.com/*"))
	for image, want := range map[string]string{
		"example.com/shop/web:1@" + someDigest: "example.com/shop/web@" + someDigest,
		"example.com/shop/web:1":               "example.com/shop/web",
		"example.com/shop/web/api":             "example.com/shop/*",
		"example.com/shop/web2@" + someDigest:  "example.com/shop/*",
		"example.com/shopping/web":             "example.com/*",
		"example.com.example.org/shop/web":     "",
		"example.com:5000/shop/web":            "",
	} {
		if got := RuleOf(trust, named(t, image)).GetPattern(); got != want {
			t.Errorf("%s: rule %q, want %q", image, got, want)
		}
	}
}

func TestNoRemovalEndsACheckUnnoticed(t *testing.T) {
	trust, _ := Enforce(trustOf(t, rule(t, "web", "p256"), rule(t, "web", "rsa", "p256")), true)
	if got := SignerNames(trust.GetRules()[0]); !slices.Equal(got, []string{"p256", "rsa"}) {
		t.Errorf("signers %q, want each key once", got)
	}
	for want, removed := range map[string]*modelv1.ImageRule{
		"it would trust unsigned images": rule(t, "web", "p256", "rsa"), "it is the last one": rule(t, "web"),
		`signer "p384": not found`: rule(t, "web", "p384"), "api: not found": rule(t, "api"),
	} {
		if _, err := Remove(trust, removed); err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, ErrNoRule) != strings.HasSuffix(want, "not found") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if _, err := Enforce(nil, true); err == nil {
		t.Error("no rules can be enforced")
	}
}

func TestKeysWithTheSameFileNameGetDifferentNames(t *testing.T) {
	second := rule(t, "web", "rsa")
	second.Signers[0].Name = "p256"
	if got := SignerNames(trustOf(t, rule(t, "web", "p256"), second).GetRules()[0]); len(got) != 2 || got[0] == got[1] {
		t.Errorf("signers %q, want two names", got)
	}
}

func TestTheNumberOfRulesIsLimited(t *testing.T) {
	var rules []*modelv1.ImageRule
	for i := range maxRules {
		rules = append(rules, rule(t, fmt.Sprint("app", i)))
	}
	if _, err := Add(trustOf(t, rules...), rule(t, "web")); err == nil || !strings.Contains(err.Error(), "at most 200 rules") {
		t.Errorf("got %v, want the limit", err)
	}
}

func TestAVerdictFollowsThePresentRules(t *testing.T) {
	image, old := named(t, "web:1@"+someDigest), rule(t, "web", "p256")
	proofs := []*modelv1.ImageProof{{Image: Pinned(image), SignedBy: [][]byte{keyID(old.GetSigners()[0].GetPublicKey())}}}
	for name, tt := range map[string]struct {
		rule   *modelv1.ImageRule
		image  reference.Named
		proofs []*modelv1.ImageProof
		want   Fault
	}{
		"signed":                 {old, image, proofs, Trusted},
		"its key was removed":    {rule(t, "web", "rsa"), image, proofs, NoSignature},
		"a loaded image":         {rule(t, "web"), image, nil, NoProof},
		"a rule for its digest":  {rule(t, "web@"+someDigest), image, nil, Trusted},
		"a tag":                  {old, named(t, "web:1"), proofs, NoDigest},
		"in another repository":  {rule(t, "*", "p256"), named(t, "api@"+someDigest), proofs, NoProof},
		"the rule of its digest": {rule(t, "web@"+someDigest), named(t, "api@"+someDigest), nil, NoRule},
	} {
		if got := Judge(trustOf(t, tt.rule), tt.image, tt.proofs); got.Fault != tt.want {
			t.Errorf("%s: got %+v, want fault %d", name, got, tt.want)
		}
	}
}

func TestTheErrorAboutAKeyDoesNotQuoteIt(t *testing.T) {
	private := strings.ReplaceAll(string(imagetrusttest.Key(t, "p256")), "PUBLIC", "PRIVATE")
	if _, err := DecodeKey([]byte(private)); err == nil || strings.Contains(err.Error(), strings.Split(private, "\n")[1][:20]) {
		t.Errorf("got %v, want a refusal without the key", err)
	}
}

func TestAKeyIsReadInAnyLayoutAndOtherFilesAreNamed(t *testing.T) {
	key, want := string(imagetrusttest.Key(t, "p256")), rule(t, "*", "p256").GetSigners()[0].GetPublicKey()
	for _, lineEnd := range []string{"\n    ", "\r\n\t", " ", "", `\n`} {
		if got, err := DecodeKey([]byte(strings.ReplaceAll("key:\n"+key, "\n", lineEnd))); err != nil || string(got) != string(want) {
			t.Errorf("lines that end with %q: got %x, %v", lineEnd, got, err)
		}
	}
	for reason, file := range map[string]string{
		"has 2 keys":          key + key,
		"has a private key":   strings.ReplaceAll(key, "PUBLIC", "ENCRYPTED SIGSTORE PRIVATE"),
		"damaged":             strings.Replace(key, "\n", "\n> ", 1),
		"want one public key": strings.ReplaceAll(key, "PUBLIC KEY", "CERTIFICATE"),
	} {
		if _, err := DecodeKey([]byte(file)); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("got %v, want %q", err, reason)
		}
	}
}
