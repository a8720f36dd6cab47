package images

import (
	"context"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// privateImage is the first word of labelServices.
	privateImage = "private"
	// maxImageServices limits the services in labelServices. An older service needs a valid login again.
	maxImageServices = 100
)

// checkAccess returns an error if a service may not run a local image. If the login of a service was
// needed to pull it, another service must be able to pull it as well. A service that was able to pull the
// image can always run it, because its login can expire and the registry can be away. pulled means that
// the login in auth has just pulled the image.
func (s *Store) checkAccess(ctx context.Context, img client.Image, service id.ID, auth *modelv1.RegistryAuth, pulled bool) error {
	if mayRun(img.Labels()[labelServices], service) {
		return nil
	}
	ref := img.Name()
	public := false
	if !pulled {
		err := s.askRegistry(ctx, ref, auth, func(creds credentials) error {
			public = !creds.ofService()
			_, _, err := s.resolver(ctx, creds).Resolve(ctx, ref)
			return err
		})
		if err != nil {
			return err
		}
	}
	release, err := s.changes.Lock(ctx, ref)
	if err != nil {
		return err
	}
	defer release()
	rec, err := s.client.ImageService().Get(ctx, ref)
	if err != nil {
		return imageError(ref, err)
	}
	label := ""
	if !public {
		label = addService(rec.Labels[labelServices], service)
	}
	rec = images.Image{Name: ref, Labels: map[string]string{labelServices: label}}
	if _, err := s.client.ImageService().Update(ctx, rec, "labels."+labelServices); err != nil {
		return imageError(ref, err)
	}
	wait.Notify(s.changed)
	return nil
}

// mayRun reports whether a service may run an image with this value of labelServices.
func mayRun(label string, service id.ID) bool {
	return label == "" || slices.Contains(strings.Fields(label), service.String())
}

// addService adds a service to a value of labelServices.
func addService(label string, service id.ID) string {
	if mayRun(label, service) {
		return label
	}
	services := append(strings.Fields(label)[1:], service.String())
	services = services[max(0, len(services)-maxImageServices):]
	return privateImage + " " + strings.Join(services, " ")
}
