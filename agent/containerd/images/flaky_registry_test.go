package images_test

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/internal/id"
)

// randomImage returns an image for the architecture of this host that shares no layer with another one.
func randomImage(t testing.TB, layers int64, variant string) v1.Image {
	t.Helper()
	img, err := random.Image(200_000, layers)
	if err != nil {
		t.Fatal(err)
	}
	about, err := img.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	about.OS, about.Architecture, about.Variant, about.Config.Cmd = "linux", runtime.GOARCH, variant, []string{"sh"}
	if img, err = mutate.ConfigFile(img, about); err != nil {
		t.Fatal(err)
	}
	return img
}

// A fault answers a request in place of the registry, or passes it on.
type fault func(w http.ResponseWriter, r *http.Request, registry http.Handler)

// faultyRegistry returns the name of img in a registry whose requests go to f if their path contains part.
func faultyRegistry(t testing.TB, img v1.Image, part string, f fault) string {
	var pushed atomic.Bool
	server := containerdtest.NewRegistry(t, func(registry http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if pushed.Load() && strings.Contains(r.URL.Path, part) {
				f(w, r, registry)
			} else {
				registry.ServeHTTP(w, r)
			}
		})
	})
	containerdtest.Push(t, server, "app:1", img)
	pushed.Store(true)
	return strings.TrimPrefix(server.URL, "http://") + "/app:1"
}

// answers returns a fault that answers with a status and a body.
func answers(status int, body string) fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

// wholeAnswer returns what the registry sends for the path of a request. The registry does not know open ranges.
func wholeAnswer(r *http.Request, registry http.Handler) []byte {
	whole := httptest.NewRecorder()
	registry.ServeHTTP(whole, httptest.NewRequest(r.Method, r.URL.Path, nil))
	return whole.Body.Bytes()
}

// resets sends the first half of the answer, and resets the connection.
func resets(w http.ResponseWriter, r *http.Request, registry http.Handler) {
	body := wholeAnswer(r, registry)
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(err)
	}
	fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body[:len(body)/2])
	conn.(*net.TCPConn).SetLinger(0)
	conn.Close()
}

// runtimeWithoutContainerd returns a runtime that can only ask registries, and its directory of hosts.toml files.
func runtimeWithoutContainerd(t *testing.T) (*containerd.Runtime, string) {
	t.Helper()
	dir := t.TempDir()
	r, err := containerd.New(containerd.Config{
		Address: filepath.Join(dir, "no-containerd.sock"), Cluster: id.New(), Node: id.New(), StateDir: dir, HostsDir: dir, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r, dir
}

func TestOneFailedRequestForALayerDoesNotRejectTheTask(t *testing.T) {
	th := newTestHost(t)
	for name, fail := range map[string]fault{
		"429": answers(http.StatusTooManyRequests, ""), "502": answers(http.StatusBadGateway, ""), "reset": resets,
		"404 of a mirror": answers(http.StatusNotFound, ""),
		"429 with Retry-After": func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusTooManyRequests)
		},
	} {
		img := randomImage(t, 3, "")
		manifest, err := img.Manifest()
		th.must(err)
		var requests atomic.Int64
		image := faultyRegistry(t, img, manifest.Layers[1].Digest.Hex, func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			if requests.Add(1) == 1 {
				fail(w, r, registry)
			} else {
				http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(wholeAnswer(r, registry)))
			}
		})
		if err := th.runtime.Task(th.spec(imageTemplate(image))).Prepare(th.ctx); err != nil || requests.Load() < 2 {
			t.Errorf("%s: %v after %d requests for the layer, want the image after the second", name, err, requests.Load())
		}
	}
}

func TestOneFailedRequestDoesNotLeaveATagUnresolved(t *testing.T) {
	t.Parallel()
	r, _ := runtimeWithoutContainerd(t)
	var requests atomic.Int64
	image := faultyRegistry(t, randomImage(t, 1, ""), "/manifests/1", func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if requests.Add(1)%2 == 1 {
			w.WriteHeader(http.StatusTooManyRequests)
		} else {
			registry.ServeHTTP(w, r)
		}
	})
	if got, err := r.ResolveImage(t.Context(), image, nil); err != nil || !strings.HasPrefix(got, image+"@sha256:") {
		t.Errorf("got %q, %v; want the digest", got, err)
	}
	if got, err := r.ImagePlatforms(t.Context(), image, nil); err != nil || len(got) != 1 {
		t.Errorf("got %q, %v; want one platform", got, err)
	}
}
