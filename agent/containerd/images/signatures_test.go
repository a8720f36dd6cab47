package images_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/imagetrust/imagetrusttest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// signedImages is the registry signed.test, with a runtime that asks it.
type signedImages struct {
	*imagetrusttest.Registry
	t       *testing.T
	runtime *containerd.Runtime
}

func newSignedImages(t *testing.T, referrersAPI bool) signedImages {
	t.Helper()
	return signedImagesBehind(t, referrersAPI, onlyServer, nil)
}

// judge returns the reason of the verdict on an image under a rule with some keys. An untrusted image also has its flaws.
func (s signedImages) judge(repository string, sum digest.Digest, keys ...string) string {
	s.t.Helper()
	rule := &modelv1.ImageRule{Pattern: "*"}
	for _, name := range keys {
		key, err := imagetrust.DecodeKey(imagetrusttest.Key(s.t, name))
		if err != nil {
			s.t.Fatal(err)
		}
		rule.Signers = append(rule.Signers, &modelv1.ImageSigner{Name: name, PublicKey: key})
	}
	named, _ := reference.ParseNormalizedNamed("signed.test/" + repository + "@" + sum.String())
	image, trust := named.(reference.Canonical), &modelv1.ImageTrust{Rules: []*modelv1.ImageRule{rule}}
	signatures, err := s.runtime.FindImage(s.t.Context(), image, nil, true)
	if err != nil && len(signatures) == 0 {
		return err.Error()
	}
	proof, flaws := imagetrust.Prove(trust, image, signatures)
	if v := imagetrust.Judge(trust, image, []*modelv1.ImageProof{proof}); v.Fault == imagetrust.Trusted {
		return v.Reason
	}
	if err != nil {
		return err.Error()
	}
	return flaws
}

func signatureTag(sum digest.Digest) string { return "sha256-" + sum.Encoded() + ".sig" }

// layers returns the signatures of cosign 2 in a repository.
func (s signedImages) layers(repository string) []imagespec.Descriptor {
	s.t.Helper()
	var m imagespec.Manifest
	if err := json.Unmarshal(s.Manifest(repository, signatureTag(s.Digest(repository))), &m); err != nil {
		s.t.Fatal(err)
	}
	return m.Layers
}

func (s signedImages) setLayers(repository string, layers ...imagespec.Descriptor) {
	s.t.Helper()
	text, err := json.Marshal(imagespec.Manifest{MediaType: imagespec.MediaTypeImageManifest, Layers: layers})
	if err != nil {
		s.t.Fatal(err)
	}
	s.PutManifest(repository, signatureTag(s.Digest(repository)), imagespec.MediaTypeImageManifest, text)
}

func TestTheSignaturesOfBothCosignsCount(t *testing.T) {
	t.Parallel()
	for _, referrersAPI := range []bool{false, true} {
		s := newSignedImages(t, referrersAPI)
		for repository, want := range map[string]string{
			"v2-p256": "signed by p256", "v2-p384": "signed by p384", "v2-rsa": "signed by rsa", "v2-ed25519": "signed by ed25519",
			"v3-p256": "signed by p256", "v3-p384": "signed by p384", "v3-rsa": "signed by rsa", "v3-ed25519": "signed by ed25519",
			"v3-old-format": "signed by p256", "two-signers": "signed by p256, rsa",
			"unsigned": "the registry has no signature", "v2-attested": "the registry has no signature",
			"v3-attested": "signatures in the registry: 1 only an attestation",
		} {
			if got := s.judge(repository, s.Digest(repository), "p256", "p384", "rsa", "ed25519"); got != want {
				t.Errorf("%s, referrers API %v: %q, want %q", repository, referrersAPI, got, want)
			}
		}
		if got := s.judge("two-signers", s.Digest("two-signers"), "p384", "ed25519"); !strings.HasSuffix(got, ": 2 by another signer") {
			t.Errorf("other keys, referrers API %v: %q", referrersAPI, got)
		}
	}
}

func TestTheSignaturesOfIdentitiesAreReadWholeWithALogin(t *testing.T) {
	t.Parallel()
	runtime, _ := runtimeWithoutContainerd(t)
	for _, referrersAPI := range []bool{false, true} {
		registry := imagetrusttest.NewRegistry(t, referrersAPI)
		server := httptest.NewServer(withTokens(registry))
		t.Cleanup(server.Close)
		host := strings.TrimPrefix(server.URL, "http://")
		for _, repository := range []string{"ci-v2", "ci-v3"} {
			named, _ := reference.ParseNormalizedNamed(host + "/" + repository + "@" + registry.Digest(repository).String())
			if _, err := runtime.FindImage(t.Context(), named.(reference.Canonical), nil, true); err == nil {
				t.Errorf("%s is found without a login", repository)
			}
			got, err := runtime.FindImage(t.Context(), named.(reference.Canonical), &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("honey")}, true)
			s := imagetrusttest.ReadKeyless(t).Signatures[repository]
			if want := []imagetrust.Signature{{Content: s.Content, Detached: s.Detached, Certificate: s.Certificate, LogEntry: s.LogEntry}}; !reflect.DeepEqual(got, want) {
				t.Errorf("%s, referrers API %v: got %d signatures, %v", repository, referrersAPI, len(got), err)
			}
		}
	}
}

// withTokens demands a token, which the user bee gets, as hosted registries do.
func withTokens(registry http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		switch {
		case r.URL.Path == "/token" && user == "bee" && password == "honey":
			fmt.Fprint(w, `{"token":"wax"}`)
		case r.Header.Get("Authorization") == "Bearer wax":
			registry.ServeHTTP(w, r)
		default:
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token",service="registry"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}
}

func TestASignatureThatIsHugeMalformedOrOfAnotherImageIsRefusedWithItsReason(t *testing.T) {
	t.Parallel()
	s := newSignedImages(t, false)
	good := s.layers("v2-p256")[0]
	changed := func(change func(*imagespec.Descriptor)) imagespec.Descriptor {
		layer := good
		change(&layer)
		return layer
	}
	huge := bytes.Repeat([]byte{' '}, imagetrust.MaxSignatureBytes+1)
	for want, bad := range map[string]imagespec.Descriptor{
		"1 of another image":  s.layers("v3-old-format")[0],
		"1 larger than 1 MiB": changed(func(d *imagespec.Descriptor) { d.Digest, d.Size = s.PutBlob("v2-p256", huge), int64(len(huge)) }),
		"1 by another signer": changed(func(d *imagespec.Descriptor) { d.Digest = s.PutBlob("v2-p256", huge) }), // its size is a lie
		"1 malformed": changed(func(d *imagespec.Descriptor) {
			d.Annotations = map[string]string{"dev.cosignproject.cosign/signature": "not base64"}
		}),
		"1 listed but missing": changed(func(d *imagespec.Descriptor) { d.Digest = digest.FromString("gone") }),
	} {
		s.setLayers("v2-p256", bad)
		if got := s.judge("v2-p256", s.Digest("v2-p256"), "p256"); !strings.HasSuffix(got, ": "+want) {
			t.Errorf("got %q, want %q", got, want)
		}
		s.setLayers("v2-p256", bad, good)
		if got := s.judge("v2-p256", s.Digest("v2-p256"), "p256"); got != "signed by p256" {
			t.Errorf("%s hides a good signature: %q", want, got)
		}
	}
	s.setLayers("v2-p256", append(slices.Repeat(s.layers("v2-rsa"), imagetrust.MaxSignatures), good)...)
	if got := s.judge("v2-p256", s.Digest("v2-p256"), "p256"); !strings.Contains(got, "1 beyond the first 64") {
		t.Errorf("65 signatures: %q", got)
	}
}

func TestTheBundleOfAnotherImageDoesNotCount(t *testing.T) {
	t.Parallel()
	s := newSignedImages(t, false)
	other := s.Digest("unsigned")
	s.PutManifest("v3-p256", "2", imagespec.MediaTypeImageManifest, s.Manifest("unsigned", "1"))
	s.PutManifest("v3-p256", "sha256-"+other.Encoded(), imagespec.MediaTypeImageIndex, s.Manifest("v3-p256", "sha256-"+s.Digest("v3-p256").Encoded()))
	if got := s.judge("v3-p256", other, "p256"); !strings.HasSuffix(got, ": 1 of another image") {
		t.Errorf("got %q, want a signature of another image", got)
	}
}

func TestReportsHideNoSignature(t *testing.T) {
	t.Parallel()
	s := newSignedImages(t, false)
	var list imagespec.Index
	tag := "sha256-" + s.Digest("v3-p256").Encoded()
	if err := json.Unmarshal(s.Manifest("v3-p256", tag), &list); err != nil {
		t.Fatal(err)
	}
	report := imagespec.Descriptor{MediaType: imagespec.MediaTypeImageManifest, ArtifactType: "application/spdx+json", Digest: s.Digest("v3-p256"), Size: int64(len(s.Manifest("v3-p256", "1")))}
	list.Manifests = append(slices.Repeat([]imagespec.Descriptor{report}, imagetrust.MaxSignatures), list.Manifests...)
	text, _ := json.Marshal(list)
	s.PutManifest("v3-p256", tag, imagespec.MediaTypeImageIndex, text)
	if got := s.judge("v3-p256", s.Digest("v3-p256"), "p256"); got != "signed by p256" {
		t.Errorf("got %q, want the signature after the reports", got)
	}
}

func TestADigestMustBeAManifestOfTheRepository(t *testing.T) {
	t.Parallel()
	s := newSignedImages(t, true)
	for name, sum := range map[string]digest.Digest{"another repository": s.Digest("v2-rsa"), "a blob": s.PutBlob("unsigned", s.Manifest("v2-p384", "1"))} {
		if got := s.judge("unsigned", sum); !strings.HasPrefix(got, "no such image") {
			t.Errorf("%s: %q, want no such image", name, got)
		}
	}
}

func TestASignatureCannotSendAManagerToAnotherServer(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the manager has called the URL of a descriptor") }))
	defer other.Close()
	s := newSignedImages(t, false)
	layer := s.layers("v2-p256")[0]
	layer.URLs = []string{other.URL}
	s.setLayers("v2-p256", layer)
	if got := s.judge("v2-p256", s.Digest("v2-p256"), "p256"); got != "signed by p256" {
		t.Errorf("got %q, want the signature from the registry", got)
	}
}
