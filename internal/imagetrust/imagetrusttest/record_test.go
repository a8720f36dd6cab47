package imagetrusttest

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
)

var (
	cosign2 = flag.String("cosign2", "", "the `program` cosign 2; with -cosign3, the test regenerates its data")
	cosign3 = flag.String("cosign3", "", "the `program` cosign 3")
)

// repositories has the calls of cosign for each image: its version, the key, and the command. The data is from 2.5.0 and 3.0.4.
var repositories = map[string][]string{
	"unsigned": nil,
	"v2-p256":  {"2 p256 sign"}, "v2-p384": {"2 p384 sign"}, "v2-rsa": {"2 rsa sign"}, "v2-ed25519": {"2 ed25519 sign"},
	"v3-p256": {"3 p256 sign"}, "v3-p384": {"3 p384 sign"}, "v3-rsa": {"3 rsa sign"}, "v3-ed25519": {"3 ed25519 sign"},
	"v3-old-format": {"3 p256 sign --new-bundle-format=false"},
	"two-signers":   {"2 p256 sign", "3 rsa sign"},
	"v2-attested":   {"2 p256 attest --predicate report.json --type https://example.com/scan"},
	"v3-attested":   {"3 p256 attest --predicate report.json --type https://example.com/scan"},
}

func TestTheRecordingHasEachRepository(t *testing.T) {
	if *cosign2 != "" {
		recorded = record(t)
		must(t, os.WriteFile("testdata/recording.json", recorded, 0o644))
	}
	for name, calls := range repositories {
		manifests := slices.DeleteFunc(read(t).Uploads, func(u upload) bool { return u.Repository != name || u.Reference == "" })
		if len(manifests) < 1+len(calls) {
			t.Errorf("%s has %d manifests, want that of its image and one for each of %q; run the test with -cosign2 and -cosign3", name, len(manifests), calls)
		}
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// A recorder notes the uploads to a registry.
type recorder struct {
	registry *Registry
	mu       sync.Mutex
	parts    map[string]string // of blobs, by the path of their upload
	recording
}

func (r *recorder) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	body, _ := io.ReadAll(req.Body)
	req.Body = io.NopCloser(bytes.NewReader(body))
	repository, rest, _ := strings.Cut(strings.TrimPrefix(req.URL.Path, "/v2/"), "/")
	switch reference, isManifest := strings.CutPrefix(rest, "manifests/"); {
	case req.Method == http.MethodPatch:
		r.parts[req.URL.Path] += string(body)
	case req.URL.Query().Has("digest"):
		r.Uploads = append(r.Uploads, upload{Repository: repository, Body: r.parts[req.URL.Path] + string(body)})
	case req.Method == http.MethodPut && isManifest:
		r.Uploads = append(r.Uploads, upload{repository, reference, req.Header.Get("Content-Type"), string(body)})
	}
	r.registry.ServeHTTP(w, req)
}

// record lets cosign sign an image in each repository. It needs only loopback.
func record(t *testing.T) []byte {
	r := &recorder{registry: newEmptyRegistry(t, false), parts: map[string]string{}, recording: recording{Keys: map[string]string{}}}
	server, dir, client := httptest.NewServer(r), t.TempDir(), &Registry{r, t}
	defer server.Close()
	cosign := func(program string, args ...string) {
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Dir, cmd.Env = dir, []string{"HOME=" + dir, "COSIGN_PASSWORD="}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", cmd, err, out)
		}
	}
	must(t, os.WriteFile(filepath.Join(dir, "report.json"), []byte(`{"critical":3}`), 0o600))
	for name, key := range newKeys(t) {
		der, err := x509.MarshalPKCS8PrivateKey(key)
		must(t, err, os.WriteFile(filepath.Join(dir, name+".pem"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
		cosign(*cosign2, "import-key-pair", "--key", name+".pem", "--output-key-prefix", name)
		public, err := os.ReadFile(filepath.Join(dir, name+".pub"))
		must(t, err)
		r.Keys[name] = string(public)
	}
	for name, calls := range repositories {
		config := fmt.Appendf(nil, `{"os":"linux","architecture":"amd64","author":%q,"rootfs":{"type":"layers","diff_ids":[]}}`, name)
		client.PutManifest(name, "1", imagespec.MediaTypeImageManifest, fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"config":{"mediaType":%q,"digest":%q,"size":%d},"layers":[]}`,
			imagespec.MediaTypeImageManifest, imagespec.MediaTypeImageConfig, client.PutBlob(name, config), len(config)))
		for _, call := range calls {
			words := strings.Fields(call)
			program, args := *cosign2, append(words[2:], "--yes", "--tlog-upload=false", "--key", words[1]+".key")
			if words[0] == "3" {
				program, args = *cosign3, append(args, "--use-signing-config=false")
			}
			cosign(program, append(args, fmt.Sprintf("%s/%s@%s", server.Listener.Addr(), name, client.Digest(name)))...)
		}
	}
	text, err := json.MarshalIndent(r.recording, "", "\t")
	must(t, err)
	return append(text, '\n')
}

func newKeys(t *testing.T) map[string]any {
	p256, err1 := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	p384, err2 := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	long, err3 := rsa.GenerateKey(rand.Reader, 3072)
	_, edwards, err4 := ed25519.GenerateKey(rand.Reader)
	must(t, err1, err2, err3, err4)
	return map[string]any{"p256": p256, "p384": p384, "rsa": long, "ed25519": edwards}
}
