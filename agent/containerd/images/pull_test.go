package images_test

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// imageTemplate returns a template that runs the image's own command.
func imageTemplate(image string) *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: image}}
}

func TestImageIsPulledByDigestAndTag(t *testing.T) {
	th := newTestHost(t)
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "other.test", server.URL)
	digest := containerdtest.Push(t, server, "deep/path/app:3", containerdtest.Busybox(t, func(c *v1.Config) {
		c.Entrypoint, c.Cmd, c.User, c.WorkingDir = []string{"sh", "-c"}, []string{"id -u; pwd; exit 6"}, "app:crew", "/etc"
	}))
	for _, image := range []string{"other.test/deep/path/app@" + digest, "other.test/deep/path/app:3", "other.test/deep/path/app:3@" + digest} {
		end, printed := th.run(imageTemplate(image))
		if end.Code != 6 || printed != "1000\n/etc\n" {
			t.Errorf("%s: code %d, printed %q; want code 6, user 1000 and /etc", image, end.Code, printed)
		}
	}
	c := th.runtime.Task(th.spec(imageTemplate("other.test/deep/path/app@sha256:" + strings.Repeat("0", 64))))
	if err := c.Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("a digest that the registry lacks: %v, want a rejection", err)
	}
}

func TestLocalImageNeedsNoRegistry(t *testing.T) {
	th := newTestHost(t)
	var requests atomic.Int64
	server := containerdtest.NewRegistry(t, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			requests.Add(1)
			next.ServeHTTP(w, r)
		})
	})
	containerdtest.Alias(t, th.HostsDir, "once.test", server.URL)
	containerdtest.Push(t, server, "app:1", containerdtest.Busybox(t, nil))
	th.run(imageTemplate("once.test/app:1"))
	before := requests.Load()
	th.run(imageTemplate("once.test/app:1"))
	server.Close()
	if end, _ := th.run(imageTemplate("once.test/app:1")); end.Code != 0 || requests.Load() != before {
		t.Errorf("exit code %d, %d requests for a local image; want 0 and none", end.Code, requests.Load()-before)
	}
}

func TestConcurrentPullsShareOneDownload(t *testing.T) {
	th := newTestHost(t)
	var manifests atomic.Int64
	server := containerdtest.NewRegistry(t, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") {
				manifests.Add(1)
			}
			next.ServeHTTP(w, r)
		})
	})
	containerdtest.Alias(t, th.HostsDir, "busy.test", server.URL)
	containerdtest.Push(t, server, "app:1", containerdtest.Busybox(t, nil))
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if err := th.runtime.Task(th.spec(imageTemplate("busy.test/app:1"))).Prepare(th.ctx); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if n := manifests.Load(); n != 1 {
		t.Errorf("the manifest was fetched %d times, want once", n)
	}
}

// privateRegistry returns a registry that accepts the user bee with the password honey, or the
// bearer token pollen.
func privateRegistry(t *testing.T) *httptest.Server {
	return containerdtest.NewRegistry(t, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			user, pass, _ := r.BasicAuth()
			if (user != "bee" || pass != "honey") && r.Header.Get("Authorization") != "Bearer pollen" {
				w.Header().Set("WWW-Authenticate", `Basic realm="hive"`)
				http.Error(w, "credentials required", http.StatusUnauthorized)
				return
			}
			next.ServeHTTP(w, r)
		})
	})
}

func TestPullSendsCredentialsOnlyToRegistry(t *testing.T) {
	th := newTestHost(t)
	server := privateRegistry(t)
	host := strings.TrimPrefix(server.URL, "http://")
	bee := remote.WithAuth(&authn.Basic{Username: "bee", Password: "honey"})
	containerdtest.Push(t, server, "app:1", containerdtest.Busybox(t, nil), bee)
	containerdtest.Push(t, server, "app:2", containerdtest.Busybox(t, func(c *v1.Config) { c.User = "app" }), bee)
	attempt := func(tag string, auth *modelv1.RegistryAuth) error {
		spec := th.spec(imageTemplate(host + "/app:" + tag))
		spec.RegistryAuth = auth
		return th.runtime.Task(spec).Prepare(th.ctx)
	}
	for message, auth := range map[string]*modelv1.RegistryAuth{
		"refuses access without credentials": nil,
		"refuses user bee":                   {Registry: host, Username: "bee", Password: []byte("wax")},
		"refuses user wasp":                  {Registry: host, Username: "wasp", Password: []byte("wax")},
		"refuses the token":                  {Registry: host, RegistryToken: []byte("wax")},
		"refuses access without":             {Registry: "elsewhere.test", Username: "bee", Password: []byte("honey")},
	} {
		err := attempt("1", auth)
		if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "registry "+host+" "+message) || strings.Contains(err.Error(), "wax") {
			t.Errorf("Prepare: %v, want a rejection because the registry %s", err, message)
		}
	}
	th.must(attempt("1", &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("honey")}))
	th.must(attempt("2", &modelv1.RegistryAuth{Registry: host, RegistryToken: []byte("pollen")}))
}

// unresponsiveAddress returns an address that does not answer connections, because the listener's
// queue is full.
func unresponsiveAddress(t *testing.T) string {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		t.Cleanup(func() { unix.Close(fd) })
		err = unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
	}
	if err == nil {
		err = unix.Listen(fd, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	name, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	address := fmt.Sprintf("127.0.0.1:%d", name.(*unix.SockaddrInet4).Port)
	for range 2 {
		if conn, err := net.DialTimeout("tcp", address, 200*time.Millisecond); err == nil {
			t.Cleanup(func() { conn.Close() })
		}
	}
	return address
}

func TestRegistryCAIsReadFromHostsFile(t *testing.T) {
	th := newTestHost(t)
	var handler http.Handler
	plain := containerdtest.NewRegistry(t, func(next http.Handler) http.Handler { handler = next; return next })
	containerdtest.Push(t, plain, "app:1", containerdtest.Busybox(t, nil))
	secure := httptest.NewUnstartedServer(handler)
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	t.Cleanup(secure.Close)
	containerdtest.Alias(t, th.HostsDir, "stranger.test", secure.URL)
	err := th.runtime.Task(th.spec(imageTemplate("stranger.test/app:1"))).Prepare(th.ctx)
	if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "certificate signed by unknown authority") {
		t.Errorf("without the root certificate: %v, want a rejection because of the server's certificate", err)
	}
	root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
	file := filepath.Join(th.Dir, "root.pem")
	th.must(os.WriteFile(file, root, 0o644))
	containerdtest.Alias(t, th.HostsDir, "secure.test", secure.URL)
	hosts := filepath.Join(th.HostsDir, "secure.test", "hosts.toml")
	th.must(os.WriteFile(hosts, fmt.Appendf(nil, "server = %q\nca = %q\n", secure.URL, file), 0o644))
	th.must(th.runtime.Task(th.spec(imageTemplate("secure.test/app:1"))).Prepare(th.ctx))
}

func TestUnreachableRegistriesFailWithinSeconds(t *testing.T) {
	th := newTestHost(t)
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	th.must(err)
	th.must(closed.Close())
	containerdtest.Alias(t, th.HostsDir, "closed.test", "http://"+closed.Addr().String())
	dark := unresponsiveAddress(t)
	containerdtest.Alias(t, th.HostsDir, "dark.test", "http://"+dark)
	var wg sync.WaitGroup
	for host, message := range map[string]string{
		"closed.test": "connection refused",
		"dark.test":   "registry " + dark + " did not answer within 10",
	} {
		wg.Go(func() {
			err := th.runtime.Task(th.spec(imageTemplate(host + "/app:1"))).Prepare(th.ctx)
			if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), message) {
				t.Errorf("%s: %v, want a rejection with %q", host, err, message)
			}
			t.Log(err)
		})
	}
	wg.Wait()
}

func TestMissingImageAndMissingPlatformDiffer(t *testing.T) {
	th := newTestHost(t)
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "far.test", server.URL)
	index := mutate.AppendManifests(empty.Index, mutate.IndexAddendum{
		Add:        containerdtest.Busybox(t, nil),
		Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "s390x"}},
	})
	ref, err := name.ParseReference(strings.TrimPrefix(server.URL, "http://")+"/app:1", name.Insecure)
	th.must(err)
	th.must(remote.WriteIndex(ref, index))
	for image, message := range map[string]string{
		"far.test/app:1":    "registry far.test has it, but not for linux/",
		"far.test/app:2":    "no such image far.test/",
		"far.test/nobody:1": "no such image far.test/nobody:1: registry far.test does not have it",
	} {
		err := th.runtime.Task(th.spec(imageTemplate(image))).Prepare(th.ctx)
		if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), message) {
			t.Errorf("%s: %v, want a rejection with %q", image, err, message)
		}
	}
}

func TestPullEndsWithItsContext(t *testing.T) {
	th := newTestHost(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	th.must(err)
	t.Cleanup(func() { silent.Close() })
	containerdtest.Alias(t, th.HostsDir, "silent.test", "http://"+silent.Addr().String())
	ctx, stop := context.WithTimeout(th.ctx, 50*time.Millisecond)
	defer stop()
	err = th.runtime.Task(th.spec(imageTemplate("silent.test/app:1"))).Prepare(ctx)
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("Prepare: %v, want the context's deadline and no rejection", err)
	}
}
