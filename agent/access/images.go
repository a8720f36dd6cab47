package access

import (
	"context"
	"io"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// loadRuntime is a runtime that reads images from archives.
type loadRuntime interface {
	LoadImages(ctx context.Context, archive io.Reader) ([]exec.LoadedImage, error)
}

// LoadImage stores the images in the archive of a user. The request is a LoadImageStart, which only the manager needs.
func (s *Server) LoadImage(ctx context.Context, _ []byte, stream Stream) error {
	rt, ok := s.Runtime.(loadRuntime)
	if !ok {
		return rpc.Errorf(errdefs.ErrNotImplemented, "the runtime of this node has no images")
	}
	if err := stream.Send(&controlv1.LoadImageResponse{}); err != nil {
		return err
	}
	loaded, err := rt.LoadImages(ctx, &archiveReader{stream: stream, part: &controlv1.LoadImageRequest{}})
	if err != nil {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err)
	}
	resp := &controlv1.LoadImageResponse{}
	for _, img := range loaded {
		resp.Images = append(resp.Images, &controlv1.LoadedImage{Name: img.Name, Digest: img.Digest})
	}
	return stream.Send(resp)
}
