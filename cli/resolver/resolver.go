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
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/registry"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// answerTimeout bounds the wait for the digest of an image.
const answerTimeout = 10 * time.Second

// errLate ends that wait.
var errLate = fmt.Errorf("no answer within %v", answerTimeout)

// A Resolver resolves images for one command.
type Resolver struct {
	api     *conn.Conn
	digests map[string]string
	auths   map[string]*modelv1.RegistryAuth
	// refused lists, for each image without a digest, the services for which it was tried.
	refused map[string][]string
	// failures has the last error for each of these images, and silent the registries that have not answered in time.
	failures map[string]error
	silent   map[string]bool
	// unchecked has the tags for which a service keeps its image, because the registry has not told the current one.
	unchecked []string
	// platforms has the stored form, by the image with its digest.
	platforms map[string][]string
}

// New returns a resolver that asks the managers through api.
func New(api *conn.Conn) *Resolver {
	return &Resolver{api: api, digests: make(map[string]string), auths: make(map[string]*modelv1.RegistryAuth), refused: make(map[string][]string),
		failures: make(map[string]error), silent: make(map[string]bool), platforms: make(map[string][]string)}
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

// ErrNoAnswer is in the error of Pin for a new image whose registry has said neither whether it has the image nor whether the
// caller may pull it. The nodes would then start whatever image they have under that name.
var ErrNoAnswer = errors.New("the registry does not answer")

// Pin returns the image with the digest that its tag has now, so that all nodes run the same image. running is the image that the
// service has, or empty. Without auth, the managers use the credentials of service, which is a ref or empty.
//
// If the digest is not known and the tag is that of running, Pin returns running; see [Resolver.Unchecked]. If the registry lacks
// another image or refuses the login, Pin warns and returns the image as typed, because the nodes can have the image or a login.
func (r *Resolver) Pin(ctx context.Context, image, running, service string, auth *modelv1.RegistryAuth) (string, error) {
	if strings.Contains(image, "@") || registry.Of(image) == "" { // the swarm refuses an image that is not valid
		return image, nil
	}
	isFirst := r.failures[image] == nil
	pinned, err := r.digestOf(ctx, image, service, auth)
	switch {
	case ctx.Err() != nil:
		return "", context.Cause(ctx)
	case err == nil, isGeneralRefusal(err):
		return pinned, err
	}
	hasAnswered := phrase.IsMissingImage(err.Error()) || phrase.IsRefusedPull(err.Error()) || errdefs.IsNotImplemented(err)
	switch isSame := running != "" && SameTag(image, running); {
	case isSame && (!hasAnswered || strings.Contains(running, "@")):
		if !slices.Contains(r.unchecked, image) {
			r.unchecked = append(r.unchecked, image)
		}
		return running, nil
	case !hasAnswered:
		return "", fmt.Errorf("%w for image %s: %v", ErrNoAnswer, image, err) //nolint:errorlint // the kind of the manager's error must not decide the exit code
	case !isFirst:
	case phrase.IsMissingImage(err.Error()): // the rest does not matter then
		r.api.Streams().Warn(err.Error())
	default:
		r.api.Streams().Warn(fmt.Sprintf("the digest of image %s is not known, so nodes may run different images of this tag: %v", image, err))
	}
	return image, nil
}

// digestOf returns an image with its digest, or the error of the last attempt. It asks again only with other credentials.
func (r *Resolver) digestOf(ctx context.Context, image, service string, auth *modelv1.RegistryAuth) (string, error) {
	if answer := r.digests[image]; answer != "" {
		return answer, nil
	}
	tried, host := r.refused[image], registry.Of(image)
	switch {
	case len(tried) > 0 && (service == "" || auth != nil || slices.Contains(tried, service)):
		return "", r.failures[image]
	case r.silent[host]: // each further image would cost the same wait
		r.failures[image] = errLate
		return "", errLate
	}
	answer, err := r.resolve(ctx, &controlv1.ResolveImageRequest{Image: image, Service: service, RegistryAuth: auth})
	if err != nil {
		r.refused[image], r.failures[image], r.silent[host] = append(tried, service), err, errors.Is(err, errLate)
		return "", err
	}
	r.digests[image] = answer.GetImage()
	return answer.GetImage(), nil
}

// Unchecked returns an error with the exit code [iostreams.ExitPartial] if a service keeps its image because the current digest
// of its tag is not known. Otherwise it returns nil.
func (r *Resolver) Unchecked() error {
	var errs []error
	for _, image := range r.unchecked {
		err := fmt.Errorf("the tag %s may have a newer image, which is not deployed: %v", image, r.failures[image]) //nolint:errorlint // as in Pin
		errs = append(errs, &iostreams.Error{Code: iostreams.ExitPartial, Err: err})
	}
	return errors.Join(errs...)
}

// IsUnchecked reports whether an image is among those of Unchecked.
func (r *Resolver) IsUnchecked(image string) bool { return slices.Contains(r.unchecked, image) }

// SameTag reports whether two images have the same repository and tag, whatever their digests are.
func SameTag(a, b string) bool {
	tagOf := func(image string) string {
		repository, tag := formatter.Repository(image)
		if tag == "<none>" && !strings.Contains(image, "@") {
			tag = "latest"
		}
		return repository + ":" + tag
	}
	return tagOf(a) == tagOf(b)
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
