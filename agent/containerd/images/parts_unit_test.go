package images

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/containerd/containerd/v2/core/images"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
)

func TestThePartsOfAllManifestsOfAnImageCountTogether(t *testing.T) {
	for name, c := range map[string]struct {
		manifests, configs, layers int
		want                       error
	}{
		"a usual image":                  {1, 1, 127, nil},
		"at the limit":                   {1, 1, maxParts - 1, nil},
		"one layer more":                 {1, 1, maxParts, errTooManyParts},
		"in two manifests":               {2, 1, maxParts / 2, errTooManyParts},
		"with the layers of each config": {1, 2, maxParts / 2, errTooManyParts},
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

func TestFurtherLayersWaitForAFreeDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int64
		finish := make(chan struct{})
		limited := limitParts(images.HandlerFunc(func(context.Context, imagespec.Descriptor) ([]imagespec.Descriptor, error) {
			started.Add(1)
			<-finish
			return nil, nil
		}))
		ctx, cancel := context.WithCancel(t.Context())
		var layers sync.WaitGroup
		for range maxDownloads + 2 {
			layers.Go(func() { _, _ = limited.Handle(ctx, imagespec.Descriptor{MediaType: imagespec.MediaTypeImageLayerGzip}) })
		}
		expect := func(when string, want int64) {
			synctest.Wait()
			if got := started.Load(); got != want {
				t.Errorf("%s: %d downloads have started, want %d", when, got, want)
			}
		}
		expect("at first", maxDownloads)
		finish <- struct{}{}
		expect("after the end of one", maxDownloads+1)
		cancel()
		close(finish)
		layers.Wait()
		expect("after the pull was cancelled", maxDownloads+1)
	})
}
