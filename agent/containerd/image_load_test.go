package containerd_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
)

// loadedImage is in no registry.
const loadedImage = "docker.io/library/loaded:1"

// imageSaying returns an image whose variable FROM has a value.
func (s *testHost) imageSaying(value string) v1.Image {
	return containerdtest.Busybox(s.t, func(c *v1.Config) { c.Env = []string{"PATH=/bin", "FROM=" + value} })
}

// dockerArchive returns what "docker save loaded:1" writes.
func (s *testHost) dockerArchive(img v1.Image) []byte {
	var file bytes.Buffer
	s.must(tarball.Write(name.MustParseReference("loaded:1"), img, &file))
	return file.Bytes()
}

// ociArchive returns a compressed archive in the format of OCI.
func (s *testHost) ociArchive(img v1.Image, ref string) []byte {
	dir := s.t.TempDir()
	path, err := layout.Write(dir, empty.Index)
	s.must(err)
	s.must(path.AppendImage(img, layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": ref})))
	var file bytes.Buffer
	compressed := gzip.NewWriter(&file)
	w := tar.NewWriter(compressed)
	s.must(w.AddFS(os.DirFS(dir)))
	s.must(w.Close())
	s.must(compressed.Close())
	return file.Bytes()
}

// loadedSays runs the loaded image and returns its variable FROM.
func (s *testHost) loadedSays() string {
	tmpl := shell("echo $FROM")
	tmpl.Container.Image = loadedImage
	_, printed := s.run(tmpl)
	return printed
}

func TestALoadedImageRunsWithoutARegistry(t *testing.T) {
	s := newTestHost(t)
	for value, archive := range map[string][]byte{
		"docker-save": s.dockerArchive(s.imageSaying("docker-save")), "oci-gzip": s.ociArchive(s.imageSaying("oci-gzip"), "loaded:1"),
	} {
		loaded, err := s.runtime.LoadImages(s.ctx, bytes.NewReader(archive))
		if err != nil || len(loaded) != 1 || loaded[0].Name != loadedImage {
			t.Fatalf("%s: loaded %v, %v; want %s", value, loaded, err, loadedImage)
		}
		// The removal of another image lets containerd delete all that no image refers to.
		_, err = s.runtime.LoadImages(s.ctx, bytes.NewReader(s.ociArchive(s.imageSaying("other"), "other:1")))
		s.must(err)
		s.must(s.runtime.RemoveImageForTest(s.ctx, "docker.io/library/other:1"))
		if removed, _, err := s.runtime.PruneImages(s.ctx, false, false); err != nil || len(removed) > 0 {
			t.Errorf("%s: prune removed %v, %v; want the loaded image kept", value, removed, err)
		}
		if got := s.loadedSays(); !strings.Contains(got, value) {
			t.Errorf("the container printed %q, want %s", got, value)
		}
	}
}

func TestAnArchiveThatCannotRunReplacesNoImage(t *testing.T) {
	s := newTestHost(t)
	_, err := s.runtime.LoadImages(s.ctx, bytes.NewReader(s.dockerArchive(s.imageSaying("first"))))
	s.must(err)
	next := s.imageSaying("second")
	config, err := next.ConfigFile()
	s.must(err)
	config = config.DeepCopy()
	config.Architecture = "s390x"
	foreign, err := mutate.ConfigFile(next, config)
	s.must(err)
	whole := s.dockerArchive(next)
	for _, tt := range []struct {
		name, want string
		archive    []byte
	}{
		{"empty", "unrecognized image format", nil},
		{"text", "read the archive of images", bytes.Repeat([]byte("no archive\n"), 100)},
		{"for another processor", "is for linux/s390x", s.dockerArchive(foreign)},
		{"for another processor, OCI", "s390x", s.ociArchive(foreign, "loaded:1")},
		{"only a tag", "no image in it has a name", s.ociArchive(next, "latest")},
		{"another digest", "has the digest", s.ociArchive(next, "loaded@sha256:"+strings.Repeat("1", 64))},
		{"cut", io.ErrUnexpectedEOF.Error(), whole[:len(whole)/2]},
	} {
		if _, err := s.runtime.LoadImages(s.ctx, bytes.NewReader(tt.archive)); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
	if got := s.loadedSays(); !strings.Contains(got, "first") {
		t.Errorf("after the refusals, the container printed %q, want the first image", got)
	}
	_, err = s.runtime.LoadImages(s.ctx, bytes.NewReader(whole))
	s.must(err)
	if got := s.loadedSays(); !strings.Contains(got, "second") {
		t.Errorf("after the whole archive, the container printed %q, want the second image", got)
	}
}
