package nodes

import (
	"fmt"
	"math"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// Forward connects the client with a port of a task. For port 0 it only checks the caller, the task and its node, and sends one
// empty answer. A test connection would use up a server that accepts only one, such as a debugger.
func (s *Server) Forward(client grpc.BidiStreamingServer[controlv1.ForwardRequest, controlv1.ForwardResponse]) error {
	first, err := client.Recv()
	if err != nil {
		return err
	}
	start, err := s.resolveForward(first)
	if err != nil {
		return err
	}
	if start.GetPort() == 0 {
		return client.Send(&controlv1.ForwardResponse{})
	}
	node, err := s.openTask(client.Context(), dispatchv1.StreamKind_STREAM_KIND_FORWARD, start, &start.Ref, fmt.Sprintf("asked to connect to port %d", start.GetPort()))
	if err != nil {
		return err
	}
	defer node.Close()
	go relayRequests(client, node) // ends with the client's stream
	return relayAnswers(node, client)
}

// resolveForward checks the first message of a client, and returns its start with the id of the chosen task.
func (s *Server) resolveForward(first *controlv1.ForwardRequest) (*controlv1.ForwardStart, error) {
	snap, port := s.snapshot(), first.GetStart().GetPort()
	switch {
	case port > math.MaxUint16:
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "port %d: want 1 to 65535", port)
	case len(first.GetData()) > 0 || first.GetClosed():
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "the first message of a forward must contain only start")
	}
	t, err := lookup.ServingTask(snap, first.GetStart().GetRef())
	if err != nil {
		return nil, err
	}
	return &controlv1.ForwardStart{Ref: t.ID.String(), Port: port}, nil
}
