package images_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
)

// A rawManifest is pushed without its layers, which would take minutes for thousands of them.
type rawManifest []byte

func (m rawManifest) RawManifest() ([]byte, error) { return m, nil }

// pullChanged pulls an image whose manifest was changed, and returns the error.
func pullChanged(t *testing.T, change func(*v1.Manifest)) error {
	t.Helper()
	th := newTestHost(t)
	server, image := containerdtest.NewRegistry(t, nil), containerdtest.Busybox(t, nil)
	containerdtest.Alias(t, th.HostsDir, "many.test", server.URL)
	containerdtest.Push(t, server, "app:1", image)
	manifest, err := image.Manifest()
	th.must(err)
	manifest = manifest.DeepCopy()
	change(manifest)
	raw, err := json.Marshal(manifest)
	th.must(err)
	ref, err := name.ParseReference(server.Listener.Addr().String()+"/app:2", name.Insecure)
	th.must(err)
	th.must(remote.Put(ref, rawManifest(raw)))
	return th.runtime.Task(th.spec(imageTemplate("many.test/app:2"))).Prepare(th.ctx)
}

func TestAnImageWithTooManyLayersIsRefused(t *testing.T) {
	const want = "it names more than 10000 manifests, configs and layers"
	if err := pullChanged(t, func(m *v1.Manifest) { m.Layers = slices.Repeat(m.Layers[:1], 10_000) }); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestAManifestWhosePartsDoNotFitIsRefused(t *testing.T) {
	for want, change := range map[string]func(*v1.Manifest){
		"has no config for": func(m *v1.Manifest) {
			m.Config.Platform, m.Layers = &v1.Platform{OS: "linux", Architecture: "s390x"}, nil
		},
		"another manifest":     func(m *v1.Manifest) { m.Layers[0].MediaType = m.MediaType },
		"and its config has 1": func(m *v1.Manifest) { m.Layers = slices.Repeat(m.Layers, 2) },
	} {
		if err := pullChanged(t, change); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
