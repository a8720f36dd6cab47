package cli

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/skep-project/skep/internal/imagetrust/imagetrusttest"
)

// registry answers requests for the digest and the platforms of a tag, for every registry. It serves no
// images, the image "missing" does not exist, and it denies the image "private". Only signed.example.com is another one:
// that of package imagetrusttest.
type registry struct {
	hostsDir string // directory with the hosts.toml that redirects to it

	mu     sync.Mutex
	pushes map[string]int // number of pushes by repository
}

func newRegistry(t *testing.T) *registry {
	r := &registry{hostsDir: t.TempDir(), pushes: map[string]int{}}
	for host, handler := range map[string]http.Handler{"_default": r, "signed.example.com": imagetrusttest.NewRegistry(t, true)} {
		server, dir := httptest.NewServer(handler), filepath.Join(r.hostsDir, host)
		t.Cleanup(server.Close)
		if err := errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, "hosts.toml"), fmt.Appendf(nil, "server = %q\n", server.URL), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// imageIndex is the index of every image: two platforms and an attestation.
const imageIndex = `{"manifests":[{"platform":{"os":"linux","architecture":"amd64"}},{"platform":{"os":"linux","architecture":"arm64","variant":"v8"}},
	{"platform":{"os":"unknown","architecture":"unknown"}}]}`

// ServeHTTP implements http.Handler.
func (r *registry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	repository, _, found := strings.Cut(strings.TrimPrefix(req.URL.Path, "/v2/"), "/manifests/")
	if !found || repository == "missing" {
		http.NotFound(w, req)
		return
	}
	if repository == "private" {
		w.Header().Set("WWW-Authenticate", `Basic realm="registry"`)
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	w.Header().Set("Content-Type", "application/vnd.oci.image.index.v1+json")
	w.Header().Set("Docker-Content-Digest", fmt.Sprintf("sha256:%x", sha256.Sum256(fmt.Append(nil, req.URL.Path, r.pushes[repository]))))
	w.Header().Set("Content-Length", fmt.Sprint(len(imageIndex)))
	fmt.Fprint(w, imageIndex)
}

// push REPOSITORY: changes the digests of its tags.
func (r *registry) push(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: push REPOSITORY")
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pushes[args[0]]++
}

// publicKey returns the command cosignkey NAME FILE, which writes a key of package imagetrusttest, or for the name "root" its
// root of Sigstore.
func publicKey(t *testing.T) func(*testscript.TestScript, bool, []string) {
	return func(ts *testscript.TestScript, neg bool, args []string) {
		if neg || len(args) != 2 {
			ts.Fatalf("usage: cosignkey NAME FILE")
		}
		text := imagetrusttest.Key(t, args[0])
		if args[0] == "root" {
			text = []byte(imagetrusttest.ReadKeyless(t).Root)
		}
		ts.Check(os.WriteFile(ts.MkAbs(args[1]), text, 0o644))
	}
}
