package images_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
)

// layerWith returns a layer whose files are empty.
func layerWith(t *testing.T, entries ...tar.Header) v1.Layer {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range entries {
		h.Mode = 0o755
		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil })
	if err != nil {
		t.Fatal(err)
	}
	return layer
}

func TestAContainerSeesTheFilesOfLayersThatHaveBrokenOtherRuntimes(t *testing.T) {
	th, server := newTestHost(t), containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "layers.test", server.URL)
	app, file := tar.Header{Name: "app/"}, tar.Header{Name: "app/file"}
	link := tar.Header{Name: "app/link", Typeflag: tar.TypeSymlink, Linkname: "file"}
	withAttribute := link
	withAttribute.PAXRecords = map[string]string{"SCHILY.xattr.user.origin": "x"}
	for i, c := range []struct {
		name   string
		layers [][]tar.Header
		want   string
	}{
		{"a deleted file", [][]tar.Header{{app, file}, {app, {Name: "app/.wh.file"}}}, "/app"},
		{"an opaque directory with a link of the same name", [][]tar.Header{{app, file, link}, {app, {Name: "app/.wh..wh..opq"}, link}}, "/app /app/link"},
		{"a link with an attribute", [][]tar.Header{{app, withAttribute}}, "/app /app/link"},
		{"a hard link without its directory", [][]tar.Header{{file, {Name: "app/sub/hard", Typeflag: tar.TypeLink, Linkname: "app/file"}}}, "/app /app/file /app/sub /app/sub/hard"},
		{"the same layer twice", [][]tar.Header{{app, file}, {app, {Name: "app/.wh.file"}}, {app, file}}, "/app /app/file"},
		{"several empty layers", [][]tar.Header{{}, {}, {app}, {}}, "/app"},
		{"an entry for the root", [][]tar.Header{{{Name: "/", Typeflag: tar.TypeDir, Uid: 7}, app}}, "/app"},
	} {
		img := containerdtest.Busybox(t, nil)
		for _, entries := range c.layers {
			var err error
			img, err = mutate.AppendLayers(img, layerWith(t, entries...))
			th.must(err)
		}
		name := fmt.Sprint("app:", i)
		containerdtest.Push(t, server, name, img)
		template := shell("busybox find /app | busybox sort")
		template.Container.Image = "layers.test/" + name
		spec := th.spec(template)
		spec.UnpacksEarly = true
		task := th.runtime.Task(spec)
		th.must(task.Prepare(th.ctx))
		th.must(task.Start(th.ctx))
		_, err := task.Wait(th.ctx)
		th.must(err)
		if got := strings.Join(strings.Fields(th.printed(spec)), " "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
