package unpack_test

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/rootfs"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/containerd/unpack"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/testenv"
)

const overlay = "overlayfs"

// A testHost is a containerd with an Unpacker.
type testHost struct {
	*unpack.Unpacker
	client *client.Client
	t      *testing.T
	// ctx has a namespace and a lease.
	ctx context.Context
	// leftToContainerd counts the lines of the log.
	leftToContainerd atomic.Int32
}

func newTestHost(t *testing.T) *testHost {
	t.Helper()
	c, err := client.New(containerdtest.Start(t).Supervisor.Address())
	must(t, err)
	t.Cleanup(func() { c.Close() })
	h := &testHost{t: t, client: c}
	h.Unpacker = unpack.New(c, slog.New(slog.NewTextHandler(h, &slog.HandlerOptions{Level: slog.LevelDebug})))
	h.ctx = h.newNamespace()
	return h
}

func (h *testHost) Write(line []byte) (int, error) {
	h.leftToContainerd.Add(1)
	return len(line), nil
}

func (h *testHost) newNamespace() context.Context {
	ctx, stop := context.WithTimeout(namespaces.WithNamespace(context.Background(), id.New().String()), 2*time.Minute)
	h.t.Cleanup(stop)
	ctx, _, err := h.client.WithLease(ctx)
	must(h.t, err)
	return ctx
}

// A testImage is its own Source.
type testImage struct {
	unpack.Image
	store content.Store
	blobs map[digest.Digest][]byte
	diffs []digest.Digest
	// arrived is called when all bytes of a layer have arrived, before containerd has them. It may be nil.
	arrived func(ctx context.Context, layer imagespec.Descriptor) error
	fetches atomic.Int32
}

var compressions = []struct {
	compression.Compression
	mediaType string
}{{compression.Gzip, imagespec.MediaTypeImageLayerGzip}, {compression.Uncompressed, imagespec.MediaTypeImageLayer}, {compression.Zstd, imagespec.MediaTypeImageLayerZstd}}

// image returns an image whose config is stored. Its layers use the first kinds of compressions in turn.
func (h *testHost) image(ctx context.Context, kinds int, layers ...[]byte) *testImage {
	img := &testImage{store: h.client.ContentStore(), blobs: map[digest.Digest][]byte{}}
	for i, layer := range layers {
		var blob bytes.Buffer
		w, err := compression.CompressStream(&blob, compressions[i%kinds].Compression)
		must(h.t, err)
		_, err = w.Write(layer)
		must(h.t, errors.Join(err, w.Close()))
		desc := imagespec.Descriptor{MediaType: compressions[i%kinds].mediaType, Digest: digest.FromBytes(blob.Bytes()), Size: int64(blob.Len())}
		img.Layers, img.blobs[desc.Digest], img.diffs = append(img.Layers, desc), blob.Bytes(), append(img.diffs, digest.FromBytes(layer))
	}
	img.Source, img.Early = img, true
	img.storeConfig(ctx, h.t)
	return img
}

func (img *testImage) storeConfig(ctx context.Context, t *testing.T) {
	config, err := json.Marshal(imagespec.Image{RootFS: imagespec.RootFS{Type: "layers", DiffIDs: img.diffs}})
	must(t, err)
	img.Config = imagespec.Descriptor{MediaType: imagespec.MediaTypeImageConfig, Digest: digest.FromBytes(config), Size: int64(len(config))}
	must(t, content.WriteBlob(ctx, img.store, id.New().String(), bytes.NewReader(config), img.Config))
}

func (*testImage) Expect(context.Context, imagespec.Descriptor)   {}
func (*testImage) Received(context.Context, imagespec.Descriptor) {}

// Fetch writes all, half or nothing of a layer to early.
func (img *testImage) Fetch(ctx context.Context, layer imagespec.Descriptor, early io.Writer) error {
	blob := img.blobs[layer.Digest]
	if _, err := early.Write(blob[:len(blob)*int((img.fetches.Add(1)+1)%3)/2]); err != nil {
		return err
	}
	if img.arrived != nil {
		if err := img.arrived(ctx, layer); err != nil {
			return err
		}
	}
	return content.WriteBlob(ctx, img.store, id.New().String(), bytes.NewReader(blob), layer)
}

// files describes what a container of the image would see.
func (h *testHost) files(ctx context.Context, img *testImage) (files map[string]string) {
	mounts, err := h.client.SnapshotService(overlay).View(ctx, id.New().String(), identity.ChainID(img.diffs).String())
	must(h.t, err)
	must(h.t, mount.WithReadonlyTempMount(ctx, mounts, func(root string) error {
		files = describe(h.t, root)
		return nil
	}))
	return files
}

func (h *testHost) snapshots() (committed, unfinished int) {
	must(h.t, h.client.SnapshotService(overlay).Walk(h.ctx, func(_ context.Context, s snapshots.Info) error {
		if s.Kind == snapshots.KindCommitted {
			committed++
		} else {
			unfinished++
		}
		return nil
	}))
	return committed, unfinished
}

// fileLayers returns a layer with one file for each name.
func fileLayers(t *testing.T, names ...string) (layers [][]byte) {
	for _, name := range names {
		layers = append(layers, archiveOf(t, tar.Header{Name: name, Typeflag: tar.TypeReg, Size: 10}))
	}
	return layers
}

func TestAnUnpackedImageHasTheFilesThatContainerdUnpacks(t *testing.T) {
	h := newTestHost(t)
	compared := 0
	for seed := range uint64(30) {
		rng, odd := rand.New(rand.NewPCG(seed, 1)), seed%3 != 0
		var layers [][]byte
		for i := range 3 {
			layers = append(layers, archiveOf(t, randomLayer(rng, i == 0, odd && i == int(seed%3))...))
		}
		ours, theirs := h.newNamespace(), h.newNamespace()
		img, same := h.image(ours, len(compressions), layers...), h.image(theirs, len(compressions), layers...)
		var inOrder []rootfs.Layer
		for i, blob := range same.Layers {
			must(t, same.Fetch(theirs, blob, io.Discard))
			inOrder = append(inOrder, rootfs.Layer{Blob: blob, Diff: imagespec.Descriptor{Digest: same.diffs[i]}})
		}
		_, want := rootfs.ApplyLayers(theirs, inOrder, h.client.SnapshotService(overlay), h.client.DiffService())
		img.Early = seed%2 == 0
		h.leftToContainerd.Store(0)
		if got := h.Unpack(ours, overlay, img.Image); (got == nil) != (want == nil) {
			t.Fatalf("seed %d: got %v, and from containerd %v", seed, got, want)
		}
		if n := h.leftToContainerd.Load(); n > 0 && !odd {
			t.Errorf("%d usual layers are left to containerd", n)
		}
		if want == nil {
			wantSameFiles(t, h.files(ours, img), h.files(theirs, same))
			compared++
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
	if compared < 20 {
		t.Errorf("containerd accepts only %d images, want most", compared)
	}
}

func TestADirectoryWithoutAnEntryKeepsTheModeOfTheLayerBelow(t *testing.T) {
	h := newTestHost(t)
	img := h.image(h.ctx, 1, archiveOf(t, tar.Header{Name: "tmp/", Typeflag: tar.TypeDir, Mode: 0o1777}), fileLayers(t, "tmp/file")[0], fileLayers(t, "top")[0])
	must(t, h.Unpack(h.ctx, overlay, img.Image))
	if got := h.files(h.ctx, img)["./tmp"]; !strings.HasPrefix(got, "dtrwxrwxrwx") || h.leftToContainerd.Load() != 1 {
		t.Errorf("/tmp is %s and containerd has unpacked %d layers, want the mode 1777 and one layer", got, h.leftToContainerd.Load())
	}
}

func TestALayerIsCommittedOnlyIfBothDigestsMatch(t *testing.T) {
	for want, spoil := range map[string]func(*testHost, *testImage){
		"wrong diff id": func(h *testHost, img *testImage) {
			img.diffs[0] = digest.FromString("another layer")
			img.storeConfig(h.ctx, h.t)
		},
		"unexpected commit digest": func(_ *testHost, img *testImage) {
			img.blobs[img.Layers[0].Digest][4]++ // the time in the header of gzip, so the files stay the same
		},
	} {
		t.Run(want, func(t *testing.T) {
			h := newTestHost(t)
			img := h.image(h.ctx, 1, fileLayers(t, "a", "b")...)
			spoil(h, img)
			if err := h.Unpack(h.ctx, overlay, img.Image); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
			if committed, unfinished := h.snapshots(); committed+unfinished > 0 {
				t.Errorf("%d committed and %d unfinished snapshots are left, want none", committed, unfinished)
			}
		})
	}
}

func TestALayerIsExtractedBeforeItsDigestIsKnownOnlyIfThatIsAllowed(t *testing.T) {
	for _, allowed := range []bool{false, true} {
		h := newTestHost(t)
		noise := make([]byte, 4<<20) // more than all buffers hold
		_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
		img := h.image(h.ctx, 1, append(fileLayers(t, "a")[0], noise...))
		img.Early = allowed
		img.arrived = func(context.Context, imagespec.Descriptor) error {
			if _, unfinished := h.snapshots(); (unfinished > 0) != allowed {
				t.Errorf("allowed: %t; %d layers are being extracted", allowed, unfinished)
			}
			return nil
		}
		must(t, h.Unpack(h.ctx, overlay, img.Image))
	}
}

func TestALayerThatExpandsTooMuchWaitsForItsDigest(t *testing.T) {
	for early, want := range map[bool]int32{true: 1, false: 0} {
		h := newTestHost(t)
		img := h.image(h.ctx, 1, archiveOf(t, tar.Header{Name: "a", Typeflag: tar.TypeReg, Size: 2 * unpack.MinEarlyBytes}))
		img.Early = early
		must(t, h.Unpack(h.ctx, overlay, img.Image))
		if got := h.leftToContainerd.Load(); got != want || h.files(h.ctx, img)["./a"] == "" {
			t.Errorf("early: %t; containerd has unpacked %d layers, want %d and the file", early, got, want)
		}
	}
}

func TestAStalledImageHasAtMostTheBudgetAndDoesNotStopAnother(t *testing.T) {
	h := newTestHost(t)
	const atOnce = unpack.LayersAtOnce
	var names []string
	for i := range atOnce + 3 {
		names = append(names, fmt.Sprint("file", i))
	}
	stalled, other := h.image(h.ctx, 1, fileLayers(t, names...)...), h.image(h.ctx, 1, fileLayers(t, "a", "b")...)
	begun, resume := make(chan struct{}, len(names)), make(chan struct{})
	stalled.arrived = func(context.Context, imagespec.Descriptor) error {
		begun <- struct{}{}
		<-resume
		return nil
	}
	ended := make(chan error)
	go func() { ended <- h.Unpack(h.ctx, overlay, stalled.Image) }()
	for range atOnce {
		<-begun
	}
	must(t, h.Unpack(h.ctx, overlay, other.Image))
	if got := stalled.fetches.Load(); got != atOnce {
		t.Errorf("%d downloads have begun, want %d", got, atOnce)
	}
	close(resume)
	must(t, <-ended)
	if got := len(h.files(h.ctx, stalled)) + len(h.files(h.ctx, other)); got != len(names)+4 || !h.HasAllMemory() {
		t.Errorf("the images have %d files, want %d and a free budget", got, len(names)+4)
	}
}

func TestImagesWithACommonBaseFetchItOnce(t *testing.T) {
	h := newTestHost(t)
	var images []*testImage
	var unpacking sync.WaitGroup
	for _, top := range []string{"x", "y", "z"} {
		images = append(images, h.image(h.ctx, 1, fileLayers(t, "a", "b", top)...))
	}
	for _, img := range images {
		unpacking.Go(func() {
			if err := h.Unpack(h.ctx, overlay, img.Image); err != nil {
				t.Error(err)
			}
		})
	}
	unpacking.Wait()
	if got := images[0].fetches.Load() + images[1].fetches.Load() + images[2].fetches.Load(); got != 5 {
		t.Errorf("got %d downloads, want 5", got)
	}
}

func TestTheBaseOfARemovedImageStaysForTheImageThatIsBeingUnpacked(t *testing.T) {
	h := newTestHost(t)
	oldLease, err := h.client.LeasesService().Create(h.ctx, leases.WithRandomID())
	must(t, err)
	old := leases.WithLease(h.ctx, oldLease.ID)
	must(t, h.Unpack(old, overlay, h.image(old, 1, fileLayers(t, "base")...).Image))
	img := h.image(h.ctx, 1, fileLayers(t, "base", "top")...)
	img.arrived = func(ctx context.Context, _ imagespec.Descriptor) error {
		return h.client.LeasesService().Delete(ctx, oldLease, leases.SynchronousDelete)
	}
	must(t, h.Unpack(h.ctx, overlay, img.Image))
	if files := h.files(h.ctx, img); len(files) != 3 || img.fetches.Load() != 1 {
		t.Errorf("got %v after %d downloads, want both files after one", files, img.fetches.Load())
	}
}

func TestACancelledImageCommitsNothingAndFreesItsMemory(t *testing.T) {
	h := newTestHost(t)
	ctx, cancel := context.WithCancel(h.ctx)
	defer cancel()
	img := h.image(ctx, 1, fileLayers(t, "a", "b", "c")...)
	img.arrived = func(ctx context.Context, layer imagespec.Descriptor) error {
		if layer.Digest == img.Layers[0].Digest {
			cancel()
		}
		return ctx.Err()
	}
	err := h.Unpack(ctx, overlay, img.Image)
	if committed, _ := h.snapshots(); err == nil || committed > 0 || !h.HasAllMemory() {
		t.Errorf("got %v and %d snapshots, want an error, none and a free budget", err, committed)
	}
}

func TestASnapshotterThatCopiesGetsTheLayersInOrder(t *testing.T) {
	h := newTestHost(t)
	img := h.image(h.ctx, 1, fileLayers(t, "a", "b", ".wh.a")...)
	must(t, h.Unpack(h.ctx, "native", img.Image))
	mounts, err := h.client.SnapshotService("native").View(h.ctx, "view", identity.ChainID(img.diffs).String())
	must(t, err)
	if files := describe(t, mounts[0].Source); len(files) != 2 || files["./b"] == "" {
		t.Errorf("got %v, want only b", files)
	}
}

func TestAStalledDownloadDoesNotStopAnImageWithAnotherSourceForTheSameLayers(t *testing.T) {
	for _, isStored := range []bool{false, true} {
		h := newTestHost(t)
		layers := fileLayers(t, "base", "top")
		stalled, other := h.image(h.ctx, 1, layers...), h.image(h.ctx, 1, layers...)
		stalled.Layers[0].Digest = digest.FromString("a blob that only claims to be the base")
		begun := make(chan struct{}, len(layers))
		stalled.arrived = func(ctx context.Context, layer imagespec.Descriptor) error {
			if begun <- struct{}{}; layer.Digest == stalled.Layers[0].Digest {
				<-ctx.Done()
			}
			return ctx.Err()
		}
		ctx, cancel := context.WithCancel(h.ctx)
		var stalling sync.WaitGroup
		stalling.Go(func() { _ = h.Unpack(ctx, overlay, stalled.Image) })
		for range layers {
			<-begun
		}
		if isStored {
			must(t, errors.Join(other.Fetch(h.ctx, other.Layers[0], io.Discard), other.Fetch(h.ctx, other.Layers[1], io.Discard)))
			other.Source = nil
		}
		if err := h.Unpack(h.ctx, overlay, other.Image); err != nil {
			t.Errorf("stored: %t; %v", isStored, err)
		}
		cancel()
		stalling.Wait()
	}
}

func TestACancelledExtractionStopsWriting(t *testing.T) {
	testenv.Need(t, testenv.Root)
	const size = 32 << 20
	dir, layer := t.TempDir(), archiveOf(t, tar.Header{Name: "a", Typeflag: tar.TypeReg, Size: size})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := unpack.Extract(ctx, dir, layer)
	if info, missing := os.Stat(filepath.Join(dir, "a")); err == nil || missing == nil && info.Size() == size {
		t.Errorf("got %v, want an error before the end of the file", err)
	}
}
