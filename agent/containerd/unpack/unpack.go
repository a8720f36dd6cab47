// Package unpack turns the layers of an image into snapshots of containerd, several at a time and while they arrive.
//
// The owner of the images creates one [Unpacker] with [New], and calls [Unpacker.Unpack] for each image that it pulls, loads or
// makes. Package agent/containerd/images talks to registries, and package internal/tarcopy writes the files.
//
// The Unpacker extracts each layer to a snapshot without a parent, and names the parent when it commits the snapshot. If that fails
// or is not possible, containerd unpacks this layer after the one below, and containerd's result counts.
//
// Invariants:
//   - A snapshot is committed only after containerd has stored the layer under its digest, the digest of the uncompressed
//     layer has matched the image's config, and the files are on the disk.
//   - The layers that are extracted in this process share memoryBudget.
//   - No image waits for the budget: containerd unpacks the next layer of an image that gets no memory.
package unpack

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/rootfs"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/keylock"
)

const (
	// memoryBudget limits the buffers of all layers that a node downloads and extracts at the same time, in bytes. See memoryFor.
	memoryBudget = 24 << 20
	// removeTimeout limits the removal of an unfinished snapshot. After it, the snapshot goes with the lease.
	removeTimeout = 5 * time.Second
)

// A Source downloads layers into containerd's content store.
type Source interface {
	// Expect is called for each layer that the host lacks, before the first download. Received is called when the host has it.
	Expect(ctx context.Context, layer imagespec.Descriptor)
	Received(ctx context.Context, layer imagespec.Descriptor)
	// Fetch returns when containerd has checked and stored a layer. Meanwhile it writes the layer to early, or any beginning
	// of it, for example none if it resumes a download. The writes do not fail.
	Fetch(ctx context.Context, layer imagespec.Descriptor, early io.Writer) error
}

// An Image is what [Unpacker.Unpack] needs to know about an image.
type Image struct {
	// Config and Layers are from the manifest. The content store must have the config.
	Config imagespec.Descriptor
	Layers []imagespec.Descriptor
	// Source is nil if the content store has the layers.
	Source Source
	// Early allows the extraction of a layer before its digest is known.
	Early bool
}

// An Unpacker unpacks the images of one containerd. Its methods may be called concurrently.
type Unpacker struct {
	client *client.Client
	log    *slog.Logger
	memory *semaphore.Weighted
	locks  keylock.Locks // by layer.lockKey, so that images with a common base unpack it once
}

// New returns an Unpacker. It logs at the level debug why it leaves a layer to containerd.
func New(c *client.Client, log *slog.Logger) *Unpacker {
	return &Unpacker{client: c, log: log, memory: semaphore.NewWeighted(memoryBudget)}
}

// A job unpacks one image.
type job struct {
	*Unpacker
	Image
	snapshotter string
	snapshots   snapshots.Snapshotter
	// blobs is containerd's directory with the stored layers. It is empty if containerd must unpack all of them.
	blobs string
}

// A layer is a layer of the image with its place.
type layer struct {
	rootfs.Layer
	// below has the digests of the uncompressed layers below this one.
	below []digest.Digest
	// snapshot and parent are names of snapshots. parent is empty for the lowest layer.
	snapshot, parent string
	// lockKey is equal for two images if they need the same downloads for the snapshot. The name alone would not do: any image can
	// claim it, and a stalled download would then stop images that have another source.
	lockKey digest.Digest
}

// Unpack creates the missing snapshots of an image, and makes containerd keep them as long as the config. ctx must have a
// namespace and a lease.
func (u *Unpacker) Unpack(ctx context.Context, snapshotter string, img Image) error {
	layers, err := layersOf(ctx, u.client.ContentStore(), img)
	if err != nil || len(layers) == 0 {
		return err
	}
	j := &job{Unpacker: u, Image: img, snapshotter: snapshotter, snapshots: u.client.SnapshotService(snapshotter)}
	if j.blobs, err = u.blobsFor(ctx, snapshotter); err != nil {
		return err
	}
	if j.Source == nil {
		j.Source, j.Early = stored{}, false
	}
	missing, err := j.missing(ctx, layers)
	if err != nil {
		return err
	}
	if err := j.unpackAll(ctx, missing); err != nil {
		return err
	}
	label := "containerd.io/gc.ref.snapshot." + snapshotter
	config := content.Info{Digest: img.Config.Digest, Labels: map[string]string{label: layers[len(layers)-1].snapshot}}
	_, err = u.client.ContentStore().Update(ctx, config, "labels."+label)
	return err
}

// blobsFor returns containerd's directory with the stored layers, if a snapshot can get its parent at the commit. Of the snapshotters,
// overlayfs allows that since containerd 2.2.
func (u *Unpacker) blobsFor(ctx context.Context, snapshotter string) (string, error) {
	capabilities, err := u.client.GetSnapshotterCapabilities(ctx, snapshotter)
	if err != nil || snapshotter != "overlayfs" || !slices.Contains(capabilities, "rebase") {
		return "", err
	}
	found, err := u.client.IntrospectionService().Plugins(ctx, "type==io.containerd.content.v1,id==content")
	if err != nil || len(found.GetPlugins()) == 0 {
		return "", err
	}
	return filepath.Join(found.GetPlugins()[0].GetExports()["root"], "blobs"), nil
}

// stored is the Source of layers that containerd already has.
type stored struct{}

func (stored) Expect(context.Context, imagespec.Descriptor)                 {}
func (stored) Received(context.Context, imagespec.Descriptor)               {}
func (stored) Fetch(context.Context, imagespec.Descriptor, io.Writer) error { return nil }

// layersOf returns the layers of an image, the lowest first.
func layersOf(ctx context.Context, store content.Provider, img Image) ([]layer, error) {
	blobs := slices.DeleteFunc(slices.Clone(img.Layers), func(d imagespec.Descriptor) bool { return !images.IsLayerType(d.MediaType) })
	diffs, err := images.RootFS(ctx, store, img.Config)
	if err != nil {
		return nil, err
	}
	if len(diffs) != len(blobs) {
		return nil, fmt.Errorf("its manifest has %d layers, and its config has %d", len(blobs), len(diffs))
	}
	layers, parent, lockKey := make([]layer, len(blobs)), "", digest.Digest("")
	for i, chain := range identity.ChainIDs(slices.Clone(diffs)) {
		if err := diffs[i].Validate(); err != nil { // the lowest one is the name of its snapshot
			return nil, fmt.Errorf("digest %.100q in its config: %w", diffs[i], err)
		}
		lockKey = digest.FromString(fmt.Sprintln(lockKey, chain, blobs[i].Digest, img.Source == nil))
		layers[i] = layer{
			Layer: rootfs.Layer{Blob: blobs[i], Diff: imagespec.Descriptor{Digest: diffs[i]}},
			below: diffs[:i:i], snapshot: chain.String(), parent: parent, lockKey: lockKey,
		}
		parent = chain.String()
	}
	return layers, nil
}

// missing returns the layers above the highest one that has a snapshot.
func (j *job) missing(ctx context.Context, layers []layer) ([]layer, error) {
	for i, l := range slices.Backward(layers) {
		if has, err := j.keep(ctx, l.snapshot); has || err != nil {
			return layers[i+1:], err
		}
	}
	return layers, nil
}

// keep reports whether a snapshot exists. If so, it adds the snapshot to the lease, because its image can be removed at any time.
func (j *job) keep(ctx context.Context, snapshot string) (bool, error) {
	_, err := j.snapshots.Stat(ctx, snapshot)
	if err == nil {
		lease, _ := leases.FromContext(ctx)
		if err := j.client.LeasesService().AddResource(ctx, leases.Lease{ID: lease}, leases.Resource{Type: "snapshots/" + j.snapshotter, ID: snapshot}); err != nil {
			return false, err
		}
		_, err = j.snapshots.Stat(ctx, snapshot)
	}
	if errdefs.IsNotFound(err) {
		return false, nil
	}
	return err == nil, err
}

// unpackAll starts the layers in their order, each as soon as it gets memory or the layer below is committed.
func (j *job) unpackAll(ctx context.Context, layers []layer) error {
	for _, l := range layers {
		j.Source.Expect(ctx, l.Blob)
	}
	running, ctx := errgroup.WithContext(ctx)
	last, commitLast := context.WithCancel(ctx) // ends when the layer that has started last is committed
	commitLast()
	for _, l := range layers {
		below, memory := last, memoryFor(l.Blob)
		if !j.memory.TryAcquire(memory) && j.memory.Acquire(below, memory) != nil {
			memory = 0
		}
		next, commit := context.WithCancel(ctx)
		last = next
		running.Go(func() error {
			err := j.unpackLayer(ctx, l, memory, below.Done())
			if err == nil {
				commit()
			}
			return err
		})
	}
	return running.Wait()
}

// unpackLayer creates the snapshot of a layer, and releases the memory that the caller has acquired for it. below is closed when
// the parent exists or ctx has ended.
func (j *job) unpackLayer(ctx context.Context, l layer, memory int64, below <-chan struct{}) error {
	release := sync.OnceFunc(func() { j.memory.Release(memory) })
	defer release()
	unlock, err := j.locks.Lock(ctx, j.snapshotter+" "+l.lockKey.String())
	if err != nil {
		return err
	}
	defer unlock()
	if has, err := j.keep(ctx, l.snapshot); has || err != nil {
		j.Source.Received(ctx, l.Blob)
		return err
	}
	var key string // of the snapshot with the extracted files
	if j.blobs != "" && memory > 0 {
		key, err = j.fetchAndExtract(ctx, l)
	} else {
		err = j.fetch(ctx, l, io.Discard)
	}
	if err != nil {
		return err
	}
	release()
	<-below
	if key == "" {
		_, err := rootfs.ApplyLayerWithOpts(ctx, l.Layer, l.below, j.snapshots, j.client.DiffService(), nil, []diff.ApplyOpt{diff.WithSyncFs(true)})
		return err
	}
	if err = j.snapshots.Commit(ctx, l.snapshot, key, snapshots.WithParent(l.parent)); err != nil {
		j.remove(ctx, key)
	}
	if errdefs.IsAlreadyExists(err) { // by another program
		_, err = j.keep(ctx, l.snapshot)
	}
	return err
}

func (j *job) fetch(ctx context.Context, l layer, early io.Writer) error {
	err := j.Source.Fetch(ctx, l.Blob, early)
	if err == nil {
		j.Source.Received(ctx, l.Blob)
	}
	return err
}

// fetchAndExtract stores a layer, and returns the key of a new snapshot with its files. The key is empty if containerd must
// unpack the layer.
func (j *job) fetchAndExtract(ctx context.Context, l layer) (string, error) {
	if !j.Early {
		if err := j.fetch(ctx, l, io.Discard); err != nil {
			return "", err
		}
	}
	var fetchErr error // final after blob.end
	blob := produce(func(w io.Writer) error {
		early := &lossyWriter{to: w}
		if j.Early {
			if fetchErr = j.fetch(ctx, l, early); fetchErr != nil {
				return fetchErr
			}
		}
		return copyStored(w, j.blobs, l.Blob.Digest, early.written)
	})
	key := fmt.Sprintf(snapshots.UnpackKeyFormat, id.New(), l.snapshot)
	mounts, err := j.snapshots.Prepare(ctx, key, "")
	if err == nil {
		err = extract(ctx, l, mounts, blob.Reader, j.Early)
	}
	blob.end()
	if err == nil && fetchErr == nil {
		return key, nil
	}
	j.remove(ctx, key)
	if fetchErr == nil && ctx.Err() == nil {
		j.log.DebugContext(ctx, "leaving a layer to containerd", slog.String("layer", l.Blob.Digest.String()), slog.Any("err", err))
	}
	return "", fetchErr
}

// remove removes an unfinished snapshot, also after the end of ctx.
func (j *job) remove(ctx context.Context, key string) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer stop()
	_ = j.snapshots.Remove(ctx, key) // otherwise it goes with the lease
}
