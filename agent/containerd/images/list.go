package images

import (
	"context"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/wait"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// Images returns the images in the runtime's containerd namespace, ordered by name.
func (s *Store) Images(ctx context.Context) ([]*localv1.Image, error) {
	ctx = s.runtime.WithNamespace(ctx)
	found, err := s.client.ImageService().List(ctx)
	if err != nil {
		return nil, s.runtime.WrapError("list images", err)
	}
	uses, err := s.runtime.ImageUses(ctx, "")
	if err != nil {
		return nil, s.runtime.WrapError("list images: containers", err)
	}
	out := make([]*localv1.Image, 0, len(found))
	for _, img := range found {
		size, err := s.layerBytes(ctx, img)
		if err != nil {
			return nil, s.runtime.WrapError("list images: "+img.Name, err)
		}
		out = append(out, &localv1.Image{
			Name: img.Name, Digest: img.Target.Digest.String(), Size: size,
			PulledAt: labelTime(img.Labels[labelPulled]), UsedAt: labelTime(img.Labels[labelUsed]),
			Use: max(uses[img.Name], localv1.ImageUse_IMAGE_USE_NONE), Spare: s.isSpare(img.Name),
		})
	}
	return out, nil // containerd returns them ordered by name
}

// layerBytes returns the size of an image's compressed layers; 0 if its manifest is
// missing.
func (s *Store) layerBytes(ctx context.Context, img images.Image) (int64, error) {
	manifest, err := images.Manifest(ctx, s.client.ContentStore(), img.Target, runnable)
	if errdefs.IsNotFound(err) {
		return 0, nil
	}
	size := int64(0)
	for _, layer := range manifest.Layers {
		size += layer.Size
	}
	return size, err
}

// labelTime returns the time in a label as Unix nanoseconds; 0 if there is none.
func labelTime(label string) int64 {
	at, err := time.Parse(time.RFC3339Nano, label)
	if err != nil {
		return 0
	}
	return at.UnixNano()
}

// markUsed labels an image with the current time, when a container is created from it.
func (s *Store) markUsed(ctx context.Context, ref string) error {
	img := images.Image{Name: ref, Labels: map[string]string{labelUsed: time.Now().UTC().Format(time.RFC3339Nano)}}
	if _, err := s.client.ImageService().Update(ctx, img, "labels."+labelUsed); err != nil {
		return imageError(ref, err)
	}
	return nil
}

// PruneImages removes images that no task needs. It returns them and the disk space that
// became free, in bytes. With all, it also removes images of ended tasks, spare images and
// images that this program did not pull. With dryRun, it only returns the images that it
// would remove.
func (s *Store) PruneImages(ctx context.Context, all, dryRun bool) (removed []*localv1.Image, freed int64, err error) {
	found, err := s.Images(ctx)
	if err != nil {
		return nil, 0, err
	}
	before, _, err := s.DiskUsage(ctx)
	if err != nil {
		return nil, 0, err
	}
	for _, img := range found {
		if !prunable(img, all) {
			continue
		}
		gone := dryRun
		if !dryRun {
			if gone, err = s.removeImage(ctx, img); err != nil {
				return removed, 0, err
			}
		}
		if gone {
			removed = append(removed, img)
		}
	}
	if dryRun {
		return removed, 0, nil
	}
	after, _, err := s.DiskUsage(ctx)
	return removed, max(0, int64(after)-int64(before)), err //nolint:gosec // disks have fewer than 2^63 bytes
}

// prunable reports whether PruneImages removes an image.
func prunable(img *localv1.Image, all bool) bool {
	if all {
		return img.GetUse() < localv1.ImageUse_IMAGE_USE_RUNNING
	}
	return worth(img) == unusedImage && img.GetPulledAt() != 0
}

// removeImage removes an image and the data that only this image needs. It returns false
// if a container was created from the image after the listing, or is being created.
func (s *Store) removeImage(ctx context.Context, img *localv1.Image) (removed bool, err error) {
	done, ok := s.locks.remove(img.GetName())
	if !ok {
		return false, nil
	}
	defer done()
	ctx = s.runtime.WithNamespace(ctx)
	uses, err := s.runtime.ImageUses(ctx, img.GetName())
	if err != nil {
		return false, s.runtime.WrapError("remove image "+img.GetName(), err)
	}
	if uses[img.GetName()] > img.GetUse() {
		return false, nil
	}
	err = s.client.ImageService().Delete(ctx, img.GetName(), images.SynchronousDelete())
	if err != nil && !errdefs.IsNotFound(err) {
		return false, s.runtime.WrapError("remove image "+img.GetName(), err)
	}
	wait.Notify(s.changed)
	return true, nil
}
