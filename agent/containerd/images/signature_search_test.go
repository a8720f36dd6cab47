package images_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/internal/imagetrust/imagetrusttest"
	"github.com/skep-project/skep/internal/phrase"
)

const (
	onlyServer   = "server = \"SIGNED\"\n"
	usualEntry   = "\ncapabilities = [\"pull\", \"resolve\"]\n"
	noSignature  = "the registry has no signature"
	signedByP256 = "signed by p256"
)

// A front answers a request in place of the registry, or returns false.
type front func(http.ResponseWriter, *http.Request) bool

// signedImagesBehind returns the registry that has the name SIGNED in a hosts.toml. f may be nil.
func signedImagesBehind(t *testing.T, referrersAPI bool, hosts string, f front) signedImages {
	t.Helper()
	runtime, dir := runtimeWithoutContainerd(t)
	s := signedImages{imagetrusttest.NewRegistry(t, referrersAPI), t, runtime}
	writeHosts(t, dir, "signed.test", strings.ReplaceAll(hosts, "SIGNED", serve(t, f.before(s))))
	return s
}

func (f front) before(registry http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if f == nil || !f(w, r) {
			registry.ServeHTTP(w, r)
		}
	}
}

// statusFor answers the requests whose path has a part.
func statusFor(part string, status int) front {
	return func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.Contains(r.URL.Path, part) {
			return false
		}
		w.WriteHeader(status)
		return true
	}
}

func (s signedImages) want(repository, reason string) {
	s.t.Helper()
	if got := s.judge(repository, s.Digest(repository), "p256"); !strings.Contains(got, reason) {
		s.t.Errorf("%s: got %q, want %q", repository, got, reason)
	}
}

func TestASignatureIsFoundAtAnyHost(t *testing.T) {
	t.Parallel()
	const away = "http://127.0.0.1:0" // no server can have this port
	mirror := func(address string) string { return fmt.Sprintf("%s[host.%q]", onlyServer, address) }
	copied := imagetrusttest.NewRegistry(t, false)
	for name, tt := range map[string]struct{ hosts, unsigned string }{
		"usual capabilities":        {onlyServer + usualEntry, noSignature},
		"registry away":             {`server = "` + away + "\"\n[host.\"SIGNED\"]" + usualEntry, "cannot be reached"},
		"mirror only for pulls":     {`server = "` + away + "\"\n[host.\"SIGNED\"]\ncapabilities = [\"pull\"]", "cannot be reached"},
		"mirror away":               {mirror(away), noSignature},
		"empty mirror":              {mirror(serve(t, http.NotFound)), noSignature},
		"mirror without access":     {mirror(serve(t, statusFor("/", http.StatusForbidden).before(nil))), noSignature},
		"mirror without signatures": {mirror(serve(t, statusFor("/sha256-", http.StatusNotFound).before(copied))), noSignature},
		"mirror with copies":        {mirror(serve(t, copied.ServeHTTP)), noSignature},
	} {
		for _, referrersAPI := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", API ", referrersAPI), func(t *testing.T) {
				s := signedImagesBehind(t, referrersAPI, tt.hosts, nil)
				s.want("v2-p256", signedByP256)
				s.want("v3-p256", signedByP256)
				s.want("unsigned", tt.unsigned)
				if tt.unsigned == noSignature {
					s.want("v3-rsa", ": 1 by another signer")
				}
			})
		}
	}
}

func TestASilentRegistryHidesNoSignatureOfItsMirror(t *testing.T) {
	t.Parallel()
	silent := serve(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	signedImagesBehind(t, false, fmt.Sprintf("server = %q\n[host.\"SIGNED\"]", silent), nil).want("v3-p256", signedByP256)
}

func TestASignatureIsFoundWithTheCAOfAHostEntry(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(imagetrusttest.NewRegistry(t, false))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600)
	s := signedImagesBehind(t, false, fmt.Sprintf("server = %[1]q\n[host.%[1]q]\nca = %q", server.URL, ca)+usualEntry, nil)
	s.want("v3-p256", signedByP256)
	s.want("unsigned", noSignature)
}

func TestASignatureIsFoundOnALaterPageOfTheSameHost(t *testing.T) {
	t.Parallel()
	other := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the manager has followed a link to another server") })
	for _, tt := range []struct{ link, want string }{
		{`<PATH?page=2>; rel="next"`, signedByP256},
		{`<?page=1>; rel="prev", <?page=2>;rel=next`, signedByP256},
		{"<" + other + `PATH?page=2>; rel="next"`, signedByP256},
		{`<PATH>; rel="next"`, "more than 32 pages"},
		{`</gone>; rel="next"`, "404"},
	} {
		signedImagesBehind(t, true, onlyServer, func(w http.ResponseWriter, r *http.Request) bool {
			if !strings.Contains(r.URL.Path, "/referrers/") || r.URL.RawQuery == "page=2&ns=signed.test" {
				return false
			}
			w.Header().Set("Link", strings.ReplaceAll(tt.link, "PATH", r.URL.Path))
			fmt.Fprint(w, `{"manifests":[]}`)
			return true
		}).want("v3-p256", tt.want)
	}
}

func TestAFailedRequestIsNoMissingSignatureAndHidesNoOther(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		part             string
		status           int
		repository, want string
	}{
		{"/referrers/", http.StatusForbidden, "v3-p256", "refuses"},
		{"/referrers/", http.StatusUnauthorized, "v3-p256", "refuses"},
		{"/referrers/", http.StatusOK, "v3-p256", "malformed list"},
		{"/referrers/", http.StatusServiceUnavailable, "v2-rsa", "503"},
		{"/referrers/", http.StatusServiceUnavailable, "v2-p256", signedByP256},
		{"/referrers/", http.StatusNotAcceptable, "unsigned", noSignature},
		{".sig", http.StatusForbidden, "v3-p256", signedByP256},
		{".sig", http.StatusForbidden, "v2-p256", "refuses"},
		{"/blobs/", http.StatusForbidden, "v3-p256", "refuses"},
	} {
		signedImagesBehind(t, true, onlyServer, statusFor(tt.part, tt.status)).want(tt.repository, tt.want)
	}
}

// Harbor answers with 412 in a project that serves only signed artifacts.
func TestARefusedSBOMHidesNoSignature(t *testing.T) {
	t.Parallel()
	images := imagetrusttest.NewRegistry(t, true)
	for repository, want := range map[string]string{"v2-p256": signedByP256, "v3-p256": signedByP256, "v3-rsa": "1 by another signer"} {
		sbom, _ := json.Marshal(imagespec.Manifest{
			MediaType: imagespec.MediaTypeImageManifest,
			Config:    imagespec.Descriptor{MediaType: "application/vnd.goharbor.harbor.sbom.v1", Digest: digest.FromString("")},
			Subject:   &imagespec.Descriptor{Digest: images.Digest(repository)},
		})
		name := digest.FromBytes(sbom).String()
		s := signedImagesBehind(t, true, onlyServer, statusFor(name, http.StatusPreconditionFailed))
		s.PutManifest(repository, name, imagespec.MediaTypeImageManifest, sbom)
		s.want(repository, want)
	}
}

func TestTheImageItselfIsNoListOfSignatures(t *testing.T) {
	t.Parallel()
	s := newSignedImages(t, false)
	for repository, want := range map[string]string{"v2-p256": signedByP256, "v3-p256": "--new-bundle-format=false"} {
		s.PutManifest(repository, "sha256-"+s.Digest(repository).Encoded(), imagespec.MediaTypeImageManifest, s.Manifest(repository, "1"))
		s.want(repository, want)
	}
}

// redirectsReferrers sends the requests for the referrers API to another server, as GHCR does.
func redirectsReferrers(target string) front {
	return func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.Contains(r.URL.Path, "/referrers/") {
			return false
		}
		http.Redirect(w, r, target+"/page?token=secret", http.StatusSeeOther)
		return true
	}
}

func TestASilentTargetOfARedirectHidesNoSignatureOfATagAndIsNamed(t *testing.T) {
	t.Parallel()
	silent := serve(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	stalled := serve(t, func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	withMirror := fmt.Sprintf("%s[host.%q]", onlyServer, serve(t, imagetrusttest.NewRegistry(t, false).ServeHTTP))
	var running sync.WaitGroup // the cases only wait, so they need no CPU of their own
	defer running.Wait()
	for _, tt := range []struct {
		repository, hosts, target string
		timeout                   time.Duration
		signatures                int
	}{
		{"v2-p256", onlyServer, silent, time.Minute, 1},
		{"v3-p256", onlyServer, silent, time.Minute, 1},
		{"v3-p256", onlyServer, stalled, time.Minute, 1},
		{"v3-rsa", withMirror, silent, time.Minute, 1},
		{"unsigned", onlyServer, silent, 10 * time.Second, 0},
	} {
		s := signedImagesBehind(t, false, tt.hosts, redirectsReferrers(tt.target))
		named, _ := reference.ParseNormalizedNamed("signed.test/" + tt.repository + "@" + s.Digest(tt.repository).String())
		running.Go(func() {
			ctx, stop := context.WithTimeout(t.Context(), tt.timeout)
			defer stop()
			found, err := s.runtime.FindImage(ctx, named.(reference.Canonical), nil, true)
			want := "redirects to " + strings.TrimPrefix(tt.target, "http://") + ", which did not answer within"
			if text := fmt.Sprint(err); len(found) != tt.signatures || !strings.Contains(text, want) || strings.Contains(text, "secret") || ctx.Err() != nil {
				t.Errorf("%v: got %d signatures and %q (context: %v), want %d and %q before the deadline", tt, len(found), text, ctx.Err(), tt.signatures, want)
			}
		})
	}
	for repository, want := range map[string]string{"v2-p256": signedByP256, "v3-p256": signedByP256, "v3-rsa": "which did not answer within"} {
		s := signedImagesBehind(t, false, onlyServer, redirectsReferrers(silent))
		running.Go(func() { s.want(repository, want) })
	}
}

func TestADigestIsFoundByHEADAndOnlyA404MeansThatItIsMissing(t *testing.T) {
	t.Parallel()
	for status, isMissing := range map[int]bool{http.StatusOK: false, http.StatusNotFound: true, http.StatusUnauthorized: false, http.StatusServiceUnavailable: false} {
		s := signedImagesBehind(t, false, onlyServer, func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method != http.MethodHead {
				t.Errorf("status %d: got %s %s, want only HEAD", status, r.Method, r.URL)
			}
			return status != http.StatusOK && statusFor("/", status)(w, r)
		})
		named, _ := reference.ParseNormalizedNamed("signed.test/unsigned:1@" + s.Digest("unsigned").String())
		ctx, stop := context.WithTimeout(t.Context(), 3*time.Second) // ends the attempts after a 503
		_, err := s.runtime.FindImage(ctx, named.(reference.Canonical), nil, false)
		stop()
		if (err == nil) != (status == http.StatusOK) || phrase.IsMissingImage(fmt.Sprint(err)) != isMissing {
			t.Errorf("status %d: got %v, want a missing image: %v", status, err, isMissing)
		}
	}
}
