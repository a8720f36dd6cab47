package images_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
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
func (th *testHost) imageSaying(value string) v1.Image {
	return containerdtest.Busybox(th.t, func(c *v1.Config) { c.Env = []string{"PATH=/bin", "FROM=" + value} })
}

// dockerArchive returns what "docker save loaded:1" writes.
func (th *testHost) dockerArchive(img v1.Image) []byte {
	var file bytes.Buffer
	th.must(tarball.Write(name.MustParseReference("loaded:1"), img, &file))
	return file.Bytes()
}

// ociArchive returns a compressed archive in the format of OCI.
func (th *testHost) ociArchive(img v1.Image, ref string) []byte {
	dir := th.t.TempDir()
	path, err := layout.Write(dir, empty.Index)
	th.must(err)
	th.must(path.AppendImage(img, layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": ref})))
	var file bytes.Buffer
	compressed := gzip.NewWriter(&file)
	w := tar.NewWriter(compressed)
	th.must(w.AddFS(os.DirFS(dir)))
	th.must(w.Close())
	th.must(compressed.Close())
	return file.Bytes()
}

// loadedSays runs the loaded image and returns its variable FROM.
func (th *testHost) loadedSays() string {
	tmpl := shell("echo $FROM")
	tmpl.Container.Image = loadedImage
	_, printed := th.run(tmpl)
	return printed
}

func TestALoadedImageRunsWithoutARegistry(t *testing.T) {
	th := newTestHost(t)
	for value, archive := range map[string][]byte{
		"docker-save": th.dockerArchive(th.imageSaying("docker-save")), "oci-gzip": th.ociArchive(th.imageSaying("oci-gzip"), "loaded:1"),
	} {
		loaded, err := th.runtime.LoadImages(th.ctx, bytes.NewReader(archive))
		if err != nil || len(loaded) != 1 || loaded[0].Name != loadedImage {
			t.Fatalf("%s: loaded %v, %v; want %s", value, loaded, err, loadedImage)
		}
		// The removal of another image lets containerd delete all that no image refers to.
		_, err = th.runtime.LoadImages(th.ctx, bytes.NewReader(th.ociArchive(th.imageSaying("other"), "other:1")))
		th.must(err)
		th.must(th.runtime.RemoveImageForTest(th.ctx, "docker.io/library/other:1"))
		if removed, _, err := th.runtime.PruneImages(th.ctx, false, false); err != nil || len(removed) > 0 {
			t.Errorf("%s: prune removed %v, %v; want the loaded image kept", value, removed, err)
		}
		if got := th.loadedSays(); !strings.Contains(got, value) {
			t.Errorf("the container printed %q, want %s", got, value)
		}
	}
}

func TestALoadedImageRunsByItsDigestAlsoAfterItHasLostItsTag(t *testing.T) {
	th := newTestHost(t)
	tmpl := shell("echo $FROM")
	for _, value := range []string{"first", "second"} {
		loaded, err := th.runtime.LoadImages(th.ctx, bytes.NewReader(th.dockerArchive(th.imageSaying(value))))
		if th.must(err); value == "first" {
			tmpl.Container.Image = loadedImage + "@" + loaded[0].Digest
		}
		if _, got := th.run(tmpl); !strings.Contains(got, "first") {
			t.Errorf("after the %s load, the container printed %q, want first", value, got)
		}
	}
}

func TestAnArchiveThatCannotRunReplacesNoImage(t *testing.T) {
	th := newTestHost(t)
	_, err := th.runtime.LoadImages(th.ctx, bytes.NewReader(th.dockerArchive(th.imageSaying("first"))))
	th.must(err)
	next := th.imageSaying("second")
	config, err := next.ConfigFile()
	th.must(err)
	config = config.DeepCopy()
	config.Architecture = "s390x"
	foreign, err := mutate.ConfigFile(next, config)
	th.must(err)
	whole := th.dockerArchive(next)
	for _, tt := range []struct {
		name, want string
		archive    []byte
	}{
		{"empty", "unrecognized image format", nil},
		{"text", "read the archive of images", bytes.Repeat([]byte("no archive\n"), 100)},
		{"for another architecture", "is for linux/s390x", th.dockerArchive(foreign)},
		{"for another architecture, OCI", "s390x", th.ociArchive(foreign, "loaded:1")},
		{"only a tag", "no image in it has a name", th.ociArchive(next, "latest")},
		{"another digest", "has the digest", th.ociArchive(next, "loaded@sha256:"+strings.Repeat("1", 64))},
		{"the name of the backup image", "each node makes this image itself", th.ociArchive(next, "skep.invalid/backup")},
		{"cut", io.ErrUnexpectedEOF.Error(), whole[:len(whole)/2]},
	} {
		if _, err := th.runtime.LoadImages(th.ctx, bytes.NewReader(tt.archive)); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
	if got := th.loadedSays(); !strings.Contains(got, "first") {
		t.Errorf("after the refusals, the container printed %q, want the first image", got)
	}
	_, err = th.runtime.LoadImages(th.ctx, bytes.NewReader(whole))
	th.must(err)
	if got := th.loadedSays(); !strings.Contains(got, "second") {
		t.Errorf("after the whole archive, the container printed %q, want the second image", got)
	}
}

func TestAStalledLoadDelaysNoOther(t *testing.T) {
	th := newTestHost(t)
	archive := th.dockerArchive(th.imageSaying("both"))
	stalled, sender := io.Pipe()
	var first sync.WaitGroup
	defer first.Wait()
	defer sender.Close()
	first.Go(func() {
		_, err := th.runtime.LoadImages(th.ctx, stalled)
		if stalled.Close(); err != nil {
			t.Errorf("the load that has continued: %v", err)
		}
	})
	_, err := sender.Write(archive[:len(archive)/2]) // returns when the load is in the middle of the layer
	th.must(err)
	_, err = th.runtime.LoadImages(th.ctx, bytes.NewReader(archive))
	th.must(err)
	_, err = sender.Write(archive[len(archive)/2:])
	th.must(err)
}

// slowZeros is the content of a file without an end. It counts its reads.
type slowZeros struct {
	ctx   context.Context
	reads atomic.Int64
}

func (z *slowZeros) Read(p []byte) (int, error) {
	select {
	case <-time.After(10 * time.Millisecond): // so that a load without a limit does not fill the real disk
		z.reads.Add(1)
		clear(p)
		return min(len(p), 256<<10), nil
	case <-z.ctx.Done():
		return 0, z.ctx.Err()
	}
}

func TestALoadStopsBeforeTheDiskIsFullAndLeavesNothing(t *testing.T) {
	th := newTestHost(t)
	var header bytes.Buffer
	th.must(tar.NewWriter(&header).WriteHeader(&tar.Header{Name: "layer.tar", Size: 1 << 40}))
	zeros := &slowZeros{ctx: th.ctx}
	err := th.runtime.LoadImagesWithSpace(th.ctx, io.MultiReader(&header, zeros), func() (uint64, bool) {
		return uint64(max(0, 265-zeros.reads.Load())) << 20, true
	})
	if err == nil || !strings.Contains(err.Error(), "less than 256 MiB free") {
		t.Errorf("got %v, want an error about the free space", err)
	}
	c, ctx := th.containerd()
	th.eventually("containerd has removed the unfinished file", func() bool {
		unfinished, err := c.ContentStore().ListStatuses(ctx)
		return err == nil && len(unfinished) == 0
	})
}

func TestTheNextDaemonEndsTheLeaseOfAKilledLoad(t *testing.T) {
	th := newTestHost(t)
	c, own := th.containerd()
	list := func() []leases.Lease {
		found, err := c.LeasesService().List(own)
		th.must(err)
		return found
	}
	ctx, stop := context.WithCancel(th.ctx)
	archive, sender := io.Pipe()
	var running sync.WaitGroup
	defer func() { stop(); sender.Close(); running.Wait() }()
	running.Go(func() { _, _ = th.runtime.LoadImages(ctx, archive) })
	th.eventually("the load has a lease", func() bool { return len(list()) == 1 })
	current := list()[0]
	for name, changed := range map[string]map[string]string{
		"killed":         {"skep.load-process": "former"},
		"another-daemon": {"skep.load-process": "other", "skep.load-owner": "/other"},
	} {
		_, err := c.LeasesService().Create(own, leases.WithID(name), leases.WithLabels(current.Labels), leases.WithLabels(changed))
		th.must(err)
	}
	running.Go(func() { _ = th.runtime.Run(ctx) })
	th.eventually("the lease of the killed load has ended", func() bool {
		return !slices.ContainsFunc(list(), func(l leases.Lease) bool { return l.ID == "killed" })
	})
	th.must(th.runtime.RemoveFormerLoads(th.ctx)) // Run may not have finished
	if left := list(); len(left) != 2 {
		t.Errorf("got the leases %v, want those of the running load and of the other daemon", left)
	}
}
