package images_test

import (
	"log/slog"
	"net/http"
	"os"
	osexec "os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/random"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/internal/id"
)

// TestImagesAreResolvedThroughTheProxyOfTheHost runs itself in a process with HTTP_PROXY, because Go
// reads that variable once. Only the proxy knows the registry far.test.
func TestImagesAreResolvedThroughTheProxyOfTheHost(t *testing.T) {
	const registry = "far.test"
	if os.Getenv("WANT_DIGEST") == "" {
		var proxied atomic.Int32
		proxy := containerdtest.NewRegistry(t, func(next http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Host == registry { // only requests to a proxy have a host in the URL
					proxied.Add(1)
				}
				next.ServeHTTP(w, r)
			})
		})
		img, err := random.Image(64, 1)
		if err != nil {
			t.Fatal(err)
		}
		digest := containerdtest.Push(t, proxy, "app:1", img)
		cmd := osexec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$") //nolint:gosec // this test
		cmd.Env = append(os.Environ(), "HTTP_PROXY="+proxy.URL, "WANT_DIGEST="+digest)
		if out, err := cmd.CombinedOutput(); err != nil || proxied.Load() == 0 {
			t.Errorf("%d requests through the proxy, %v:\n%s", proxied.Load(), err, out)
		}
		return
	}
	dir := t.TempDir()
	containerdtest.Alias(t, dir, registry, "http://"+registry)
	r, err := containerd.New(containerd.Config{
		Address: filepath.Join(dir, "no-containerd.sock"), Cluster: id.New(), Node: id.New(), StateDir: dir, HostsDir: dir, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	want := registry + "/app:1@" + os.Getenv("WANT_DIGEST")
	if got, err := r.ResolveImage(t.Context(), registry+"/app:1", nil); err != nil || got != want {
		t.Errorf("%q, %v; want %q", got, err, want)
	}
}
