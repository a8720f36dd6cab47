package images

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/platforms"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/agent/containerd/unpack"
	"github.com/skep-project/skep/agent/exec"
)

// unpackStored unpacks an image of which containerd has all parts. ctx must have a lease.
func (s *Store) unpackStored(ctx context.Context, img client.Image, snapshotter string) error {
	manifest, err := images.Manifest(ctx, s.client.ContentStore(), img.Target(), runnable)
	if err != nil {
		return err
	}
	return s.unpacker.Unpack(ctx, snapshotter, unpack.Image{Config: manifest.Config, Layers: manifest.Layers})
}

// A layerSource downloads the layers for one attempt of a pull. It is also the resolver of that attempt, so that the layers
// use the same connections and tokens as the manifest.
type layerSource struct {
	remotes.Resolver
	*download
	store   *Store
	fetcher remotes.Fetcher
}

func (s *layerSource) Fetcher(ctx context.Context, ref string) (_ remotes.Fetcher, err error) {
	s.fetcher, err = s.Resolver.Fetcher(ctx, ref)
	return s.fetcher, err
}

// unpacking returns a handler that lets fetch store the other parts of an image, and unpacks the layers of its manifest.
func (s *layerSource) unpacking(fetch images.Handler, snapshotter string) images.Handler {
	return images.HandlerFunc(func(ctx context.Context, desc imagespec.Descriptor) (others []imagespec.Descriptor, err error) {
		children, err := fetchMetadata(ctx, fetch, desc)
		if err != nil || !images.IsManifestType(desc.MediaType) {
			return children, err
		}
		if len(children) == 0 { // fetch leaves out the parts for other platforms
			return nil, fmt.Errorf("its manifest has no config for %s", platforms.Format(hostPlatform()))
		}
		img := unpack.Image{Config: children[0], Layers: children[1:], Source: s, Early: exec.UnpacksEarly(ctx)}
		if _, err := fetchMetadata(ctx, fetch, img.Config); err != nil {
			return nil, err
		}
		for _, child := range img.Layers {
			if images.IsManifestType(child.MediaType) || images.IsIndexType(child.MediaType) {
				return nil, errors.New("its manifest names another manifest as a layer")
			}
			if !images.IsLayerType(child.MediaType) {
				others = append(others, child)
			}
		}
		return others, s.store.unpacker.Unpack(ctx, snapshotter, img)
	})
}

func (s *layerSource) Fetch(ctx context.Context, layer imagespec.Descriptor, early io.Writer) error {
	fetcher := splittingFetcher{s.fetcher, s.store.splits}
	_, err := remotes.FetchHandler(layerIngester{s.store.client.ContentStore(), early}, fetcher)(ctx, layer)
	return err
}

// A layerIngester gives the bytes of a download to containerd and to early.
type layerIngester struct {
	content.Ingester
	early io.Writer
}

func (i layerIngester) Writer(ctx context.Context, opts ...content.WriterOpt) (content.Writer, error) {
	w, err := i.Ingester.Writer(ctx, opts...)
	return layerWriter{w, i.early}, err
}

type layerWriter struct {
	content.Writer
	early io.Writer
}

// layerPart is the size of the writes of a download. Each is a call to containerd, whose own copy would hold 2 MiB for a layer.
const layerPart = 256 << 10

// ReadFrom replaces the loop of [content.Copy], which then checks the size.
func (w layerWriter) ReadFrom(body io.Reader) (copied int64, err error) {
	status, err := w.Status()
	if err != nil {
		return 0, err
	}
	to := io.Writer(w.Writer)
	if status.Offset == 0 {
		to = io.MultiWriter(w.Writer, w.early)
	}
	for part := make([]byte, layerPart); ; {
		n, readErr := io.ReadFull(body, part)
		if n > 0 {
			if _, err := to.Write(part[:n]); err != nil {
				return copied, err
			}
			copied += int64(n)
		}
		switch readErr { // a wrapped one is the error of a request, and not the end of the body
		case nil:
		case io.EOF, io.ErrUnexpectedEOF:
			return copied, nil
		default:
			return copied, readErr
		}
	}
}
