package access

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// pullRuntime is a runtime that knows the progress of image pulls.
type pullRuntime interface {
	Pulls(ctx context.Context) ([]exec.Pull, error)
}

// maxRetries limits the retried steps in an answer. Further tasks show no reason.
const maxRetries = 500

// Pulls returns the images that this node is pulling, and the steps of tasks that it retries.
func (s *Server) Pulls(ctx context.Context, _ *dispatchv1.ListPullsRequest) (*dispatchv1.ListPullsResponse, error) {
	retries := s.retries()
	pulls, err := s.pulls(ctx)
	if err != nil && len(retries) == 0 { // a runtime that does not answer is a common reason to retry
		return nil, err
	}
	return &dispatchv1.ListPullsResponse{Pulls: pulls, Retries: retries}, nil
}

func (s *Server) retries() (out []*dispatchv1.Retry) {
	if s.Retries == nil {
		return nil
	}
	for task, reason := range s.Retries() {
		if len(out) < maxRetries {
			out = append(out, &dispatchv1.Retry{Task: task.Bytes(), Reason: reason})
		}
	}
	return out
}

func (s *Server) pulls(ctx context.Context) (out []*dispatchv1.Pull, err error) {
	rt, ok := s.Runtime.(pullRuntime)
	if !ok {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "the runtime of this node does not know the progress of pulls")
	}
	found, err := rt.Pulls(ctx)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err)
	}
	for _, p := range found {
		out = append(out, &dispatchv1.Pull{Image: p.Image, Progress: &modelv1.PullProgress{Received: p.Received, Total: p.Total}})
	}
	return out, nil
}
