package service

import (
	"context"
	"errors"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/resolver"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/imagepin"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The flags that send credentials, and that remove the stored ones.
const (
	withAuth   = "with-registry-auth"
	removeAuth = "registry-auth-rm"
)

// An imageFlags applies the flags for the image of a service. It asks once per command, also if a
// change is retried.
type imageFlags struct {
	c        *cli.Context
	resolver *resolver.Resolver
}

func newImageFlags(c *cli.Context, api *conn.Conn) imageFlags {
	return imageFlags{c, resolver.New(api)}
}

// credentials returns the credentials for an image's registry if --with-registry-auth is set.
// instead describes what happens if there are none. For --registry-auth-rm it returns empty ones, which remove those of the service.
func (f imageFlags) credentials(ctx context.Context, image, instead string) (*modelv1.RegistryAuth, error) {
	switch send, remove := f.c.Bool(withAuth), f.c.Bool(removeAuth); {
	case send && remove:
		return nil, iostreams.UsageError("--%s cannot be used with --%s", removeAuth, withAuth)
	case remove:
		return &modelv1.RegistryAuth{}, nil
	case !send:
		return nil, nil
	}
	return f.resolver.Credentials(ctx, image, instead)
}

// pinUpdate pins the image of an update that names one. A template that is the service's
// own is removed from the request, because nothing changes.
func (f imageFlags) pinUpdate(ctx context.Context, own *modelv1.TaskTemplate, req *controlv1.UpdateServiceRequest) error {
	if !f.c.IsSet("image") {
		return nil
	}
	if req.Template == nil {
		req.Template = proto.CloneOf(own)
	}
	if err := f.pin(ctx, req.GetTemplate(), own, req.GetRef(), req.GetRegistryAuth()); err != nil {
		return err
	}
	if proto.Equal(req.GetTemplate(), own) {
		req.Template = nil
	}
	return nil
}

// pin adds the digest to the image of a template, and gives a new image its platforms. With --no-resolve-image, it has
// neither. own is the template that the service has; for a new service, it is nil and service is empty.
func (f imageFlags) pin(ctx context.Context, t, own *modelv1.TaskTemplate, service string, auth *modelv1.RegistryAuth) (err error) {
	resolves := !f.c.Bool("no-resolve-image")
	if resolves {
		if t.Container.Image, err = f.digest(ctx, t.GetContainer().GetImage(), own.GetContainer().GetImage(), service, auth); err != nil {
			return err
		}
	}
	switch {
	case imagepin.SameImage(t, own):
	case resolves:
		clusterspec.SetPlatforms(t, f.resolver.Platforms(ctx, t.GetContainer().GetImage(), service, auth))
	default:
		clusterspec.SetPlatforms(t, nil)
	}
	return nil
}

// digest is [imagepin.Resolver.Pin] with the hint for the commands of services.
func (f imageFlags) digest(ctx context.Context, image, running, service string, auth *modelv1.RegistryAuth) (string, error) {
	pinned, err := f.resolver.Pin(ctx, image, running, service, auth)
	if errors.Is(err, imagepin.ErrNoAnswer) {
		return "", iostreams.WithHint(err, "to use the image that each node has under this name, add --no-resolve-image")
	}
	return pinned, err
}
