// Package imagetrusttest has a registry with images that the real cosign 2 and 3 have signed with keys, and others
// with the signatures of identities. [NewRegistry] returns it.
//
// Each repository has one image, with the tag "1". Its name says how that was signed: see repositories in record_test.go, which
// also regenerates the data.
package imagetrusttest

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/opencontainers/go-digest"
)

//go:embed testdata/recording.json
var recorded []byte

// A recording has what cosign has written. The private keys are gone.
type recording struct {
	// Keys are the public ones in PEM, by name.
	Keys map[string]string
	// Uploads are in the order of their arrival.
	Uploads []upload
}

// An upload is a manifest, or a blob if it has no Reference.
type upload struct {
	Repository           string
	Reference, MediaType string `json:",omitempty"`
	Body                 string
}

func read(t testing.TB) (r recording) {
	t.Helper()
	if err := json.Unmarshal(recorded, &r); err != nil {
		t.Fatal(err)
	}
	return r
}

// Key returns the public key "p256", "p384", "rsa" or "ed25519" as cosign has written it.
func Key(t testing.TB, name string) []byte {
	t.Helper()
	return []byte(read(t).Keys[name])
}

// A Registry is the handler of a registry in memory.
type Registry struct {
	http.Handler
	t testing.TB
}

// referrersTag is where cosign 3 lists signatures if the registry has no referrers API.
var referrersTag = regexp.MustCompile(`^sha256-[0-9a-f]{64}$`)

func newEmptyRegistry(t testing.TB, referrersAPI bool) *Registry {
	return &Registry{registry.New(registry.Logger(log.New(io.Discard, "", 0)), registry.WithReferrersSupport(referrersAPI)), t}
}

// NewRegistry returns a registry with all images and signatures.
func NewRegistry(t testing.TB, referrersAPI bool) *Registry {
	t.Helper()
	r := newEmptyRegistry(t, referrersAPI)
	for _, u := range read(t).Uploads {
		if u.Reference == "" {
			r.PutBlob(u.Repository, []byte(u.Body))
		} else if !referrersAPI || !referrersTag.MatchString(u.Reference) {
			r.PutManifest(u.Repository, u.Reference, u.MediaType, []byte(u.Body))
		}
	}
	r.addKeyless(referrersAPI)
	return r
}

func (r *Registry) call(method, path, mediaType string, body []byte) *httptest.ResponseRecorder {
	r.t.Helper()
	req, answer := httptest.NewRequestWithContext(r.t.Context(), method, "/v2/"+path, bytes.NewReader(body)), httptest.NewRecorder()
	req.Header.Set("Content-Type", mediaType)
	if r.ServeHTTP(answer, req); answer.Code >= http.StatusMultipleChoices {
		r.t.Fatalf("%s %s: %d %s", method, path, answer.Code, answer.Body)
	}
	return answer
}

// PutBlob stores a blob and returns its digest.
func (r *Registry) PutBlob(repository string, body []byte) digest.Digest {
	r.t.Helper()
	sum := digest.FromBytes(body)
	r.call(http.MethodPost, repository+"/blobs/uploads/?digest="+sum.String(), "application/octet-stream", body)
	return sum
}

// PutManifest stores a manifest under a tag or its digest.
func (r *Registry) PutManifest(repository, reference, mediaType string, body []byte) {
	r.t.Helper()
	r.call(http.MethodPut, repository+"/manifests/"+reference, mediaType, body)
}

// Manifest returns the manifest with a tag or a digest.
func (r *Registry) Manifest(repository, reference string) []byte {
	r.t.Helper()
	return r.call(http.MethodGet, repository+"/manifests/"+reference, "", nil).Body.Bytes()
}

// Digest returns the digest of the image of a repository.
func (r *Registry) Digest(repository string) digest.Digest {
	r.t.Helper()
	return digest.FromBytes(r.Manifest(repository, "1"))
}
