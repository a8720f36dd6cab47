// Package imagepin finds the digest that the tag of an image has now, and the platforms of that image. It decides which image a
// service gets if the registry does not tell the digest. Create a [Resolver] for each command or deployment.
//
// The caller supplies the function that asks the registry, and the credentials.
//
// Invariant: a Resolver resolves each image once, even if a change is retried. Only an image that a registry refused is tried
// again, for another service.
package imagepin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/phrase"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// answerTimeout bounds the wait for the digest of an image.
const answerTimeout = 10 * time.Second

// errLate ends that wait.
var errLate = fmt.Errorf("no answer within %v", answerTimeout)

// A Resolver resolves images for one command or deployment. It is not safe for concurrent use.
type Resolver struct {
	ask     func(context.Context, *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error)
	warn    func(string)
	digests map[string]string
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

// New returns a resolver that asks registries with resolve, and passes its warnings to warn. resolve must return when its
// context ends. See also [GeneralRefusal].
func New(resolve func(context.Context, *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error), warn func(string)) *Resolver {
	return &Resolver{ask: resolve, warn: warn, digests: make(map[string]string), refused: make(map[string][]string),
		failures: make(map[string]error), silent: make(map[string]bool), platforms: make(map[string][]string)}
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
	if strings.Contains(image, "@") || imageref.Registry(image) == "" { // the swarm refuses an image that is not valid
		return image, nil
	}
	isFirst := r.failures[image] == nil
	pinned, err := r.digestOf(ctx, image, service, auth)
	switch refusal, isGeneral := errors.AsType[generalRefusal](err); {
	case ctx.Err() != nil:
		return "", context.Cause(ctx)
	case isGeneral:
		return "", refusal.error
	case err == nil, errdefs.IsPermissionDenied(err):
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
		r.warn(err.Error())
	default:
		r.warn(fmt.Sprintf("the digest of image %s is not known, so nodes may run different images of this tag: %v", image, err))
	}
	return image, nil
}

// digestOf returns an image with its digest, or the error of the last attempt. It asks again only with other credentials.
func (r *Resolver) digestOf(ctx context.Context, image, service string, auth *modelv1.RegistryAuth) (string, error) {
	if answer := r.digests[image]; answer != "" {
		return answer, nil
	}
	tried, host := r.refused[image], imageref.Registry(image)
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

// Unchecked returns a message for each tag for which a service keeps its image, because the current digest is not known.
func (r *Resolver) Unchecked() []string {
	var messages []string
	for _, image := range r.unchecked {
		messages = append(messages, fmt.Sprintf("the tag %s may have a newer image, which is not deployed: %v", image, r.failures[image]))
	}
	return messages
}

// IsUnchecked reports whether an image is among those of Unchecked.
func (r *Resolver) IsUnchecked(image string) bool { return slices.Contains(r.unchecked, image) }

// SameTag reports whether two images have the same repository and tag, whatever their digests are.
func SameTag(a, b string) bool {
	tagOf := func(image string) string {
		repository, tag := imageref.Repository(image)
		if tag == "<none>" && !strings.Contains(image, "@") {
			tag = "latest"
		}
		return repository + ":" + tag
	}
	return tagOf(a) == tagOf(b)
}

// resolve asks for the image with its digest, for answerTimeout at most.
func (r *Resolver) resolve(ctx context.Context, req *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error) {
	ctx, stop := context.WithTimeoutCause(ctx, answerTimeout, errLate)
	defer stop()
	resp, err := r.ask(ctx, req)
	switch {
	case err == nil:
		return resp, nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	}
	return nil, err
}

// GeneralRefusal marks an error of the resolve function as one about the caller or the managers, and not about the image. Pin
// then returns err instead of choosing an image. An error of the kind PermissionDenied does not need the mark.
func GeneralRefusal(err error) error { return generalRefusal{err} }

type generalRefusal struct{ error }

func (g generalRefusal) Unwrap() error { return g.error }
