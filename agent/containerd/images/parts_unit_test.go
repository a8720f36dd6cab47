package images

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/containerd/containerd/v2/core/images"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
)

func TestThePartsOfAllManifestsOfAnImageCountTogether(t *testing.T) {
	for name, c := range map[string]struct {
		manifests, configs, layers int
		want                       error
	}{
		"a usual image":        {1, 1, 127, nil},
		"at the limit":         {1, 1, maxParts - 1, nil},
		"one layer more":       {1, 1, maxParts, errTooManyParts},
		"in two manifests":     {2, 1, maxParts / 2, errTooManyParts},
		"with further configs": {1, 2, maxParts - 1, errTooManyParts},
	} {
		children := slices.Concat(
			slices.Repeat([]imagespec.Descriptor{{MediaType: imagespec.MediaTypeImageConfig}}, c.configs),
			slices.Repeat([]imagespec.Descriptor{{MediaType: imagespec.MediaTypeImageLayerGzip}}, c.layers))
		limited := limitParts(images.HandlerFunc(func(context.Context, imagespec.Descriptor) ([]imagespec.Descriptor, error) {
			return children, nil
		}))
		var got error
		for range c.manifests {
			_, got = limited.Handle(t.Context(), imagespec.Descriptor{MediaType: imagespec.MediaTypeImageManifest})
		}
		if !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
