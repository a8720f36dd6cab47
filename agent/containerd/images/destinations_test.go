package images_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	osexec "os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/internal/rpc"
)

func serve(t *testing.T, handle http.HandlerFunc) (address string) {
	server := httptest.NewServer(handle)
	t.Cleanup(server.Close)
	return server.URL
}

func writeHosts(t *testing.T, dir, registry, text string) {
	t.Helper()
	os.Mkdir(filepath.Join(dir, registry), 0o700)
	if err := os.WriteFile(filepath.Join(dir, registry, "hosts.toml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestThePartsOfAnImageComeOnlyFromItsRepository(t *testing.T) {
	t.Parallel()
	other := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the node has called the URL of a descriptor") })
	s := signedImagesBehind(t, false, onlyServer, func(_ http.ResponseWriter, r *http.Request) bool {
		if !strings.HasPrefix(r.URL.Path, "/v2/app/") {
			t.Errorf("the node has requested %s", r.URL.Path)
		}
		return false
	})
	platforms := func(config imagespec.Descriptor) string {
		text, _ := json.Marshal(imagespec.Manifest{MediaType: imagespec.MediaTypeImageManifest, Config: config})
		s.PutManifest("app", "1", imagespec.MediaTypeImageManifest, text)
		return fmt.Sprint(s.runtime.ImagePlatforms(t.Context(), "signed.test/app:1", nil))
	}
	config := []byte(`{"os":"linux","architecture":"arm64"}`)
	if got := platforms(imagespec.Descriptor{Digest: s.PutBlob("app", config), Size: int64(len(config)), URLs: []string{other}}); got != "[linux/arm64] <nil>" {
		t.Errorf("with a URL: got %s, want the platform from the registry", got)
	}
	if got := platforms(imagespec.Descriptor{Digest: "../../_catalog", Size: 9}); !strings.Contains(got, "invalid checksum") {
		t.Errorf("with a path as the digest: got %s, want a refusal", got)
	}
}

// The test runs itself in a process with HTTP_PROXY. A registry behind the proxy is on another machine for the node.
func TestOnlyARegistryOnTheNodeLeadsToOtherPortsOfTheNode(t *testing.T) {
	t.Parallel()
	if os.Getenv("LEADING_REGISTRY") == "" {
		registry := serve(t, func(w http.ResponseWriter, r *http.Request) { // for /v2/WAY/HOST/manifests/PORT
			parts := strings.Split(r.URL.Path, "/")
			target := "http://" + parts[3] + ":" + parts[5]
			w.Header().Set("Location", target)
			w.Header().Set("WWW-Authenticate", fmt.Sprintf("Bearer realm=%q", target))
			w.WriteHeader(map[string]int{"redirect": http.StatusFound, "realm": http.StatusUnauthorized}[parts[2]])
		})
		cmd := osexec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), "HTTP_PROXY="+registry, "LEADING_REGISTRY="+registry)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v:\n%s", err, out)
		}
		return
	}
	var called atomic.Bool
	local := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		called.Store(true)
		http.Error(w, "private text", http.StatusForbidden)
	})
	const far = "server = \"http://far.test\"\n"
	near := fmt.Sprintf("server = %q", os.Getenv("LEADING_REGISTRY"))
	for _, tt := range []struct {
		hosts, repository string
		called, quoted    bool
	}{
		{far, "redirect/127.0.0.1", false, false},
		{far, "redirect/localhost", false, false},
		{far, "realm/127.0.0.1", false, false},
		{far, "redirect/store.test", false, false}, // the proxy would answer for it
		{far, "realm/store.test", false, false},
		{far + fmt.Sprintf("[host.%q]", serve(t, http.NotFound)), "redirect/127.0.0.1", false, false},
		{far + fmt.Sprintf("[host.%q]\ncapabilities = [\"push\"]", local), "redirect/127.0.0.1", true, true},
		{near, "redirect/127.0.0.1", true, false},
		{near, "realm/127.0.0.1", true, false},
		{near + fmt.Sprintf("\n[host.%q]\ncapabilities = [\"push\"]", local), "realm/127.0.0.1", true, true},
	} {
		runtime, dir := runtimeWithoutContainerd(t)
		writeHosts(t, dir, "far.test", tt.hosts)
		_, err := runtime.ResolveImage(t.Context(), "far.test/"+tt.repository+local[strings.LastIndex(local, ":"):], nil)
		text := fmt.Sprint(err)
		if got := called.Swap(false); got != tt.called || strings.Contains(text, "private text") != tt.quoted || strings.Contains(text, "only to HTTPS with a verified certificate") == tt.called {
			t.Errorf("%+v: called %v, with the error %v", tt, got, err)
		}
		_, err = runtime.ResolveImage(rpc.WithTeams(t.Context(), []string{"shop"}), "far.test/"+tt.repository+local[strings.LastIndex(local, ":"):], nil)
		got, want := called.Swap(false), strings.Contains(tt.hosts, local)
		if got != want || tt.hosts == near && !strings.Contains(fmt.Sprint(err), "is on this node") {
			t.Errorf("%+v, for a team: called %v, want %v; the error is %v", tt, got, want, err)
		}
	}
}
