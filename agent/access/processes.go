package access

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// processRuntime is a runtime that lists the processes in containers.
type processRuntime interface {
	Processes(task id.ID) ([]exec.ProcessInfo, error)
}

// Processes returns the processes in the container of a task.
func (s *Server) Processes(ctx context.Context, req *controlv1.ListProcessesRequest) (*controlv1.ListProcessesResponse, error) {
	rt, ok := s.Runtime.(processRuntime)
	if !ok {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "the runtime of this node does not list processes")
	}
	task, err := id.Parse(req.GetRef())
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "task %.100q: want an id", req.GetRef())
	}
	found, err := onceStarted(ctx, s, task, func() ([]exec.ProcessInfo, error) { return rt.Processes(task) })
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err)
	}
	out := &controlv1.ListProcessesResponse{}
	for _, p := range found {
		out.Processes = append(out.Processes, &controlv1.ProcessInfo{
			Pid: uint32(p.PID), Parent: uint32(p.Parent), Uid: p.UID, StartedAt: p.StartedAt.UnixNano(), Cpu: uint64(p.CPU), Terminal: p.Terminal,
			Command: rpc.OneLine(p.Command, maxCommandText),
		})
	}
	return out, nil
}

// maxCommandText limits the command line of a process in an answer, in bytes.
const maxCommandText = 4 << 10
