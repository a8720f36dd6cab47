package images_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/taskstate"
)

// TestAFaultOfTheStoreOfLayersIsNamedWithoutItsSignedURL: large registries redirect the requests for parts of images to a store.
func TestAFaultOfTheStoreOfLayersIsNamedWithoutItsSignedURL(t *testing.T) {
	t.Parallel()
	const signature = "c2lnbmF0dXJl"
	r, hostsDir := runtimeWithoutContainerd(t)
	refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "no access to "+r.URL.String(), http.StatusForbidden)
	}))
	t.Cleanup(refusing.Close)
	foreign := httptest.NewUnstartedServer(http.NotFoundHandler())
	foreign.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	foreign.StartTLS()
	t.Cleanup(foreign.Close)
	signed := "/" + signature + "/layer?Signature=" + signature
	for location, want := range map[string]string{
		refusing.URL + signed:         refusing.Listener.Addr().String() + ` answers "403 Forbidden"`,
		foreign.URL + signed:          "request to " + foreign.Listener.Addr().String() + ": tls: ",
		"http://127.0.0.1:0" + signed: "dial tcp 127.0.0.1:0",
		"/%zz?Signature=" + signature: "failed to parse Location header",
	} {
		image := faultyRegistry(t, randomImage(t, 1, ""), "/blobs/", func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.Header().Set("Location", location)
			w.WriteHeader(http.StatusTemporaryRedirect)
		})
		containerdtest.Alias(t, hostsDir, "signs.test", "http://"+strings.TrimSuffix(image, "/app:1"))
		_, err := r.ImagePlatforms(t.Context(), "signs.test/app:1", nil)
		if text := fmt.Sprint(err); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(text, want) || strings.Contains(text, signature) || strings.Contains(text, "login") {
			t.Errorf("%s: %v; want a rejection with %q, without the signature and without a hint about logins", location, err, want)
		}
	}
}

func TestTheReasonOfTheRegistryIsShown(t *testing.T) {
	t.Parallel()
	r, _ := runtimeWithoutContainerd(t)
	for _, tt := range []struct {
		status       int
		reason, want string
	}{
		{http.StatusPreconditionFailed, "it has vulnerabilities", `registry HOST answers "412 Precondition Failed": it has vulnerabilities`},
		{http.StatusForbidden, "see https://firewall.test/rules?token=wax", `registry HOST refuses access without credentials: ` +
			`HOST answers "403 Forbidden": see https://firewall.test/rules; if that is about the login, log in`},
		{http.StatusForbidden, "", "registry HOST refuses access without credentials: no such repository, or it is private; log in"},
	} {
		image := faultyRegistry(t, randomImage(t, 1, ""), "/", answers(tt.status, fmt.Sprintf(`{"errors":[{"code":"DENIED","message":%q}]}`, tt.reason)))
		want := strings.ReplaceAll(tt.want, "HOST", strings.TrimSuffix(image, "/app:1"))
		if _, err := r.ResolveImage(t.Context(), image, nil); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a rejection with %q", err, want)
		}
	}
}

func TestErrorsOfTLSNameTheHostsFile(t *testing.T) {
	t.Parallel()
	r, hostsDir := runtimeWithoutContainerd(t)
	plain := containerdtest.NewRegistry(t, nil).Listener.Addr().String()
	foreign := httptest.NewUnstartedServer(http.NotFoundHandler())
	foreign.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	foreign.StartTLS()
	t.Cleanup(foreign.Close)
	for server, advice := range map[string]string{
		"https://" + plain: `write server = "http://` + plain + `"`,
		foreign.URL:        `add it to the system and restart the daemon, or write ca = "FILE"`,
	} {
		containerdtest.Alias(t, hostsDir, "own.test:5000", server)
		want := advice + " into /etc/containerd/certs.d/own.test:5000/hosts.toml on each node"
		if _, err := r.ResolveImage(t.Context(), "own.test:5000/app:1", nil); !strings.HasSuffix(fmt.Sprint(err), want) {
			t.Errorf("got %v, want the hint %q", err, want)
		}
	}
}

func TestAnOverloadedRegistryCountsAsUnreachable(t *testing.T) {
	t.Parallel()
	r, _ := runtimeWithoutContainerd(t)
	for status, want := range map[int]bool{http.StatusTooManyRequests: true, http.StatusNotFound: false, http.StatusForbidden: false} {
		image := faultyRegistry(t, randomImage(t, 1, ""), "/", func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.Header().Set("Retry-After", "3600") // too late for another attempt
			w.WriteHeader(status)
		})
		_, err := r.ImagePlatforms(t.Context(), image, nil)
		if !errors.Is(err, taskstate.ErrRejected) || errors.Is(err, exec.ErrRegistryUnreachable) != want {
			t.Errorf("status %d: %v; want a rejection with an unreachable registry: %v", status, err, want)
		}
	}
}
