package nodes

import (
	"context"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// maxCommandText limits the command line of a process in an answer, in bytes.
const maxCommandText = 4 << 10

// ListProcesses returns the processes in the container of a task.
func (s *Server) ListProcesses(ctx context.Context, msg *controlv1.ListProcessesRequest) (*controlv1.ListProcessesResponse, error) {
	snap := s.snapshot()
	if err := s.checkUse(); err != nil {
		return nil, err
	}
	t, err := lookup.RunningTask(snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	out := &controlv1.ListProcessesResponse{}
	req := &controlv1.ListProcessesRequest{Ref: t.ID.String()}
	if err := s.cfg.CallNode(ctx, t.Node, dispatchv1.StreamKind_STREAM_KIND_PROCESSES, req, out); err != nil {
		return nil, err
	}
	for _, p := range out.GetProcesses() { // the node can be compromised
		p.Command, p.Terminal = rpc.OneLine(p.GetCommand(), maxCommandText), rpc.OneLine(p.GetTerminal(), maxCommandText)
	}
	return out, nil
}
