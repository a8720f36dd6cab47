// Package resolver prepares the images of services for the request of a command. It connects package imagepin, which finds
// digests and platforms, to the managers, and finds the credentials for the registry.
//
// Registries are asked by the managers, not by this package.
//
// Invariant: within one command, the credentials for each registry are looked up once, even if a change is retried.
package resolver

import (
	"context"
	"errors"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/registry"
	"github.com/skep-project/skep/internal/imagepin"
	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Resolver resolves images for one command.
type Resolver struct {
	*imagepin.Resolver
	api   *conn.Conn
	auths map[string]*modelv1.RegistryAuth
}

// New returns a resolver that asks the managers through api.
func New(api *conn.Conn) *Resolver {
	r := &Resolver{api: api, auths: make(map[string]*modelv1.RegistryAuth)}
	r.Resolver = imagepin.New(r.resolve, func(warning string) { api.Streams().Warn(warning) })
	return r
}

// Credentials returns the credentials for an image's registry from the user's Docker configuration.
// Missing credentials are no error, because scripts ask for them for public images too. instead
// describes what happens then.
func (r *Resolver) Credentials(ctx context.Context, image, instead string) (*modelv1.RegistryAuth, error) {
	host := imageref.Registry(image)
	if host == "" { // the managers refuse an invalid image
		return nil, nil
	}
	if auth, known := r.auths[host]; known {
		return auth, nil
	}
	found, err := registry.Find(ctx, host)
	if err != nil {
		return nil, err
	}
	if found == nil {
		r.api.Streams().Warn("the Docker configuration has no credentials for " + host + ", " + instead + `; "docker login ` + host + `" adds them`)
	}
	r.auths[host] = found
	return found, nil
}

// Unchecked returns an error with the exit code [iostreams.ExitPartial] if a service keeps its image because the current digest
// of its tag is not known. Otherwise it returns nil.
func (r *Resolver) Unchecked() error {
	var errs []error
	for _, message := range r.Resolver.Unchecked() {
		errs = append(errs, &iostreams.Error{Code: iostreams.ExitPartial, Err: errors.New(message)})
	}
	return errors.Join(errs...)
}

// resolve asks a manager for the image with its digest.
func (r *Resolver) resolve(ctx context.Context, req *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error) {
	r.api.Waiting("the registry of image %s", req.GetImage())
	resp, err := conn.Read(ctx, r.api, controlv1.ControlClient.ResolveImage, req)
	for err != nil && !isGeneralRefusal(err) && conn.Retryable(err) && r.api.Pause(ctx) == nil { // an election
		resp, err = conn.Read(ctx, r.api, controlv1.ControlClient.ResolveImage, req)
	}
	if isGeneralRefusal(err) {
		return nil, imagepin.GeneralRefusal(err)
	}
	return resp, err
}

// isGeneralRefusal reports whether err is about the managers and not about the image.
func isGeneralRefusal(err error) bool {
	r := rpc.RefusalOf(err)
	return r.GetNotManager() != nil || r.GetNoQuorum() != nil || iostreams.Code(err) == iostreams.ExitUnreachable
}
