package images

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/docker/go-units"

	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

const (
	// cleanupInterval is the time between two checks of the image disk.
	cleanupInterval = time.Minute
	// cleanupMargin is how far below CleanupAbove a cleanup goes, in percent of the
	// disk, so that the next pull does not start another one. The kubelet uses the same
	// value.
	cleanupMargin = 5
)

// cleanUpImages checks the image disk until ctx ends.
func (s *Store) cleanUpImages(ctx context.Context) {
	if s.cfg.CleanupAbove == 0 {
		return
	}
	tick := time.NewTicker(s.cleanupInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if err := s.freeDiskSpace(ctx, s.scarcerUsage); err != nil && ctx.Err() == nil {
				s.cfg.Log.WarnContext(ctx, "removing unused images failed, will retry", slog.Any("err", err))
			}
		}
	}
}

// A diskUsage returns the free and the total amount of the image disk.
type diskUsage = func(context.Context) (free, total uint64, err error)

// freeDiskSpace removes images that no task needs if the disk usage is above
// CleanupAbove.
func (s *Store) freeDiskSpace(ctx context.Context, usage diskUsage) error {
	used, err := percentUsed(ctx, usage)
	if err != nil || used <= s.cfg.CleanupAbove {
		return err
	}
	removable, err := s.removableImages(ctx)
	if err == nil {
		_, err = s.removeWhileFull(ctx, removable, used, usage)
	}
	return err
}

// removableImages returns the images that the cleanup may remove, in the order of their removal.
func (s *Store) removableImages(ctx context.Context) ([]*localv1.Image, error) {
	found, err := s.Images(ctx)
	if err != nil {
		return nil, err
	}
	needed, err := s.runtime.LastImages(ctx)
	if err != nil {
		return nil, err
	}
	return removalOrder(slices.DeleteFunc(found, func(img *localv1.Image) bool { return slices.Contains(needed, img.GetName()) })), nil
}

// removeWhileFull removes images until the disk has enough free space. It takes and returns the usage in percent.
func (s *Store) removeWhileFull(ctx context.Context, removable []*localv1.Image, used int, usage diskUsage) (int, error) {
	for _, img := range removable {
		enough := s.cfg.CleanupAbove - cleanupMargin
		if worth(img) != unusedImage {
			enough = s.cfg.CleanupAbove // a failover or a rollback would pull it again
		}
		if used <= enough {
			break
		}
		removed, err := s.removeImage(ctx, img)
		if err != nil {
			return used, err
		}
		if removed {
			s.cfg.Log.InfoContext(ctx, "unused image removed because the disk is nearly full", slog.String("image", img.GetName()),
				slog.String("size", units.BytesSize(float64(img.GetSize()))), slog.Int("disk_used_percent", used))
		}
		if used, err = percentUsed(ctx, usage); err != nil {
			return used, err
		}
	}
	return used, nil
}

// The cleanup removes images in this order.
const (
	unusedImage = iota
	spareImage
	imageOfTasks
)

// worth returns one of the constants above.
func worth(img *localv1.Image) int {
	switch {
	case img.GetUse() > localv1.ImageUse_IMAGE_USE_NONE:
		return imageOfTasks
	case img.GetSpare():
		return spareImage
	}
	return unusedImage
}

// removalOrder returns the images that may be removed automatically: first those that no
// task needs, then spare images, then those of ended tasks. Within each group, the longest
// unused image comes first.
func removalOrder(all []*localv1.Image) []*localv1.Image {
	var out []*localv1.Image
	for _, img := range all {
		if img.GetPulledAt() != 0 && img.GetUse() < localv1.ImageUse_IMAGE_USE_RUNNING {
			out = append(out, img)
		}
	}
	slices.SortStableFunc(out, func(a, b *localv1.Image) int {
		return cmp.Or(cmp.Compare(worth(a), worth(b)),
			cmp.Compare(max(a.GetUsedAt(), a.GetPulledAt()), max(b.GetUsedAt(), b.GetPulledAt())))
	})
	return out
}

// percentUsed returns the disk usage in percent. Reserved space counts as used.
func percentUsed(ctx context.Context, usage diskUsage) (int, error) {
	free, total, err := usage(ctx)
	if err != nil || total == 0 {
		return 0, err
	}
	return int(100 - min(free, total)*100/total), nil //nolint:gosec // 0 to 100
}
