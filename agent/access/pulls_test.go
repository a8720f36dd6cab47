package access

import (
	"context"
	"errors"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// pullingRuntime is a runtime that pulls images.
type pullingRuntime struct {
	exec.Runtime
	pulls []exec.Pull
	err   error
}

func (r pullingRuntime) Pulls(context.Context) ([]exec.Pull, error) { return r.pulls, r.err }

func TestPullsReturnsTheProgressOfEachImage(t *testing.T) {
	t.Parallel()
	pulls := func(rt exec.Runtime) (*dispatchv1.ListPullsResponse, error) {
		return (&Server{Runtime: rt}).Pulls(t.Context(), &dispatchv1.ListPullsRequest{})
	}
	got, err := pulls(pullingRuntime{pulls: []exec.Pull{{Image: "redis:7", Received: 43, Total: 120}, {Image: "alpine:3", Total: 5}}})
	want := &dispatchv1.ListPullsResponse{Pulls: []*dispatchv1.Pull{
		{Image: "redis:7", Progress: &modelv1.PullProgress{Received: 43, Total: 120}},
		{Image: "alpine:3", Progress: &modelv1.PullProgress{Total: 5}},
	}}
	if err != nil || !proto.Equal(got, want) {
		t.Errorf("pulls %v, %v; want %v", got, err, want)
	}
	if got, err := pulls(pullingRuntime{err: errors.New("containerd does not answer")}); !errdefs.IsFailedPrecondition(err) || err.Error() != "containerd does not answer" {
		t.Errorf("%v, %v; want the error of the runtime", got, err)
	}
	if got, err := pulls(&fakeRuntime{}); !errdefs.IsNotImplemented(err) {
		t.Errorf("a runtime without pulls: %v, %v; want NotImplemented", got, err)
	}
}

func TestPullsReturnsRetriedStepsAlsoWithoutTheRuntime(t *testing.T) {
	t.Parallel()
	task := id.New()
	want := &dispatchv1.ListPullsResponse{Retries: []*dispatchv1.Retry{{Task: task.Bytes(), Reason: "refused"}}}
	for _, failure := range []error{nil, exec.ErrUnavailable} {
		s := &Server{Runtime: pullingRuntime{err: failure}, Retries: func() map[id.ID]string { return map[id.ID]string{task: "refused"} }}
		if got, err := s.Pulls(t.Context(), &dispatchv1.ListPullsRequest{}); err != nil || !proto.Equal(got, want) {
			t.Errorf("a runtime with the error %v: %v, %v; want %v", failure, got, err, want)
		}
	}
}
