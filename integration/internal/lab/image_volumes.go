package lab

import (
	"context"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// PushWithVolumes adds the image alpine to the registry of the lab as ref, with a VOLUME for each path.
func (l *Lab) PushWithVolumes(ctx context.Context, ref string, paths ...string) error {
	image, err := extend(ctx, func(c *v1.Config) {
		c.Volumes = make(map[string]struct{})
		for _, path := range paths {
			c.Volumes[path] = struct{}{}
		}
	})
	if err != nil {
		return err
	}
	return l.registry.push(ctx, image, ref)
}
