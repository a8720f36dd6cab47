package registry_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/registry"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestARegistryChecksALogin uses the two ways in which registries ask for credentials: with each request, or
// for a token of another server, which may have a private address.
func TestARegistryChecksALogin(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		accepted := user == "bee" && password == "honey"
		switch {
		case r.URL.Path == "/token" && accepted:
			fmt.Fprint(w, `{"token":"pollen"}`)
		case r.URL.Path == "/v2/" && (accepted || r.Header.Get("Authorization") == "Bearer pollen"):
		case r.URL.Path == "/v2/" && strings.HasPrefix(r.Host, "localhost:"):
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+strings.Replace(r.Host, "localhost", "127.0.0.1", 1)+`/token",service="hive"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			w.Header().Set("WWW-Authenticate", `Basic realm="hive"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	t.Cleanup(server.Close)
	logins := registry.Checker{HostsDir: t.TempDir()}
	basic := strings.TrimPrefix(server.URL, "http://")
	for _, host := range []string{basic, strings.Replace(basic, "127.0.0.1", "localhost", 1)} {
		auth := &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("honey")}
		if err := logins.CheckLogin(t.Context(), auth); err != nil {
			t.Errorf("%s: %v", host, err)
		}
		auth.Password = []byte("waxwax")
		err := logins.CheckLogin(t.Context(), auth)
		if !errdefs.IsUnauthorized(err) || !strings.Contains(err.Error(), "refuses user bee") || strings.Contains(err.Error(), "waxwax") {
			t.Errorf("%s: a wrong password gives %v", host, err)
		}
	}
	if err := logins.CheckLogin(t.Context(), &modelv1.RegistryAuth{Registry: "a b"}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("an invalid name gives %v", err)
	}
}

// hostsWith returns a checker for which a registry has the given hosts.toml, or none if it is empty.
func hostsWith(t *testing.T, host, text string) registry.Checker {
	t.Helper()
	root := t.TempDir()
	if text != "" {
		dir := filepath.Join(root, host)
		if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "hosts.toml"), []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return registry.Checker{HostsDir: root}
}

// TestALoginIsSentWithoutTLSOnlyIfTheHostsFileSaysSo runs itself in a new process, because Go reads the variables for proxies
// once. Its proxy answers for all hosts.
func TestALoginIsSentWithoutTLSOnlyIfTheHostsFileSaysSo(t *testing.T) {
	if os.Getenv("OWN_PROCESS") == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$") //nolint:gosec // this test
		cmd.Env = []string{"OWN_PROCESS=1", "TMPDIR=" + t.TempDir()}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v:\n%s", err, out)
		}
		return
	}
	var sent atomic.Bool
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, _, has := r.BasicAuth(); has {
			sent.Store(true)
			return
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="hive"`)
		w.WriteHeader(http.StatusUnauthorized) // also to the request for a tunnel, so no host has TLS
	}))
	t.Cleanup(proxy.Close)
	t.Setenv("HTTP_PROXY", proxy.URL)
	t.Setenv("HTTPS_PROXY", proxy.URL)
	for _, tt := range []struct {
		host, hostsFile string
		plain           bool
	}{
		{"10.9.9.9:5000", "", false},
		{"hive.local", "", false},
		{"127.0.0.1.hive.test", "", false},
		{"10.9.9.9:5000", `[host."http://mirror.test"]`, false},
		{"10.9.9.9:5000", `server = "http://10.9.9.9:5000"`, true},
		{"hive.test", `[host."http://hive.test"]`, true},
		{"hive.test:5000", "[host.\"http://hive.test:5000\"]\nskip_verify = true", true},
	} {
		sent.Store(false)
		err := hostsWith(t, tt.host, tt.hostsFile).CheckLogin(t.Context(), &modelv1.RegistryAuth{Registry: tt.host, Username: "bee", Password: []byte("honey")})
		// Only for a private address does a failure of HTTPS suggest a registry without TLS.
		lacksHint := err != nil && tt.host == "10.9.9.9:5000" && !strings.HasSuffix(err.Error(), tt.host+"/hosts.toml")
		if sent.Load() != tt.plain || (err == nil) != tt.plain || lacksHint {
			t.Errorf("%s with %q: password sent: %v, %v; want %v, or an error that names hosts.toml", tt.host, tt.hostsFile, sent.Load(), err, tt.plain)
		}
	}
}

func TestARegistryWithTLSMayNameItselfWithHTTP(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/token" {
			fmt.Fprint(w, `{"access_token":"pollen"}`)
		} else if r.Header.Get("Authorization") != "Bearer pollen" {
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	t.Cleanup(server.Close)
	host := server.Listener.Addr().String()
	logins := hostsWith(t, host, fmt.Sprintf("[host.%q]\nskip_verify = true", server.URL))
	if err := logins.CheckLogin(t.Context(), &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("honey")}); err != nil {
		t.Error(err)
	}
}
