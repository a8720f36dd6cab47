package images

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

	"github.com/skep-project/skep/internal/hostsfile"
	"github.com/skep-project/skep/internal/taskstate"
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
			setTimeouts(registry)
			if err := askLastHost(t, client); errors.As(err, new(timeoutError)) != late || err != nil && !late {
				t.Errorf("a connection that takes %v: %v; want a timeout: %v", takes, err, late)
			}
		})
	}
}

// answering returns the URL of a host that gives every request a status. With a realm, it names that service for tokens.
func answering(t *testing.T, status int, realm string) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if realm != "" {
			w.Header().Set("WWW-Authenticate", fmt.Sprintf("Bearer realm=%q", realm))
		}
		w.WriteHeader(status)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// TestAnImageIsMissingOnlyIfTheLastHostSaysSo: commands stop waiting for a service whose image does not exist, and an image of the
// host runs only while the registry is away.
func TestAnImageIsMissingOnlyIfTheLastHostSaysSo(t *testing.T) {
	t.Parallel()
	const (
		away        = "http://127.0.0.1:0" // no server can have this port
		unreachable = "image registry.test/app:1: registry registry.test cannot be reached"
		missing     = "no such image registry.test/app:1"
		refuses     = "image registry.test/app:1: registry registry.test refuses"
	)
	empty, closed := answering(t, http.StatusNotFound, ""), answering(t, http.StatusForbidden, "")
	private, withoutTokens := answering(t, http.StatusUnauthorized, closed), answering(t, http.StatusUnauthorized, away)
	for _, tt := range []struct{ name, mirror, last, want string }{
		{"empty mirror, registry away", empty, away, unreachable},
		{"empty mirror, token service away", empty, withoutTokens, unreachable},
		{"empty mirror, private image", empty, private, refuses},
		{"empty mirror, no image", empty, empty, missing},
		{"mirror away, no image", away, empty, missing},
	} {
		r := &Store{cfg: Config{HostsDir: t.TempDir()}}
		dir, text := filepath.Join(r.cfg.HostsDir, "registry.test"), fmt.Sprintf("server = %q\n[host.%q]\n", tt.last, tt.mirror)
		if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, hostsfile.Name), []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
		const ref = "registry.test/app:1"
		_, _, err := r.resolver(t.Context(), credentials{}).Resolve(t.Context(), ref)
		if err = pullError(ref, credentials{}, err); !errors.Is(err, taskstate.ErrRejected) || !strings.HasPrefix(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want a rejection with %q", tt.name, err, tt.want)
		}
	}
}
