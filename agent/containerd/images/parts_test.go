package images_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
)

// A rawManifest is pushed without its layers, which would take minutes for thousands of them.
type rawManifest []byte

func (m rawManifest) RawManifest() ([]byte, error) { return m, nil }

func TestAnImageWithTooManyLayersIsRefused(t *testing.T) {
	th := newTestHost(t)
	server, image := containerdtest.NewRegistry(t, nil), containerdtest.Busybox(t, nil)
	containerdtest.Alias(t, th.HostsDir, "many.test", server.URL)
	containerdtest.Push(t, server, "app:1", image)
	manifest, err := image.Manifest()
	th.must(err)
	manifest = manifest.DeepCopy()
	manifest.Layers = slices.Repeat(manifest.Layers[:1], 10_000)
	raw, err := json.Marshal(manifest)
	th.must(err)
	ref, err := name.ParseReference(server.Listener.Addr().String()+"/app:2", name.Insecure)
	th.must(err)
	th.must(remote.Put(ref, rawManifest(raw)))

	const want = "it names more than 10000 manifests, configs and layers"
	if err := th.runtime.Task(th.spec(imageTemplate("many.test/app:2"))).Prepare(th.ctx); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
