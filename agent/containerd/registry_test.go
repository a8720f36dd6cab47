package containerd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	"github.com/skep-project/skep/agent/exec"
)

// askLastHost asks the only host of a registry whether it has an image.
func askLastHost(t *testing.T, client *http.Client) error {
	t.Helper()
	hosts, err := new(lastHost).among(func(string) ([]docker.RegistryHost, error) {
		return []docker.RegistryHost{{Client: client, Capabilities: docker.HostCapabilityResolve}}, nil
	})("registry.test")
	if err != nil {
		t.Fatal(err)
	}
	resp, err := hosts[0].Client.Head("http://registry.test/v2/app/manifests/1")
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// TestARegistryOnThisHostHasTheTimeOfALastHost: containerd gives its client another transport, which tries HTTPS and HTTP.
func TestARegistryOnThisHostHasTheTimeOfALastHost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := registryClient(t, &rateLimits{}, "", func(*http.Request) string {
			time.Sleep(6 * time.Second)
			return "200 OK\r\nContent-Length: 0\r\n\r\n"
		})
		client.Transport = docker.NewHTTPFallback(client.Transport)
		if err := askLastHost(t, client); err != nil {
			t.Errorf("a registry that answers after 6s: %v", err)
		}
	})
}

func TestTheLastHostIsReachedOverASlowPath(t *testing.T) {
	t.Parallel()
	for takes, late := range map[time.Duration]bool{6 * time.Second: false, 11 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			client := registryClient(t, &rateLimits{}, "", func(*http.Request) string { return "200 OK\r\nContent-Length: 0\r\n\r\n" })
			registry := client.Transport.(noRetryTransport).RoundTripper.(*http.Transport)
			dial := registry.DialContext
			registry.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
				select {
				case <-time.After(takes):
					return dial(ctx, network, address)
				case <-ctx.Done():
					return nil, ctx.Err()
				}
			}
			client.Transport = registry
			if err := withTimeouts(client, &rateLimits{}, ""); err != nil {
				t.Fatal(err)
			}
			if err := askLastHost(t, client); errors.As(err, new(timeoutError)) != late || err != nil && !late {
				t.Errorf("a connection that takes %v: %v; want a timeout: %v", takes, err, late)
			}
		})
	}
}

// TestAnImageIsMissingOnlyIfTheLastHostSaysSo: commands stop waiting for a service whose image does not exist.
func TestAnImageIsMissingOnlyIfTheLastHostSaysSo(t *testing.T) {
	t.Parallel()
	empty, away := httptest.NewServer(http.NotFoundHandler()), httptest.NewServer(nil)
	defer empty.Close()
	away.Close()
	for _, tt := range []struct{ mirror, last, want string }{
		{empty.URL, away.URL, "image registry.test/app:1: registry registry.test cannot be reached"},
		{away.URL, empty.URL, "no such image registry.test/app:1"},
	} {
		r := &Runtime{cfg: Config{HostsDir: t.TempDir()}}
		dir, text := filepath.Join(r.cfg.HostsDir, "registry.test"), fmt.Sprintf("server = %q\n[host.%q]\n", tt.last, tt.mirror)
		if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, hostsTOML), []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
		const ref = "registry.test/app:1"
		_, _, err := r.resolver(t.Context(), credentials{}).Resolve(t.Context(), ref)
		if err = pullError(ref, credentials{}, err); !errors.Is(err, exec.ErrRejected) || !strings.HasPrefix(err.Error(), tt.want) {
			t.Errorf("got %v, want a rejection with %q", err, tt.want)
		}
	}
}
