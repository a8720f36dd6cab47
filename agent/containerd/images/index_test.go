package images_test

import (
	"bytes"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/containerd/images"
)

// TestATaskRunsTheImageOfItsArchitecture: a service names the digest of an index, and each node takes
// the image of its own architecture from it.
func TestATaskRunsTheImageOfItsArchitecture(t *testing.T) {
	th := newTestHost(t)
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "mixed.test", server.URL)
	other, err := random.Image(64, 1)
	th.must(err)
	index := mutate.AppendManifests(empty.Index,
		mutate.IndexAddendum{Add: other, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "s390x"}}},
		mutate.IndexAddendum{Add: containerdtest.Busybox(t, nil), Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: runtime.GOARCH}}})
	tag, err := name.NewTag(strings.TrimPrefix(server.URL, "http://")+"/app:1", name.Insecure)
	th.must(err)
	th.must(remote.WriteIndex(tag, index))
	resolved, err := th.runtime.ResolveImage(th.ctx, "mixed.test/app:1", nil)
	th.must(err)
	if digest, err := index.Digest(); err != nil || resolved != "mixed.test/app:1@"+digest.String() {
		t.Fatalf("resolved to %q, %v; want the digest %v of the index", resolved, err, digest)
	}
	tmpl := shell("echo it runs")
	tmpl.Container.Image = resolved
	if exit, out := th.run(tmpl); exit.Code != 0 || out != "it runs\n" {
		t.Errorf("exit code %d, output %q; want the program of this architecture", exit.Code, out)
	}
}

// Without a login, ECR Public sends one manifest a second, and an index needs two.
func TestAnIndexIsPulledFromARegistryThatSendsOneManifestAtATime(t *testing.T) {
	th := newTestHost(t)
	var sent, refused atomic.Bool
	server := containerdtest.NewRegistry(t, func(registry http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodHead { // begins an attempt
				sent.Store(false)
			} else if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") && sent.Swap(true) {
				refused.Store(true)
				w.WriteHeader(http.StatusTooManyRequests)
				return
			}
			registry.ServeHTTP(w, r)
		})
	})
	tag, err := name.NewTag(strings.TrimPrefix(server.URL, "http://")+"/app:1", name.Insecure)
	th.must(err)
	th.must(remote.WriteIndex(tag, mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: randomImage(t, 1, "")})))
	if err := th.runtime.Task(th.spec(imageTemplate(tag.String()))).Prepare(th.ctx); err != nil || !refused.Load() {
		t.Errorf("got %v, refused: %t; want the image after a refusal", err, refused.Load())
	}
}

func TestAnImageForTheLevelOfThisCPUIsAccepted(t *testing.T) {
	th := newTestHost(t)
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "level.test", server.URL)
	img := randomImage(t, 1, images.HostVariant())
	containerdtest.Push(t, server, "app:1", img)
	th.must(th.runtime.Task(th.spec(imageTemplate("level.test/app:1"))).Prepare(th.ctx))
	_, err := th.runtime.LoadImages(th.ctx, bytes.NewReader(th.dockerArchive(img)))
	th.must(err)
}
