package control

import (
	"cmp"
	"context"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An ImageResolver gets the current digest of an image from its registry and returns
// name, tag and digest. If the registry refuses auth, it tries the login of the node and then
// none, as a pull does. Its errors do not quote auth, which may be nil.
type ImageResolver func(ctx context.Context, image string, auth *modelv1.RegistryAuth) (string, error)

// A PlatformLister asks an image's registry for the platforms of the image, such as "linux/arm64". Its errors do
// not quote auth, which may be nil.
type PlatformLister func(ctx context.Context, image string, auth *modelv1.RegistryAuth) ([]string, error)

// ResolveImage returns the image with the current digest of its tag.
func (s *Server) ResolveImage(ctx context.Context, msg *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error) {
	if image, err := reference.ParseNormalizedNamed(msg.GetImage()); err == nil && imagetrust.IsBuiltIn(image) {
		return &controlv1.ResolveImageResponse{Image: backupspec.Image}, nil
	}
	if s.cfg.ResolveImage == nil {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "this manager has no container runtime that resolves images")
	}
	if err := s.checkMayAsk(msg.GetImage()); err != nil {
		return nil, err
	}
	auth := cmp.Or(msg.GetRegistryAuth(), s.storedAuth(msg))
	image, err := s.cfg.ResolveImage(ctx, msg.GetImage(), auth)
	switch {
	case err == nil:
		return &controlv1.ResolveImageResponse{Image: image, Platforms: s.platforms(ctx, image, auth, msg)}, nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	default:
		// ErrUnavailable would make clients try the other managers, and most of those
		// have the same registry settings.
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err)
	}
}

// checkMayAsk returns an error for an invalid image. With enforced rules, it also keeps a team from making a manager call a
// registry that no rule names.
func (s *Server) checkMayAsk(text string) error {
	image, err := reference.ParseNormalizedNamed(text)
	if err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "image %q: %v", faults.Truncate(text), err)
	}
	if snap := s.snapshot(); snap.IsForTeams() {
		return checkTeamMayAsk(snap.Cluster().GetImageTrust(), image)
	}
	return nil
}

// checkTeamMayAsk returns an error if a manager may not call the registry of an image that a team has named.
func checkTeamMayAsk(trust *modelv1.ImageTrust, image reference.Named) error {
	if trust.GetEnforce() && !imagetrust.CoversRepository(trust, image) {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "no rule allows the repository %s", image.Name())
	}
	return nil
}

// storedAuth returns the credentials that the service of a request has for the registry of the image. It returns nil if
// there are none, or if the request has its own.
func (s *Server) storedAuth(msg *controlv1.ResolveImageRequest) *modelv1.RegistryAuth {
	if msg.GetRegistryAuth() != nil || msg.GetService() == "" {
		return nil
	}
	svc, err := lookup.Service(s.snapshot(), msg.GetService())
	if err != nil { // the update that follows reports it
		return nil
	}
	return authFor(svc, msg.GetImage())
}

// authFor returns the credentials that a service has for the registry of an image, or nil. svc may be nil.
func authFor(svc *modelv1.Service, image string) *modelv1.RegistryAuth {
	for _, auth := range svc.GetRegistryAuths() {
		if auth.GetRegistry() == registryOf(image) {
			return auth
		}
	}
	return nil
}

// platforms returns the platforms of a resolved image if the request asks for them. Without them, the digest is
// still useful, so an error gives none.
func (s *Server) platforms(ctx context.Context, image string, auth *modelv1.RegistryAuth, msg *controlv1.ResolveImageRequest) []string {
	if !msg.GetPlatforms() || s.cfg.ImagePlatforms == nil || s.checkMayAsk(image) != nil {
		return nil
	}
	found, err := s.cfg.ImagePlatforms(ctx, image, auth)
	if err != nil {
		return nil
	}
	return found
}
