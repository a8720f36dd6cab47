package imagetrust

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/distribution/reference"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	github   = "https://token.actions.githubusercontent.com"
	shop     = "https://github.com/example/shop"
	workflow = shop + "/.github/workflows/release.yml"
)

func identityRule(identity, source string) *modelv1.ImageRule {
	return &modelv1.ImageRule{Pattern: "*", Signers: []*modelv1.ImageSigner{{Issuer: github, Identity: identity, Source: source}}}
}

// verified returns a signature of someDigest as package verifier would.
func verified(v Verification) Signature {
	payload := []byte(`{"critical":{"type":"cosign container image signature","image":{"docker-manifest-digest":"` + someDigest + `"}}}`)
	if sum := sha256.Sum256(payload); v.Payload == nil {
		v.Payload = sum[:]
	}
	v.Issuer = cmp.Or(v.Issuer, github)
	return Signature{Content: payload, Detached: "AAAA", Certificate: "any", Verification: &v}
}

func prove(t *testing.T, trust *modelv1.ImageTrust, signatures ...Signature) (judge func(*modelv1.ImageTrust) Fault, flaws string) {
	t.Helper()
	image := named(t, "web@"+someDigest).(reference.Canonical)
	proof, flaws := Prove(trust, image, signatures)
	return func(trust *modelv1.ImageTrust) Fault { return Judge(trust, image, []*modelv1.ImageProof{proof}).Fault }, flaws
}

func TestAnIdentityCountsOnlyWithItsIssuerAndItsSource(t *testing.T) {
	const tag, tagged, other = "refs/tags/v1", workflow + "@refs/tags/v1", "https://github.com/other/app"
	for _, tt := range []struct {
		identity, source string
		signer           Verification
		want             Fault
	}{
		{tagged, "", Verification{Identity: tagged, Source: shop, Ref: tag}, Trusted},
		{workflow + "@refs/tags/*", "", Verification{Identity: tagged, Source: shop, Ref: tag}, Trusted},
		{workflow + "@refs/tags/v*", "", Verification{Identity: tagged, Source: shop, Ref: tag}, Trusted},
		{workflow + "@*", "", Verification{Identity: tagged, Source: shop, Ref: tag}, Trusted},
		{"release@example.com", "", Verification{Identity: "release@example.com"}, Trusted},
		{tagged, other, Verification{Identity: tagged, Source: other, Ref: tag}, Trusted},
		{tagged, "https://github.com/other/*", Verification{Identity: tagged, Source: other, Ref: tag}, Trusted},
		{tagged, other + "@refs/tags/*", Verification{Identity: tagged, Source: other, Ref: tag}, Trusted},
		{"https://circleci.com/api/v2/projects/7/*", "github.com/example/shop", Verification{Identity: "https://circleci.com/api/v2/projects/7/a", Source: "github.com/example/shop"}, Trusted},

		{tagged, "", Verification{Identity: tagged, Source: shop, Ref: "refs/heads/test"}, NoSignature}, // a branch calls the workflow
		{tagged, other + "@refs/tags/*", Verification{Identity: tagged, Source: other, Ref: "refs/heads/test"}, NoSignature},
		{tagged, "", Verification{Identity: tagged + "0", Source: shop, Ref: tag + "0"}, NoSignature},
		{tagged, "", Verification{Identity: tagged, Source: shop, Ref: tag, Issuer: github + ".example.com"}, NoSignature},
		{workflow + "@refs/tags/*", "", Verification{Identity: workflow + "@refs/heads/refs/tags/v1", Source: shop}, NoSignature},
		{shop + "/*", "", Verification{Identity: shop + "s/.github/workflows/x.yml@refs/heads/main", Source: shop + "s", Ref: "refs/heads/main"}, NoSignature},
		{tagged, "", Verification{Identity: tagged, Source: other, Ref: tag}, NoSignature}, // it calls the workflow
		{tagged, "", Verification{Identity: tagged, Source: "https://github.com/example/sh", Ref: tag}, NoSignature},
		{tagged, other, Verification{Identity: tagged, Source: shop, Ref: tag}, NoSignature},
		{tagged, other, Verification{Identity: tagged}, NoSignature},
		{tagged, "", Verification{Identity: tagged, Source: shop, Ref: tag, Fault: "it is forged"}, NoSignature},
		{tagged, "", Verification{Identity: tagged, Source: shop, Ref: tag, Payload: []byte("of another text")}, NoSignature},
	} {
		trust := trustOf(t, identityRule(tt.identity, tt.source))
		if judge, flaws := prove(t, trust, verified(tt.signer)); judge(trust) != tt.want {
			t.Errorf("%+v: got %v (%s)", tt, judge(trust), flaws)
		}
	}
}

func TestTheProofOfAnIdentityEndsWithItsSignerOrItsRoot(t *testing.T) {
	narrow, wide := identityRule(workflow+"@refs/tags/v1", ""), identityRule(shop+"/*", "")
	trust := WithRoot(trustOf(t, narrow, wide, identityRule(shop+"/*", "https://github.com/other/*")), []byte("first"))
	judge, _ := prove(t, trust, verified(Verification{Identity: workflow + "@refs/tags/v1", Source: shop, Ref: "refs/tags/v1"}))
	if judge(WithRoot(trust, []byte("second"))) != NoSignature || judge(WithRoot(trust, nil)) != NoSignature {
		t.Error("the proof counts with another root")
	}
	trust, err := Remove(trust, narrow)
	if err != nil || judge(trust) != Trusted {
		t.Errorf("the second signer of the signature does not count: %v", err)
	}
	if trust, err = Remove(trust, wide); err != nil || judge(trust) != NoSignature {
		t.Errorf("a removed signer counts: %v", err)
	}
	if _, err := Remove(trust, wide); !errors.Is(err, ErrNoRule) {
		t.Errorf("a second removal: %v", err)
	}
}

func TestTheRootOutlivesTheRulesAndTheMode(t *testing.T) {
	first := WithRoot(nil, []byte("root"))
	trust, added := Add(first, rule(t, "*"))
	trust, enforced := Enforce(trust, true)
	trust, warned := Enforce(trust, false)
	trust, removed := Remove(trust, rule(t, "*"))
	if err := errors.Join(added, enforced, warned, removed); err != nil || string(trust.GetSigstoreRoot()) != "root" || WithRoot(trust, nil) != nil {
		t.Errorf("got %v, %v", trust, err)
	}
	got := slices.Concat(Changes(nil, first), Changes(first, trustOf(t, identityRule(shop+"/*", shop))))
	if want := []string{
		"sigstore root sha256:4813494d137e1631", "image rule *", "image rule * gains identity " + shop + "/* (issuer " + github + ", source " + shop + ")",
		"sigstore root of the release", "image trust warn",
	}; !slices.Equal(got, want) {
		t.Errorf("got the changes %q, want %q", got, want)
	}
}

// The audit trail cuts long texts.
func TestAChangeNamesOnlyTheSignerThatDiffers(t *testing.T) {
	first, second := identityRule(workflow+"@*", ""), identityRule(workflow+"@*", shop)
	one, both := trustOf(t, first), trustOf(t, first, second)
	const signer = "identity " + workflow + "@* (issuer " + github + ", source " + shop + ")"
	if got := slices.Concat(Changes(one, both), Changes(both, one)); !slices.Equal(got, []string{"image rule * gains " + signer, "image rule * loses " + signer}) {
		t.Errorf("got %q", got)
	}
}

func TestAnIdentityThatEverybodyCanHaveIsRefused(t *testing.T) {
	for _, tt := range [][2]string{
		{"*", ""}, {"https://*", ""}, {"https://github.com/*", ""}, {"https://github.com//*", ""}, {"https://github.com/example*", ""}, {"release@*", ""}, {"*@example.com", ""},
		{shop + "/.*", ""}, {workflow + "@refs/tags/v.*", ""}, {"^" + shop + "/.+$", ""}, {"https://github.com/*/shop/*", ""}, {shop + "\n", ""}, {shop + strings.Repeat("a", maxName), ""}, {"", ""},
		{workflow, "*"}, {workflow, "https://github.com/*"}, {workflow, "example/shop"},
	} {
		if _, err := Add(nil, identityRule(tt[0], tt[1])); err == nil {
			t.Errorf("the identity %q with the source %q is accepted", tt[0], tt[1])
		}
	}
}

func TestTheReasonNamesSomeOtherIdentitiesAsText(t *testing.T) {
	var signatures []Signature
	for i := range MaxSignatures {
		signatures = append(signatures, verified(Verification{Identity: fmt.Sprintf("\x1b[2J%02d", i), Source: shop}))
	}
	_, flaws := prove(t, trustOf(t, identityRule(workflow, "")), signatures...)
	if want := `1 by the identity "\x1b[2J04" of the issuer "` + github + `" with the source "` + shop + `", and more`; !strings.HasSuffix(flaws, want) {
		t.Errorf("got %s, want the end %s", flaws, want)
	}
}
