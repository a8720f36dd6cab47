package faketest

import (
	"cmp"
	"context"
	"io"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/tarcopy"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// ListProcesses implements the Control service.
func (s *Swarm) ListProcesses(context.Context, *controlv1.ListProcessesRequest) (*controlv1.ListProcessesResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &controlv1.ListProcessesResponse{Processes: s.Processes}, s.recordCall("ListProcesses")
}

// WatchStats implements the Control service. It sends the messages in Usage.
func (s *Swarm) WatchStats(_ *controlv1.WatchStatsRequest, client grpc.ServerStreamingServer[controlv1.WatchStatsResponse]) error {
	s.mu.Lock()
	messages, err := s.Usage, s.recordCall("WatchStats")
	s.mu.Unlock()
	for _, m := range messages {
		if err := client.Send(m); err != nil {
			return err
		}
	}
	return err
}

// CopyFrom implements the Control service.
func (s *Swarm) CopyFrom(q *controlv1.CopyFromRequest, client grpc.ServerStreamingServer[controlv1.CopyFromResponse]) error {
	root, err := tarcopy.OpenRoot(s.ContainerRoot)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // it is only a directory
	return copyError(root.Archive(archiveWriter{client}, cmp.Or(s.SentPath, q.GetPath()), q.GetFollow(), func(what tarcopy.Source) error {
		return client.Send(&controlv1.CopyFromResponse{Source: &controlv1.CopySource{Name: what.Name, Directory: what.Directory, Contents: what.Contents}})
	}))
}

type archiveWriter struct {
	client grpc.ServerStreamingServer[controlv1.CopyFromResponse]
}

func (w archiveWriter) Write(p []byte) (int, error) {
	return len(p), w.client.Send(&controlv1.CopyFromResponse{Data: p})
}

// CopyTo implements the Control service.
func (s *Swarm) CopyTo(client grpc.BidiStreamingServer[controlv1.CopyToRequest, controlv1.CopyToResponse]) error {
	first, err := client.Recv()
	if err != nil {
		return err
	}
	root, err := tarcopy.OpenRoot(s.ContainerRoot)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // it is only a directory
	if err := client.Send(&controlv1.CopyToResponse{}); err != nil {
		return err
	}
	archive, received := io.Pipe()
	go func() {
		for {
			m, err := client.Recv()
			if err == nil {
				_, err = received.Write(m.GetData())
			}
			if err != nil || m.GetEnd() {
				_ = received.CloseWithError(err) // never fails; nil means the end
				return
			}
		}
	}()
	defer archive.Close() //nolint:errcheck // the end of a pipe
	var source *tarcopy.Source
	if from := first.GetStart().GetSource(); from != nil {
		source = &tarcopy.Source{Name: from.GetName(), Directory: from.GetDirectory(), Contents: from.GetContents()}
	}
	if err := root.Extract(archive, first.GetStart().GetPath(), source, first.GetStart().GetKeepOwner()); err != nil {
		return copyError(err)
	}
	if _, err := io.Copy(io.Discard, archive); err != nil {
		return err
	}
	return client.Send(&controlv1.CopyToResponse{Done: true})
}

func copyError(err error) error {
	if err == nil {
		return nil
	}
	return rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", tarcopy.At(tarcopy.InTheTask, err))
}
