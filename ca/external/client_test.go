package external_test

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/external"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/ca/issue/cfssltest"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// testCluster is a cluster whose root key is at an external CA.
type testCluster struct {
	*testing.T
	net  cfssltest.Net
	root cfssltest.Root
	is   *issue.Issuer
	c    *external.Client
}

func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	c := &testCluster{T: t, root: cfssltest.NewRoot(t, "outside")}
	var err error
	if c.is, err = issue.NewExternal([][]byte{c.root.DER}); err != nil {
		t.Fatal(err)
	}
	c.c = external.New(external.Config{Dial: c.net.Dial})
	return c
}

// serve starts a real cfssl server at a host.
func (c *testCluster) serve(host string) *cfssltest.Server {
	return c.root.Serve(c.T, c.net.Listen(host+":8888"), c.root.Handler(c.T, nil))
}

// serveHandler starts a server with the test's own handler at a host.
func (c *testCluster) serveHandler(host string, h http.HandlerFunc) *modelv1.ExternalCA {
	return c.root.Serve(c.T, c.net.Listen(host+":8888"), h).At
}

// respondWith returns a handler that always responds with the given certificate, in DER.
func respondWith(der []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
		_ = json.NewEncoder(w).Encode(map[string]any{"success": true, "result": map[string]string{"certificate": string(text)}})
	}
}

// signAll requests certificates from the CAs for a node and a user that do not exist.
func (c *testCluster) signAll(cas ...*modelv1.ExternalCA) error {
	_, err := c.is.SignTestCertificates(id.New(), func(r modelv1.Role) time.Duration { return ca.Lifetime(r, nil) }, time.Now(), func(r ca.SigningRequest, take func([]byte) error) error {
		return c.c.Sign(c.Context(), cas, c.root.DER, r, take)
	})
	return err
}

// signTest requests the test certificates from one CA with Client.SignTest.
func (c *testCluster) signTest(at *modelv1.ExternalCA) error {
	_, err := c.is.SignTestCertificates(id.New(), func(r modelv1.Role) time.Duration { return ca.Lifetime(r, nil) }, time.Now(), func(r ca.SigningRequest, take func([]byte) error) error {
		return c.c.SignTest(c.Context(), at, c.root.DER, r, take)
	})
	return err
}

// TestFailedSignTestKeepsHealth checks that a failed SignTest does not change the
// CA's Health: the order may be wrong.
func TestFailedSignTestKeepsHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		at := c.root.Serve(t, c.net.Listen("one:8888"), c.root.Handler(t, func(s string) string { return strings.ReplaceAll(s, "168h", "9999h") })).At
		for range 2 {
			if err := c.signTest(at); err == nil || !strings.Contains(err.Error(), "https://one:8888: ") || !strings.Contains(err.Error(), "168h0m0s was requested") {
				t.Errorf("got error %v, want the URL and the requested lifetime", err)
			}
		}
		if c.c.Health(at.GetUrl()).Failing() {
			t.Errorf("it is %+v", c.c.Health(at.GetUrl()))
		}
	})
}

func TestSignWithCfssl(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		s := c.serve("one")
		if err := c.signAll(s.At); err != nil {
			t.Fatal(err)
		}
		if h := c.c.Health(s.At.GetUrl()); h.Failing() || !h.Answered.Equal(time.Now()) {
			t.Errorf("health is %+v, want a success now", h)
		}
		if m := c.c.Stats(); m.Signed != 3 || m.Failed != 0 {
			t.Errorf("counters are %+v, want 3 signed and 0 failed", m)
		}
		open := c.root.Serve(t, c.net.Listen("open:8888"), c.root.Handler(t, cfssltest.WithoutAuth))
		open.At.AuthKey = nil
		if err := c.signAll(open.At); err != nil {
			t.Errorf("without authentication: %v", err)
		}
	})
}

func TestWrongAuthKeyIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		s := c.serve("one")
		key := []byte("not the key of the server, but a secret")
		s.At.AuthKey = key
		err := c.signAll(s.At)
		if !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "https://one:8888: the CA refused the request: ") || !strings.Contains(err.Error(), "invalid token") {
			t.Errorf("with another key: %v", err)
		}
		if strings.Contains(err.Error(), hex.EncodeToString(key)) || strings.Contains(err.Error(), string(key)) {
			t.Errorf("the error contains the key: %v", err)
		}
		time.Sleep(time.Minute)
		s.At.AuthKey = nil
		if err := c.signAll(s.At); err == nil || !strings.Contains(err.Error(), "https://one:8888: ") {
			t.Errorf("without a key: %v", err)
		}
	})
}

func TestSignFailsOverToNextCA(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		one, two := c.serve("one"), c.serve("two")
		cas := []*modelv1.ExternalCA{one.At, two.At}
		one.Stop()
		if err := c.signAll(cas...); err != nil {
			t.Fatalf("with one stopped CA: %v", err)
		}
		if h := c.c.Health(one.At.GetUrl()); !h.Failing() || !strings.Contains(h.Err, "refused") {
			t.Errorf("health of the stopped CA is %+v, want connection refused", h)
		}
		select {
		case <-c.c.Changed():
		default:
			t.Error("Changed did not signal the failure")
		}
		two.Stop()
		time.Sleep(time.Minute)
		err := c.signAll(cas...)
		if !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "https://one:8888: ") || !strings.Contains(err.Error(), "https://two:8888: ") {
			t.Errorf("with all CAs stopped: got %v, want an error that names both", err)
		}
		begin := time.Now()
		if err := c.signAll(cas...); err == nil || !strings.Contains(err.Error(), "next attempt in ") || time.Since(begin) > 0 {
			t.Errorf("immediate second call: got %v after %v, want the time of the next attempt", err, time.Since(begin))
		}
		c.serve("two")
		time.Sleep(15 * time.Second)
		if err := c.signAll(cas...); err != nil {
			t.Errorf("after a restart of the CA: %v", err)
		}
		if c.c.Health(two.At.GetUrl()).Failing() {
			t.Error("the CA is still marked as failing")
		}
	})
}

func TestSlowCATimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		slow := c.serveHandler("slow", func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		})
		good := c.serve("two").At
		begin := time.Now()
		if err := c.signAll(slow, good); err != nil || time.Since(begin) != 4*time.Second {
			t.Errorf("got %v after %v, want success after 4s", err, time.Since(begin))
		}
		if h := c.c.Health(slow.GetUrl()); h.Err != "no answer in time" {
			t.Errorf("it is %+v", h)
		}
		// A caller that gives up does not change the CA's Health.
		time.Sleep(time.Minute)
		other := c.serveHandler("other", func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		})
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		if err := c.c.Sign(ctx, []*modelv1.ExternalCA{other}, c.root.DER, ca.SigningRequest{}, nil); err == nil || c.c.Health(other.GetUrl()).Failing() {
			t.Errorf("got error %v, health %+v", err, c.c.Health(other.GetUrl()))
		}
	})
}

// TestWrongResponsesAreRejected checks that each wrong response returns an error that names the
// server, and no certificate.
func TestWrongResponsesAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		stranger := cfssltest.NewRoot(t, "outside")
		for name, tt := range map[string]struct {
			h    http.HandlerFunc
			says string
		}{
			"a root":                   {respondWith(c.root.DER), "CA:TRUE"},
			"another's":                {respondWith(stranger.DER), "not signed by the root"},
			"no PEM":                   {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"success":true,"result":{}}`) }, "exactly one certificate"},
			"no JSON":                  {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>\x1b[2Jhello") }, "is not from cfssl"},
			"refusal without a reason": {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"success":false}`) }, "without a reason"},
			"huge":                     {func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 1<<20)) }, "more than 262144 bytes"},
			"redirect": {func(w http.ResponseWriter, r *http.Request) {
				http.Redirect(w, r, "https://two:8888/", http.StatusTemporaryRedirect)
			}, "is not from cfssl"},
		} {
			at := c.serveHandler(strings.ReplaceAll(name, " ", "-"), func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				tt.h(w, r)
			})
			err := c.signAll(at)
			if !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), tt.says) || !strings.Contains(err.Error(), at.GetUrl()) || strings.Contains(err.Error(), "\x1b") {
				t.Errorf("%s: %v, want %q", name, err, tt.says)
			}
			if !c.c.Health(at.GetUrl()).Failing() {
				t.Errorf("%s: the CA is not marked as failing", name)
			}
		}
	})
}

// TestServerCertificateIsVerified checks that a server is verified only with the configured roots,
// or with the cluster's root if there are none.
func TestServerCertificateIsVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		web := cfssltest.NewRoot(t, "web")
		s := web.Serve(t, c.net.Listen("one:8888"), c.root.Handler(t, nil))
		if err := c.signAll(s.At); err == nil || !strings.Contains(err.Error(), "certificate signed by unknown authority") {
			t.Errorf("verified with the swarm's root: got %v, want an unknown authority", err)
		}
		time.Sleep(time.Minute)
		s.At.Trust = [][]byte{web.DER}
		if err := c.signAll(s.At); err != nil {
			t.Errorf("verified with its own root: %v", err)
		}
	})
}

func TestProbeDetectsOtherRoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		good := c.serve("one").At
		c.c.Probe(t.Context(), good, c.root.DER)
		if h := c.c.Health(good.GetUrl()); h.Failing() || h.Answered.IsZero() {
			t.Errorf("health of a correct CA is %+v", h)
		}
		other := cfssltest.NewRoot(t, "other")
		bad := c.root.Serve(t, c.net.Listen("two:8888"), other.Handler(t, nil)).At
		c.c.Probe(t.Context(), bad, c.root.DER)
		if h := c.c.Health(bad.GetUrl()); !strings.Contains(h.Err, "another root") {
			t.Errorf("health of a CA with another root is %+v", h)
		}
		c.c.Retain([]*modelv1.ExternalCA{good})
		if c.c.Health(bad.GetUrl()) != (external.Health{}) || c.c.Health(good.GetUrl()) == (external.Health{}) {
			t.Error("Forget removed the wrong CA")
		}
	})
}

// TestProbeKeepsSigningError checks that a successful probe does not
// clear the error of a CA that signed incorrectly.
func TestProbeKeepsSigningError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		long := func(s string) string { return strings.ReplaceAll(s, "2160h", "9999h") }
		good, bad := c.root.Handler(t, nil), c.root.Handler(t, long)
		mended := false
		at := c.root.Serve(t, c.net.Listen("one:8888"), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if mended {
				good.ServeHTTP(w, r)
				return
			}
			bad.ServeHTTP(w, r)
		})).At
		if c.signAll(at) == nil {
			t.Fatal("a wrong certificate was accepted")
		}
		time.Sleep(time.Minute)
		c.c.Probe(t.Context(), at, c.root.DER)
		if h := c.c.Health(at.GetUrl()); !strings.Contains(h.Err, "2160h0m0s was requested") {
			t.Errorf("after a successful probe, health is %+v; want the signing error", h)
		}
		if err := c.signTest(at); err == nil {
			t.Error("a test certificate was accepted from a misconfigured CA")
		}
		mended = true
		if err := c.signTest(at); err != nil || c.c.Health(at.GetUrl()).Failing() {
			t.Errorf("test certificate after the repair: error %v, health %+v", err, c.c.Health(at.GetUrl()))
		}
		if err := c.signAll(at); err != nil || c.c.Health(at.GetUrl()).Failing() {
			t.Errorf("after the repair: error %v, health %+v", err, c.c.Health(at.GetUrl()))
		}
	})
}

// TestClientCertificateIsSentOnRequest covers cfssl's option -mutual-tls-ca.
func TestClientCertificateIsSentOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		own := tc.root.TLS(t, "manager")
		shown := 0
		tc.c = external.New(external.Config{Dial: tc.net.Dial, Certificate: func() *tls.Certificate { return &own.Certificates[0] }})
		at := tc.root.ServeTLS(t, tc.net.Listen("one:8888"), func(w http.ResponseWriter, r *http.Request) {
			shown = len(r.TLS.PeerCertificates)
			tc.root.Handler(t, nil).ServeHTTP(w, r)
		}, func(c *tls.Config) { c.ClientAuth = tls.RequestClientCert }).At
		if err := tc.signAll(at); err != nil || shown != 1 {
			t.Errorf("error %v, the client sent %d certificates; want 1", err, shown)
		}
	})
}

func TestUnsupportedRequestKeepsHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		at := c.serveHandler("one", respondWith(c.root.DER))
		err := c.c.Sign(t.Context(), []*modelv1.ExternalCA{at}, c.root.DER, ca.SigningRequest{}, func([]byte) error {
			return fmt.Errorf("check: %w", ca.UnsupportedError("too short"))
		})
		if !errdefs.IsFailedPrecondition(err) || errors.Is(err, errdefs.ErrUnavailable) || c.c.Health(at.GetUrl()).Failing() {
			t.Errorf("got error %v, health %+v", err, c.c.Health(at.GetUrl()))
		}
	})
}

// TestGuideHasTestedConfiguration checks the configuration in
// docs/how-to/external-ca.md, which operators copy.
func TestGuideHasTestedConfiguration(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("../../docs/how-to/external-ca.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(guide), strings.ReplaceAll(cfssltest.Config, cfssltest.KeyInConfig, "file:skep.key")) {
		t.Error("docs/how-to/external-ca.md has another configuration than cfssltest/config.json")
	}
}
