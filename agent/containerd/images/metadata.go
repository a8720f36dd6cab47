package images

import (
	"context"
	"errors"
	"fmt"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
)

// maxMetadata limits an index, a manifest and a config of an image in bytes, because the daemon reads them into its memory. A larger
// one fails the pull.
const maxMetadata = 16 << 20

// fetchMetadata lets next fetch a part of an image that is no layer, and returns its children.
func fetchMetadata(ctx context.Context, next images.Handler, desc imagespec.Descriptor) ([]imagespec.Descriptor, error) {
	if err := checkMetadataSize(desc.Size); err != nil {
		return nil, err
	}
	children, err := next.Handle(ctx, desc)
	if err == nil && images.IsManifestType(desc.MediaType) && len(children) > 0 {
		err = checkMetadataSize(children[0].Size) // the config, also if it has the media type of a layer
	}
	return children, err
}

// LimitMetadata returns a content store that refuses to read an oversized manifest or config. The client for [New] must use it.
func LimitMetadata(store content.Store) content.Store { return sizeCheckingStore{store} }

// A sizeCheckingStore applies maxMetadata to a blob that is larger than its descriptor says. containerd compares the sizes only in a
// download, so a config could name the stored layer of another image.
type sizeCheckingStore struct{ content.Store }

func (s sizeCheckingStore) ReaderAt(ctx context.Context, desc imagespec.Descriptor) (content.ReaderAt, error) {
	blob, err := s.Store.ReaderAt(ctx, desc)
	if err != nil || blob.Size() <= desc.Size {
		return blob, err
	}
	if err := checkMetadataSize(blob.Size()); err != nil {
		return nil, errors.Join(err, blob.Close())
	}
	return blob, nil
}

func checkMetadataSize(size int64) error {
	if size < 0 || size > maxMetadata {
		return fmt.Errorf("its manifest or config has %d bytes, want at most %d MiB: build it with fewer labels, variables or steps", size, maxMetadata>>20)
	}
	return nil
}
