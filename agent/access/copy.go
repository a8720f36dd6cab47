package access

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/tarcopy"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// rootRuntime is a runtime whose containers have a root directory on this host.
type rootRuntime interface {
	// OpenCopy returns the files of a running container. team is the name of its team, or empty.
	OpenCopy(ctx context.Context, task id.ID, team string) (tarcopy.Copier, error)
}

func (s *Server) openRoot(ctx context.Context, ref string) (tarcopy.Copier, error) {
	rt, ok := s.Runtime.(rootRuntime)
	if !ok {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "the runtime of this node has no files")
	}
	task, err := id.Parse(ref)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "task %.100q: want an id", ref)
	}
	team, assigned := s.TeamOf(task)
	if !assigned { // its container can still run, and can be that of a team
		return nil, errNotRunning
	}
	root, err := onceStarted(ctx, s, task, func() (tarcopy.Copier, error) { return rt.OpenCopy(ctx, task, team) })
	if errors.Is(err, exec.ErrGone) {
		return nil, errNotRunning
	}
	return root, err
}

// CopyFrom sends a file or directory of a container. request is a CopyFromRequest.
func (s *Server) CopyFrom(ctx context.Context, request []byte, stream Stream) error {
	req := &controlv1.CopyFromRequest{}
	if err := decode(request, req); err != nil {
		return err
	}
	root, err := s.openRoot(ctx, req.GetRef())
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // it is only a directory
	send := output(func(data []byte) error { return stream.Send(&controlv1.CopyFromResponse{Data: data}) })
	return copyError(root.Archive(send, req.GetPath(), req.GetFollow(), func(what tarcopy.Source) error {
		return stream.Send(&controlv1.CopyFromResponse{Source: &controlv1.CopySource{Name: what.Name, Directory: what.Directory, Contents: what.Contents}})
	}))
}

// CopyTo writes files into a container. request is a CopyToStart.
func (s *Server) CopyTo(ctx context.Context, request []byte, stream Stream) error {
	req := &controlv1.CopyToStart{}
	if err := decode(request, req); err != nil {
		return err
	}
	root, err := s.openRoot(ctx, req.GetRef())
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // it is only a directory
	var source *tarcopy.Source
	if from := req.GetSource(); from != nil {
		source = &tarcopy.Source{Name: from.GetName(), Directory: from.GetDirectory(), Contents: from.GetContents()}
	}
	if err := stream.Send(&controlv1.CopyToResponse{}); err != nil {
		return err
	}
	archive := &archiveReader{stream: stream, part: &controlv1.CopyToRequest{}}
	if err := root.Extract(archive, req.GetPath(), source, req.GetKeepOwner()); err != nil {
		return copyError(err)
	}
	if _, err := io.Copy(io.Discard, archive); err != nil { // an archive ends with zeros
		return err
	}
	return stream.Send(&controlv1.CopyToResponse{Done: true})
}

// archiveIdleTimeout limits the wait for the next part of an archive; then the copy or load fails. "docker save" can
// need minutes for the first byte of a large image.
const archiveIdleTimeout = 10 * time.Minute

// archiveReader reads the archive of a client. It returns an error if the client is gone before the
// end.
type archiveReader struct {
	stream Stream
	// part receives each message that has more than data.
	part interface {
		proto.Message
		GetData() []byte
		GetEnd() bool
	}
	data  io.Reader // nil before the first message
	ended bool
	// stalled is the error after archiveIdleTimeout.
	stalled error
}

func (r *archiveReader) Read(p []byte) (int, error) {
	for len(p) > 0 {
		if r.data != nil {
			if n, _ := r.data.Read(p); n > 0 { // it is in memory
				return n, nil
			}
		}
		if r.ended {
			return 0, io.EOF
		}
		if err := r.nextPart(); errors.Is(err, io.EOF) {
			return 0, io.ErrUnexpectedEOF
		} else if err != nil {
			return 0, err
		}
	}
	return 0, nil
}

// nextPart receives the next message. Usually its data stays in the buffers of the stream, and causes no garbage.
func (r *archiveReader) nextPart() error {
	m, err := r.receive()
	if err != nil {
		return err
	}
	if m.Unwrap(rpc.DataField) {
		r.data = m.Reader()
		return nil
	}
	err = m.Decode(r.part)
	r.data, r.ended = bytes.NewReader(r.part.GetData()), r.part.GetEnd()
	return err
}

func (r *archiveReader) receive() (*rpc.Encoded, error) {
	if r.stalled != nil {
		return nil, r.stalled
	}
	m, received := &rpc.Encoded{}, make(chan error, 1)
	go func() { received <- r.stream.Recv(m) }() // ends with the stream
	select {
	case err := <-received:
		return m, err
	case <-time.After(archiveIdleTimeout):
		r.stalled = fmt.Errorf("the client has sent no data for %v", archiveIdleTimeout)
		return nil, r.stalled
	}
}

// copyError gives an error of a file the kind that the client needs, and the place of the file.
func copyError(err error) error {
	switch err = tarcopy.At(tarcopy.InTheTask, err); {
	case err == nil:
		return nil
	case errors.Is(err, os.ErrNotExist):
		return rpc.Errorf(errdefs.ErrNotFound, "%v", err)
	}
	return rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err)
}
