package containerd

import (
	"bufio"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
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
	"github.com/containerd/containerd/v2/core/remotes/docker/config"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/textfile/textfiletest"
)

// mirrorOf returns the first host that the resolver contacts for an image of
// registry.test with data as its hosts.toml, and the path of that file.
func mirrorOf(t *testing.T, data string) (host, path string, err error) {
	t.Helper()
	root := t.TempDir()
	path = filepath.Join(root, "registry.test", "hosts.toml")
	if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(data), 0o600)); err != nil {
		t.Fatal(err)
	}
	hosts, err := registryHosts(t.Context(), config.HostOptions{HostDir: config.HostDirFromRoot(root)})("registry.test")
	if err != nil {
		return "", path, err
	}
	return hosts[0].Host, path, nil
}

func TestHostsFileIsUsedOrRejected(t *testing.T) {
	t.Parallel()
	const noBreakSpace = "a no-break space, as in text copied from a web page; TOML needs normal spaces"
	const good = "server = \"https://registry.test\"\n\n[host.\"https://mirror.test\"]\n  capabilities = [\"pull\", \"resolve\"]\n"
	for _, v := range textfiletest.Variants(good) {
		host, path, err := mirrorOf(t, string(v.Data))
		switch {
		case v.Cause == "" && (err != nil || host != "mirror.test"):
			t.Errorf("%s: %s, %v; want mirror.test", v.Name, host, err)
		case v.Cause != "" && (err == nil || !strings.HasPrefix(err.Error(), path+": "+v.Cause)):
			t.Errorf("%s: %v, want the path and %q", v.Name, err, v.Cause)
		}
	}
	for name, tt := range map[string]struct{ data, want string }{
		"a quote is missing":               {"server = \"https://registry.test\"\n[host.\"https://mirror.test]\n", "line 2: "},
		"a no-break space after a key":     {"server\u00a0= \"https://registry.test\"\n", "line 1: " + noBreakSpace},
		"a no-break space before a value":  {good + "  skip_verify =\u00a0true\n", "line 5: " + noBreakSpace},
		"a no-break space before a key":    {good + "\u00a0 skip_verify = true\n", "line 5: " + noBreakSpace},
		"a no-break space in a host":       {strings.Replace(good, "mirror.test", "mirror.test\u00a0", 1), "line 3: " + noBreakSpace},
		"a no-break space in a capability": {strings.Replace(good, "pull", "pull\u00a0", 1), "line 4: " + noBreakSpace},
		"marks of Markdown":                {"```toml\n" + good + "```\n", "line 1: a mark of Markdown around the file; remove it"},
		"a no-break space in a comment":    {good + "  skip_verify = yes # for\u00a0now\n", "line 5: toml: "},
		"a capability is wrong":            {strings.Replace(good, "pull", "pul", 1), "unknown capability pul"},
		"a time is wrong":                  {good + "  dial_timeout = \"soon\"\n", "soon"},
		"a type is wrong":                  {good + "  skip_verify = \"yes\"\n", "line 5: "},
		"the file is empty":                {"", "the file is empty"},
		"an error after a byte order mark": {"\ufeff" + good + "x", "line 5: "},
	} {
		if host, path, err := mirrorOf(t, tt.data); err == nil || !strings.HasPrefix(err.Error(), path+": ") || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %s, %v; want an error with the path and %q", name, host, err, tt.want)
		}
	}
	if host, _, err := mirrorOf(t, "# no mirrors\n"); err != nil || host != "registry.test" {
		t.Errorf("a file without hosts: %s, %v; want the registry itself", host, err)
	}
}

// TestDecodedHostsFileFindsCertificates reads certificates by relative paths, from the
// file as it is and as editors save it.
func TestDecodedHostsFileFindsCertificates(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	server := httptest.NewTLSServer(http.NotFoundHandler())
	t.Cleanup(server.Close)
	root := t.TempDir()
	dir := filepath.Join(root, "registry.test")
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(root, "ca.pem"), ca, 0o600), os.WriteFile(filepath.Join(dir, "ca.pem"), ca, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"ca.pem", "../ca.pem", "./../registry.test/ca.pem", filepath.Join(root, "ca.pem"), "missing.pem"} {
		for _, v := range textfiletest.Variants(fmt.Sprintf("[host.%q]\n  ca = '%s'\n", server.URL, name)) {
			if v.Cause != "" {
				continue
			}
			if err := os.WriteFile(filepath.Join(dir, hostsTOML), v.Data, 0o600); err != nil {
				t.Fatal(err)
			}
			hosts, err := registryHosts(t.Context(), config.HostOptions{HostDir: config.HostDirFromRoot(root)})("registry.test")
			if name == "missing.pem" {
				if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", filepath.Join(dir, name))) {
					t.Errorf("%s, %s: %v; want an error with its path", v.Name, name, err)
				}
				continue
			}
			if err != nil {
				t.Errorf("%s, %s: %v", v.Name, name, err)
				continue
			}
			resp, err := hosts[0].Client.Get(server.URL)
			if err != nil {
				t.Errorf("%s, %s: %v; want a trusted certificate", v.Name, name, err)
				continue
			}
			resp.Body.Close()
			hosts[0].Client.CloseIdleConnections()
		}
	}
	if left, err := os.ReadDir(os.TempDir()); err != nil || len(left) > 0 {
		t.Errorf("temporary files left: %v, %v; want none", left, err)
	}
}

// registryClient returns a registry client whose requests answer handles.
func registryClient(t *testing.T, limits *rateLimits, user string, answer func(*http.Request) string) *http.Client {
	t.Helper()
	c := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() { // ends with the connection
			defer far.Close()
			in := bufio.NewReader(far)
			for {
				req, err := http.ReadRequest(in)
				if err != nil {
					return
				}
				if _, err := io.WriteString(far, "HTTP/1.1 "+answer(req)); err != nil {
					return
				}
			}
		}()
		return near, nil
	}}}
	transport := c.Transport.(*http.Transport)
	t.Cleanup(transport.CloseIdleConnections)
	if err := withTimeouts(c, limits, user); err != nil {
		t.Fatal(err)
	}
	return c
}

// TestLayersHaveALongerFirstByteTimeout checks that a layer may start late, because a caching proxy
// fetches the whole layer before it answers.
func TestLayersHaveALongerFirstByteTimeout(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		method string
		after  time.Duration
		late   bool
	}{
		{http.MethodGet, 59 * time.Second, false}, {http.MethodGet, 61 * time.Second, true},
		{http.MethodHead, 4 * time.Second, false}, {http.MethodHead, 6 * time.Second, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := registryClient(t, &rateLimits{}, "", func(*http.Request) string {
				time.Sleep(tt.after)
				return "200 OK\r\nContent-Length: 0\r\n\r\n"
			})
			req, err := http.NewRequestWithContext(t.Context(), tt.method, "http://registry.test/v2/app/blobs/x", nil)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := c.Do(req)
			if err == nil {
				resp.Body.Close()
			}
			if late := errors.As(err, new(timeoutError)); late != tt.late || err != nil && !late {
				t.Errorf("%s, first byte after %v: unexpected result %v", tt.method, tt.after, err)
			}
			time.Sleep(tt.after) // virtual time; lets the registry end
		})
	}
}

// TestTheLastHostHasMoreTimeToAnswer: a registry without mirrors can be a caching proxy, which first asks another one.
func TestTheLastHostHasMoreTimeToAnswer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for i, tt := range []struct {
			after time.Duration
			late  bool
		}{{6 * time.Second, true}, {59 * time.Second, false}, {61 * time.Second, true}} {
			client := registryClient(t, &rateLimits{}, "", func(*http.Request) string {
				time.Sleep(tt.after)
				return "200 OK\r\nContent-Length: 0\r\n\r\n"
			})
			const all = docker.HostCapabilityPull | docker.HostCapabilityResolve
			hosts, err := new(lastHost).among(func(string) ([]docker.RegistryHost, error) {
				return []docker.RegistryHost{{Client: client, Capabilities: all}, {Client: client, Capabilities: all}, {Client: client, Capabilities: docker.HostCapabilityPush}}, nil
			})("registry.test")
			if err != nil {
				t.Fatal(err)
			}
			resp, err := hosts[min(i, 1)].Client.Head("http://registry.test/v2/app/manifests/1")
			if err == nil {
				resp.Body.Close()
			}
			if late := errors.As(err, new(timeoutError)); late != tt.late || err != nil && !late {
				t.Errorf("host %d of 2 answers after %v: unexpected result %v", min(i, 1)+1, tt.after, err)
			}
			time.Sleep(tt.after) // virtual time; lets the registry end
		}
	})
}

func TestRateLimitIsRespected(t *testing.T) {
	t.Parallel()
	const limited = `{"errors":[{"code":"TOOMANYREQUESTS","message":"You have reached your\n pull rate limit."}]}`
	synctest.Test(t, func(t *testing.T) {
		limits, asked := &rateLimits{}, 0
		answer := func(*http.Request) string {
			asked++
			return fmt.Sprintf("429 Too Many Requests\r\nRetry-After: 60\r\nContent-Length: %d\r\n\r\n%s", len(limited), limited)
		}
		get := func(user string) error {
			resp, err := registryClient(t, limits, user, answer).Get("http://registry.test/v2/app/manifests/1")
			if err == nil {
				resp.Body.Close()
			}
			return err
		}
		first := pullError("registry.test/app:1", credentials{}, get(""))
		for _, want := range []string{"registry registry.test answers", "You have reached your pull rate limit.", "no request is sent before 2000-01-01T00:01:00Z", `"docker login registry.test"`} {
			if !errors.Is(first, exec.ErrRejected) || !strings.Contains(first.Error(), want) {
				t.Errorf("pull error: %v, want a rejection with %q", first, want)
			}
		}
		for _, step := range []struct {
			user  string
			after time.Duration
			asked int
		}{{"", 59 * time.Second, 1}, {"bee", 0, 2}, {"", time.Second, 3}} {
			time.Sleep(step.after)
			if err := get(step.user); !errors.As(err, new(rateLimit)) || asked != step.asked {
				t.Errorf("user %q after %v more: %d requests, %v; want %d", step.user, step.after, asked, err, step.asked)
			}
		}
	})
}

func TestExplanationIsOneLine(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]string{
		"":                        "",
		"slow down\r\n\x1b[1mnow": "slow down [1mnow",
		"<html>429</html>":        "",
		`{"errors":[{"message":"a"},{"message":"b"}]}`: "a b",
		`{"detail":"x"}`:         "",
		strings.Repeat("é", 200): strings.Repeat("é", 150) + "…",
	} {
		if got := explanation([]byte(body)); got != want {
			t.Errorf("%q: %q, want %q", body, got, want)
		}
	}
}
