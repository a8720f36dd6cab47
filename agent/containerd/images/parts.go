package images

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/containerd/containerd/v2/core/images"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"
)

// The limits of one attempt of a pull. containerd applies the same values, but before version 2.3.9 not to the layers that it unpacks.
const (
	// maxParts limits the manifests, configs and layers that an image names. An image with more parts fails the pull.
	maxParts = 10_000
	// maxDownloads limits the layers that are downloaded at the same time. The other layers wait.
	maxDownloads = 32
)

var errTooManyParts = fmt.Errorf("it names more than %d manifests, configs and layers: build it with fewer steps", maxParts)

// limitParts returns a handler that applies maxParts and maxDownloads to next. Each attempt of a pull needs its own handler.
// client.WithMaxConcurrentDownloads is no replacement: it only configures containerd's own resolver, which the Store wraps.
func limitParts(next images.Handler) images.Handler {
	var parts atomic.Int64
	slots := semaphore.NewWeighted(maxDownloads)
	return images.HandlerFunc(func(ctx context.Context, desc imagespec.Descriptor) ([]imagespec.Descriptor, error) {
		if images.IsLayerType(desc.MediaType) {
			if err := slots.Acquire(ctx, 1); err != nil {
				return nil, err
			}
			defer slots.Release(1)
		}
		children, err := next.Handle(ctx, desc)
		if parts.Add(countParts(children)) > maxParts {
			return nil, errTooManyParts
		}
		return children, err
	})
}

// countParts returns how many fetches the children of a manifest cause. containerd fetches the layers again for each further config.
func countParts(children []imagespec.Descriptor) int64 {
	var layers, configs int64
	for _, child := range children {
		switch {
		case images.IsLayerType(child.MediaType):
			layers++
		case images.IsConfigType(child.MediaType):
			configs++
		}
	}
	return int64(len(children)) + layers*max(configs-1, 0)
}
