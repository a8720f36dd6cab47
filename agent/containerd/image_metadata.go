package containerd

import (
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/core/images"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
)

// maxMetadata limits an index, a manifest and a config of an image in bytes, because the daemon reads them into its memory. A larger
// one fails the pull.
const maxMetadata = 16 << 20

// fetchMetadata lets next fetch a part of an image that is no layer, and returns its children.
func fetchMetadata(ctx context.Context, next images.Handler, desc imagespec.Descriptor) ([]imagespec.Descriptor, error) {
	if err := checkMetadataSize(desc); err != nil {
		return nil, err
	}
	children, err := next.Handle(ctx, desc)
	if err == nil && images.IsManifestType(desc.MediaType) && len(children) > 0 {
		err = checkMetadataSize(children[0]) // the config, also if it has the media type of a layer
	}
	return children, err
}

func checkMetadataSize(desc imagespec.Descriptor) error {
	if desc.Size < 0 || desc.Size > maxMetadata {
		return fmt.Errorf("its manifest or config has %d bytes, want at most %d MiB: build it with fewer labels, variables or steps", desc.Size, maxMetadata>>20)
	}
	return nil
}
