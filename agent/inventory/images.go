package inventory

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// ResolveImage returns an image with the current digest of its tag, as a manager does. It uses no stored credentials of a service.
// Portainer sends this request to the socket of any node.
func (inv Inventory) ResolveImage(ctx context.Context, req *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error) {
	if err := rpc.CheckSocketRole(inv.Role, controlv1.Control_ResolveImage_FullMethodName); err != nil {
		return nil, err
	}
	image, err := inv.Agent.ResolveImage(ctx, req.GetImage(), req.GetRegistryAuth())
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err)
	}
	resp := &controlv1.ResolveImageResponse{Image: image}
	if req.GetPlatforms() {
		resp.Platforms, _ = inv.Agent.ImagePlatforms(ctx, image, req.GetRegistryAuth()) // the digest is useful without them
	}
	return resp, nil
}
