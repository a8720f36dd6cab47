package images

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
)

// ImageKeys returns the keys of the images that tasks can start without a registry, in ascending order. See package imagekey.
func (s *Store) ImageKeys(ctx context.Context) ([]uint64, error) {
	ctx = s.runtime.WithNamespace(ctx)
	all, err := s.client.ImageService().List(ctx)
	if err != nil {
		return nil, s.runtime.WrapError("list images", err)
	}
	slices.SortStableFunc(all, func(a, b images.Image) int { return cmp.Compare(s.importance(b), s.importance(a)) })
	var keys []uint64
	runs := make(map[string]bool, len(all))
	known := s.runsHere.Load()
	for _, img := range all {
		digest := img.Target.Digest.String()
		if known == nil || !(*known)[digest] {
			err := checkPlatform(ctx, client.NewImageWithPlatform(s.client, img, runnable))
			if ctx.Err() != nil || errors.Is(err, exec.ErrUnavailable) {
				return nil, s.runtime.WrapError("list images", cmp.Or(err, ctx.Err()))
			}
			if err != nil { // the image is for another platform, or damaged
				continue
			}
		}
		runs[digest] = true
		keys = append(keys, keysOf(img)...)
	}
	s.runsHere.Store(&runs)
	keys = keys[:min(len(keys), imagekey.MaxKeys)]
	slices.Sort(keys)
	return slices.Compact(keys), nil
}

// ImagesChanged receives a value after this Store has added or removed an image. Other programs can do that too.
func (s *Store) ImagesChanged() <-chan struct{} { return s.changed }

// importance ranks the images for an inventory that cannot list all: spare images first, then by their last use.
func (s *Store) importance(img images.Image) int64 {
	if s.isSpare(img.Name) {
		return math.MaxInt64
	}
	return max(labelTime(img.Labels[labelUsed]), labelTime(img.Labels[labelPulled]), img.UpdatedAt.UnixNano())
}

func keysOf(img images.Image) (keys []uint64) {
	services := img.Labels[labelServices]
	switch {
	case services != "":
		for _, text := range strings.Fields(services) {
			if service, err := id.Parse(text); err == nil { // the first word is not an id
				keys = append(keys, imagekey.Private(img.Name, service))
			}
		}
		return keys
	case img.Labels[labelPulled] == "":
		return imagekey.Loaded(img.Name, img.Target.Digest.String())
	}
	return []uint64{imagekey.Public(img.Name)}
}
