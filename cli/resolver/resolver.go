// Package resolver prepares the images of services for a request: it finds the digest that a tag has
// now, the platforms of that image, and the credentials for the registry.
//
// Registries are asked by the managers, not by this package.
//
// Invariant: within one command, each image is resolved once and each registry is looked up once,
// even if a change is retried. Only an image that a registry refused is tried again, for another service.
package resolver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/registry"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// answerTimeout bounds the wait for the digest of an image.
const answerTimeout = 5 * time.Second

// errLate ends that wait.
var errLate = fmt.Errorf("no answer within %v", answerTimeout)

// A Resolver resolves images for one command.
type Resolver struct {
	api     *conn.Conn
	digests map[string]string
	auths   map[string]*modelv1.RegistryAuth
	// refused lists, for each image without a digest, the services for which it was tried.
	refused map[string][]string
	// platforms has the stored form, by the image with its digest.
	platforms map[string][]string
}

// New returns a resolver that asks the managers through api.
func New(api *conn.Conn) *Resolver {
	return &Resolver{api: api, digests: make(map[string]string), auths: make(map[string]*modelv1.RegistryAuth), refused: make(map[string][]string),
		platforms: make(map[string][]string)}
}

// Credentials returns the credentials for an image's registry from the user's Docker configuration.
// Missing credentials are no error, because scripts ask for them for public images too. instead
// describes what happens then.
func (r *Resolver) Credentials(ctx context.Context, image, instead string) (*modelv1.RegistryAuth, error) {
	host := registry.Of(image)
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

// Pin returns the image with the digest that its tag has now, so that all nodes run the same image.
// It warns if the digest is not known, and then returns the image as typed. An error means that the
// managers would refuse a change too. Without auth, the managers use the credentials of service, which
// is a ref or empty.
func (r *Resolver) Pin(ctx context.Context, image, service string, auth *modelv1.RegistryAuth) (string, error) {
	if strings.Contains(image, "@") || registry.Of(image) == "" { // the swarm refuses an image that is not valid
		return image, nil
	}
	if answer := r.digests[image]; answer != "" {
		return answer, nil
	}
	tried := r.refused[image]
	if len(tried) > 0 && (service == "" || auth != nil || slices.Contains(tried, service)) {
		return image, nil
	}
	answer, err := r.resolve(ctx, &controlv1.ResolveImageRequest{Image: image, Service: service, RegistryAuth: auth})
	if ctx.Err() != nil {
		return "", context.Cause(ctx)
	}
	if isGeneralRefusal(err) {
		return "", err
	}
	if err == nil {
		r.digests[image] = answer.GetImage()
		return answer.GetImage(), nil
	}
	if len(tried) == 0 {
		r.warn(image, err)
	}
	if errors.Is(err, errLate) { // other credentials would not help
		r.digests[image] = image
	}
	r.refused[image] = append(tried, service)
	return image, nil
}

// warn reports why an image has no digest.
func (r *Resolver) warn(image string, err error) {
	text := err.Error()
	if !phrase.IsMissingImage(text) { // the rest does not matter then
		text = fmt.Sprintf("the digest of image %s is not known, so nodes may run different images of this tag: %s", image, text)
	}
	r.api.Streams().Warn(text)
}

// resolve asks a manager for the image with its digest.
func (r *Resolver) resolve(ctx context.Context, req *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error) {
	ctx, stop := context.WithTimeoutCause(ctx, answerTimeout, errLate)
	defer stop()
	r.api.Waiting("the registry of image %s", req.GetImage())
	resp, err := conn.Read(ctx, r.api, controlv1.ControlClient.ResolveImage, req)
	for err != nil && !isGeneralRefusal(err) && conn.Retryable(err) && r.api.Pause(ctx) == nil { // an election
		resp, err = conn.Read(ctx, r.api, controlv1.ControlClient.ResolveImage, req)
	}
	switch {
	case err == nil:
		return resp, nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	}
	return nil, err
}

// isGeneralRefusal reports whether err is about the caller or the managers and not about the
// image.
func isGeneralRefusal(err error) bool {
	r := rpc.RefusalOf(err)
	return r.GetNotManager() != nil || r.GetNoQuorum() != nil || iostreams.Code(err) == iostreams.ExitUnreachable || errdefs.IsPermissionDenied(err)
}
