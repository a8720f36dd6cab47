package clitest

import (
	"context"

	"github.com/skep-project/skep/manager/control"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Registry answers the questions of the manager about images. It has every image, and leaves its name as it is.
type Registry struct{}

func (*Registry) connect(api *control.Config) {
	api.ResolveImage = func(_ context.Context, image string, _ *modelv1.RegistryAuth) (string, error) { return image, nil }
}
