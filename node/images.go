package node

import (
	"context"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// imageRuntime is a runtime that pulls images from registries.
type imageRuntime interface {
	ResolveImage(ctx context.Context, image string, auth *modelv1.RegistryAuth) (string, error)
	ImagePlatforms(ctx context.Context, image string, auth *modelv1.RegistryAuth) ([]string, error)
	FindImage(ctx context.Context, image reference.Canonical, auth *modelv1.RegistryAuth, withSignatures bool) ([]imagetrust.Signature, error)
	Images(ctx context.Context) ([]*localv1.Image, error)
	PruneImages(ctx context.Context, all, dryRun bool) (removed []*localv1.Image, freed int64, err error)
}

// registries returns the functions with which the manager side asks registries; nil if the
// runtime has none.
func (mem *member) registries() (control.ImageResolver, control.PlatformLister, control.ImageFinder) {
	if rt, ok := mem.runtime.(imageRuntime); ok {
		return rt.ResolveImage, rt.ImagePlatforms, rt.FindImage
	}
	return nil, nil, nil
}

// ListImages returns the images of this node.
func (l *local) ListImages(ctx context.Context, _ *localv1.ListImagesRequest) (*localv1.ListImagesResponse, error) {
	out := &localv1.ListImagesResponse{}
	err := l.withImages(ctx, func(rt imageRuntime) (err error) {
		out.Images, err = rt.Images(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// PruneImages removes images that no task of this node needs.
func (l *local) PruneImages(ctx context.Context, req *localv1.PruneImagesRequest) (*localv1.PruneImagesResponse, error) {
	out := &localv1.PruneImagesResponse{}
	err := l.withImages(ctx, func(rt imageRuntime) (err error) {
		out.Images, out.Freed, err = rt.PruneImages(ctx, req.GetAll(), req.GetDryRun())
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// withImages calls do with the runtime of this node. A node outside a cluster can also
// have images.
func (l *local) withImages(ctx context.Context, do func(imageRuntime) error) error {
	if err := requireLocal(ctx); err != nil {
		return err
	}
	var rt runtime
	if _, life, _ := l.node.get(); life != nil {
		rt = life.runtime
	} else {
		who, err := l.node.self()
		if err != nil {
			return err
		}
		if rt, err = l.node.anyRuntime(who); err != nil {
			return err
		}
		defer rt.Close() //nolint:errcheck // closing a containerd client loses no data
	}
	images, ok := rt.(imageRuntime)
	if !ok {
		return rpc.Errorf(errdefs.ErrNotImplemented, "the runtime of this node has no images")
	}
	if err := do(images); err != nil {
		return rpc.Errorf(errdefs.ErrUnavailable, "%v", err)
	}
	return nil
}
