package images

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/containerd/containerd/v2/core/images"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
)

// maxParts limits the manifests, configs and layers that an image names. An image with more parts fails the pull.
const maxParts = 10_000

var errTooManyParts = fmt.Errorf("it names more than %d manifests, configs and layers: build it with fewer steps", maxParts)

// limitParts returns a handler that applies maxParts to next. Each attempt of a pull needs its own handler.
func limitParts(next images.Handler) images.Handler {
	var parts atomic.Int64
	return images.HandlerFunc(func(ctx context.Context, desc imagespec.Descriptor) ([]imagespec.Descriptor, error) {
		children, err := next.Handle(ctx, desc)
		if parts.Add(int64(len(children))) > maxParts {
			return nil, errTooManyParts
		}
		return children, err
	})
}
