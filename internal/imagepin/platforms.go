package imagepin

import (
	"context"
	"errors"
	"strings"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/imageref"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// SameImage reports whether two templates have the same image. The managers then keep the platforms that a service has.
func SameImage(a, b *modelv1.TaskTemplate) bool {
	return imageref.Short(a.GetContainer().GetImage(), true) == imageref.Short(b.GetContainer().GetImage(), true)
}

// Platforms returns the platforms to store with an image that Pin has returned, or none if they are not known. The other
// arguments are those of Pin. Registries count this request as a pull, so callers make it only for a new image.
func (r *Resolver) Platforms(ctx context.Context, image, service string, auth *modelv1.RegistryAuth) []string {
	if found, known := r.platforms[image]; known || !strings.Contains(image, "@") {
		return found
	}
	resp, err := r.resolve(ctx, &controlv1.ResolveImageRequest{Image: image, Service: service, RegistryAuth: auth, Platforms: true})
	if len(resp.GetPlatforms()) > 0 || errors.Is(err, errLate) { // otherwise the credentials of another service may help
		r.platforms[image] = clusterspec.Platforms(resp.GetPlatforms())
	}
	return r.platforms[image]
}
