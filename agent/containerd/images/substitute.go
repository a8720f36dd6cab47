package images

import (
	"cmp"
	"context"
	"log/slog"
	"slices"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/id"
)

// substitute returns the image ref if this host has it under another name. Otherwise it returns away, the error of the pull.
// The image does not get the name ref, so the next task asks the registry again.
func (s *Store) substitute(ctx context.Context, ref string, service id.ID, away error) (client.Image, error) {
	snapshotter, err := s.runtime.Snapshotter(ctx)
	if err != nil {
		return nil, err
	}
	all, err := s.client.ImageService().List(ctx)
	if err != nil {
		return nil, imageError(ref, err)
	}
	for _, rec := range substitutes(all, ref, service) {
		img, err := s.present(ctx, rec.Name, snapshotter)
		if errdefs.IsNotFound(err) {
			continue
		}
		if err == nil {
			s.cfg.Log.WarnContext(ctx, "pulling an image failed, using the copy on this host", slog.String("image", rec.Name), slog.Any("err", away))
		}
		return img, err
	}
	return nil, away
}

// nameByDigest gives the name ref to a loaded image with its repository and its digest. A load names an image by its tag, which
// the next load can take.
func (s *Store) nameByDigest(ctx context.Context, ref string) error {
	wanted, _ := reference.ParseNormalizedNamed(ref) // nil after an error
	pinned, hasDigest := wanted.(reference.Canonical)
	if !hasDigest {
		return nil
	}
	same, err := s.client.ImageService().List(ctx, "target.digest=="+pinned.Digest().String())
	loaded := slices.IndexFunc(same, func(img images.Image) bool { return img.Labels[labelPulled] == "" && isImage(img, wanted) })
	if loaded >= 0 && !slices.ContainsFunc(same, func(img images.Image) bool { return img.Name == ref }) {
		_, err = s.client.ImageService().Create(ctx, images.Image{Name: ref, Target: same[loaded].Target})
	}
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return imageError(ref, err)
	}
	return nil
}

// substitutes returns the images that a service may run as ref without the registry, the last pulled one first.
func substitutes(all []images.Image, ref string, service id.ID) []images.Image {
	wanted, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return nil
	}
	found := slices.DeleteFunc(slices.Clone(all), func(img images.Image) bool {
		return !isImage(img, reference.TagNameOnly(wanted)) || !mayRun(img.Labels[labelServices], service)
	})
	slices.SortStableFunc(found, func(a, b images.Image) int {
		return cmp.Compare(labelTime(b.Labels[labelPulled]), labelTime(a.Labels[labelPulled]))
	})
	return found
}

// isImage reports whether img is from the repository of wanted and has its digest. If wanted has no digest, img must have its tag.
func isImage(img images.Image, wanted reference.Named) bool {
	name, err := reference.ParseNormalizedNamed(img.Name)
	if err != nil || name.Name() != wanted.Name() {
		return false
	}
	if pinned, is := wanted.(reference.Digested); is {
		return img.Target.Digest == pinned.Digest()
	}
	return tagOf(name) == tagOf(wanted)
}

// tagOf returns the tag of a reference; empty if it has none.
func tagOf(name reference.Named) string {
	if tagged, is := name.(reference.Tagged); is {
		return tagged.Tag()
	}
	return ""
}
