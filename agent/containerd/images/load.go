package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// maxIndexBytes limits the list of the images in an archive. An archive with a longer one is refused.
	maxIndexBytes = 1 << 20
	// diskReserve is the free space in bytes below which a load fails. A small archive can expand to any size, and a manager
	// on the same disk refuses changes below 128 MB.
	diskReserve = 256 << 20
	// diskInterval is how often a load checks the free space.
	diskInterval = 50 * time.Millisecond
)

// thisProcess distinguishes the loads of this daemon from those of a former one.
var thisProcess = id.New().String()

// LoadImages stores and unpacks the images of a tar archive in the format of OCI or of "docker save", which may be compressed. It
// replaces images with the same names, but none unless all can run on this host. The automatic cleanup keeps loaded images,
// because no registry may have them.
func (s *Store) LoadImages(ctx context.Context, file io.Reader) ([]exec.LoadedImage, error) {
	ctx = s.runtime.WithNamespace(ctx)
	dir, err := s.runtime.ImageDir(ctx)
	return s.loadImages(ctx, file, func() (free uint64, known bool) {
		var fs unix.Statfs_t
		known = err == nil && unix.Statfs(dir, &fs) == nil // another containerd can have directories that this process does not see
		return fs.Bavail * uint64(fs.Bsize), known         //nolint:gosec // a block size is positive
	})
}

// loadImages is LoadImages with a function that returns the free bytes of the disk for images.
func (s *Store) loadImages(ctx context.Context, file io.Reader, space func() (free uint64, known bool)) ([]exec.LoadedImage, error) {
	hasSpace := func() error {
		if free, known := space(); known && free < diskReserve {
			return fmt.Errorf(`the images leave less than %d MiB free on the disk: make room, for example with "ctl image prune" on this node`, diskReserve>>20)
		}
		return nil
	}
	if err := hasSpace(); err != nil {
		return nil, err
	}
	ctx, release, err := s.lease(ctx, map[string]string{labelLoadOwner: s.cfg.StateDir, labelLoadProcess: thisProcess})
	if err != nil {
		return nil, s.runtime.WrapError("load images", err)
	}
	var found []images.Image
	err = watched(ctx, diskInterval, hasSpace, func(ctx context.Context) (err error) {
		found, err = s.unpackArchive(ctx, file)
		return err
	})
	if err != nil {
		release(leases.SynchronousDelete) // frees the disk at once
		return nil, err
	}
	defer release()
	defer wait.Notify(s.changed)
	var loaded []exec.LoadedImage
	for _, img := range found {
		if err := s.nameLoaded(ctx, img); err != nil {
			return nil, imageError(img.Name, err)
		}
		s.cfg.Log.InfoContext(ctx, "image loaded", slog.String("image", img.Name), slog.String("digest", img.Target.Digest.String()))
		loaded = append(loaded, exec.LoadedImage{Name: img.Name, Digest: img.Target.Digest.String()})
	}
	return loaded, nil
}

// removeFormerLoads frees the files of the loads during which a former daemon was killed. No load can continue with them.
func (s *Store) removeFormerLoads(ctx context.Context) error {
	ctx, stop := context.WithTimeout(s.runtime.WithNamespace(ctx), leaseTimeout)
	defer stop()
	all, err := s.client.LeasesService().List(ctx)
	for _, l := range all {
		if l.Labels[labelLoadOwner] == s.cfg.StateDir && l.Labels[labelLoadProcess] != thisProcess {
			err = errors.Join(err, ignoreNotFound(s.client.LeasesService().Delete(ctx, l, leases.SynchronousDelete)))
		}
	}
	return s.runtime.WrapError("remove the files of interrupted loads", err)
}

// keepRemovingFormerLoads repeats removeFormerLoads until it succeeds, because containerd may not answer yet.
func (s *Store) keepRemovingFormerLoads(ctx context.Context) {
	for err := s.removeFormerLoads(ctx); err != nil; err = s.removeFormerLoads(ctx) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(leaseTimeout):
			s.cfg.Log.DebugContext(ctx, "removing the files of interrupted loads failed, retrying", slog.Any("err", err))
		}
	}
}

// unpackArchive stores and unpacks the images of an archive, and returns them without storing their names.
func (s *Store) unpackArchive(ctx context.Context, file io.Reader) ([]images.Image, error) {
	found, err := s.importArchive(ctx, file)
	if err != nil {
		return nil, fmt.Errorf("read the archive of images: %w", err)
	}
	for _, img := range found {
		if err := s.unpackLoaded(ctx, img); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// importArchive stores the files of an archive, and returns its images without storing their names.
func (s *Store) importArchive(ctx context.Context, file io.Reader) ([]images.Image, error) {
	store := ownWrites{s.client.ContentStore(), id.New().String() + "-"}
	plain, err := compression.DecompressStream(file)
	if err != nil {
		return nil, err
	}
	defer plain.Close()
	list, err := archive.ImportIndex(ctx, store, plain)
	if err != nil {
		return nil, err
	}
	if _, err := io.Copy(io.Discard, plain); err != nil { // zeros and a checksum follow the last file
		return nil, err
	}
	if list.Size > maxIndexBytes {
		return nil, fmt.Errorf("its index has %d bytes: at most %d", list.Size, maxIndexBytes)
	}
	text, err := content.ReadBlob(ctx, store, list)
	if err != nil {
		return nil, err
	}
	return namedImages(text)
}

// ownWrites adds a prefix to the names of the unfinished files of one load. containerd names them after their paths in the
// archive, so loads would wait for each other, and continue the file of an interrupted one with the bytes of another archive.
type ownWrites struct {
	content.Store
	prefix string
}

func (w ownWrites) Writer(ctx context.Context, opts ...content.WriterOpt) (content.Writer, error) {
	return w.Store.Writer(ctx, append(slices.Clip(opts), func(o *content.WriterOpts) error {
		o.Ref = w.prefix + o.Ref
		return nil
	})...)
}

// namedImages returns the images in the index of an archive that have a name, spelled as services spell it. Of several with one
// name, it prefers the one for this host.
func namedImages(index []byte) (found []images.Image, err error) {
	var list ocispec.Index
	if err := json.Unmarshal(index, &list); err != nil {
		return nil, fmt.Errorf("its index: %w", err)
	}
	for _, m := range list.Manifests {
		text := m.Annotations[images.AnnotationImageName]
		if ref := m.Annotations[ocispec.AnnotationRefName]; text == "" && strings.ContainsAny(ref, "/:") { // else it is only a tag
			text = ref
		}
		if text == "" {
			continue
		}
		name, err := reference.ParseNormalizedNamed(text)
		if err != nil {
			return nil, fmt.Errorf("image %.200q: %w", text, err)
		}
		img := images.Image{Name: reference.TagNameOnly(name).String(), Target: m}
		if img.Name == backupspec.Image {
			return nil, fmt.Errorf("image %s: each node makes this image itself: give yours another name", img.Name)
		}
		if pinned, is := name.(reference.Digested); is && pinned.Digest() != m.Digest {
			return nil, fmt.Errorf("image %s has the digest %.100s", img.Name, m.Digest)
		}
		switch at := slices.IndexFunc(found, func(o images.Image) bool { return o.Name == img.Name }); {
		case at < 0:
			found = append(found, img)
		case m.Platform != nil && runnable.Match(*m.Platform):
			found[at] = img
		}
	}
	if len(found) == 0 {
		return nil, errors.New("no image in it has a name: save the image by its name, such as app:1, and not by its id")
	}
	return found, nil
}

// unpackLoaded returns an error unless the archive had all parts of an image for this host. It links them, so that containerd keeps
// them with the image.
func (s *Store) unpackLoaded(ctx context.Context, rec images.Image) error {
	store, platform := s.client.ContentStore(), runnable
	img := client.NewImageWithPlatform(s.client, rec, platform)
	if p := rec.Target.Platform; p != nil && p.Architecture != "" && !platform.Match(*p) {
		return fmt.Errorf("image %s is for %s, this node runs %s", shortReference(rec.Name), platforms.Format(*p), platforms.Format(hostPlatform()))
	}
	available, _, _, missing, err := images.Check(ctx, store, rec.Target, platform)
	if err != nil {
		return imageError(rec.Name, err)
	}
	if !available || len(missing) > 0 {
		return fmt.Errorf("image %s: the archive lacks parts of it for %s", shortReference(rec.Name), platforms.Format(hostPlatform()))
	}
	if err := checkPlatform(ctx, img); err != nil {
		return err
	}
	link := images.SetChildrenLabels(store, images.LimitManifests(images.FilterPlatforms(images.ChildrenHandler(store), platform), platform, 1))
	if err := images.Walk(ctx, link, rec.Target); err != nil {
		return imageError(rec.Name, err)
	}
	snapshotter, err := s.runtime.Snapshotter(ctx)
	if err != nil {
		return err
	}
	if err := s.unpackStored(ctx, img, snapshotter); err != nil {
		return imageError(rec.Name, err)
	}
	return nil
}

// nameLoaded stores the name of an image. A previous image with this name loses its labels.
func (s *Store) nameLoaded(ctx context.Context, img images.Image) error {
	release, err := s.locks.use(ctx, img.Name)
	if err != nil {
		return err
	}
	defer release()
	if _, err = s.client.ImageService().Create(ctx, img); errdefs.IsAlreadyExists(err) {
		_, err = s.client.ImageService().Update(ctx, img)
	}
	return err
}
