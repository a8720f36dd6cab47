package nodes

import (
	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// maxPathBytes is the longest path that Linux allows.
const maxPathBytes = 4096

// checkPath returns an error for a path in a container that cannot exist.
func checkPath(p string) error {
	if p == "" || len(p) >= maxPathBytes {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "copy: path of %d bytes: want 1 to %d", len(p), maxPathBytes-1)
	}
	return nil
}

// CopyFrom sends a file or directory of a task to the client.
func (s *Server) CopyFrom(msg *controlv1.CopyFromRequest, client grpc.ServerStreamingServer[controlv1.CopyFromResponse]) error {
	if err := checkPath(msg.GetPath()); err != nil {
		return err
	}
	req := &controlv1.CopyFromRequest{Ref: msg.GetRef(), Path: msg.GetPath(), Follow: msg.GetFollow()}
	node, err := s.openTask(client.Context(), dispatchv1.StreamKind_STREAM_KIND_COPY_FROM, req, &req.Ref,
		"asked to copy "+usedName(msg.GetPath())+" from it")
	if err != nil {
		return err
	}
	defer node.Close()
	return relayAnswers(node, client)
}

// CopyTo writes files of the client into a task.
func (s *Server) CopyTo(client grpc.BidiStreamingServer[controlv1.CopyToRequest, controlv1.CopyToResponse]) error {
	first, err := client.Recv()
	if err != nil {
		return err
	}
	start := first.GetStart()
	if err := checkPath(start.GetPath()); err != nil {
		return err
	}
	node, err := s.openTask(client.Context(), dispatchv1.StreamKind_STREAM_KIND_COPY_TO, start, &start.Ref,
		"asked to copy to "+usedName(start.GetPath()))
	if err != nil {
		return err
	}
	defer node.Close()
	go relayRequests(client, node) // ends with the client's stream
	return relayAnswers(node, client)
}
