package images

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	"github.com/skep-project/skep/internal/taskstate"
)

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
	setTimeouts(transport)
	c.Transport = noRetryTransport{transport, limits, user}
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
			if !errors.Is(first, taskstate.ErrRejected) || !strings.Contains(first.Error(), want) {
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
