// Package access lets users look into the containers of this node: it runs programs in them, lists their
// processes and what they use, copies files and connects to their ports.
// It also reports the progress of pulls and what fills the disk, and loads images.
//
// The managers authorise the users, find the node of a task and open the streams, see package
// manager/streams. Package agent/containerd starts the processes.
//
// Invariant: when the stream of a user ends, for whatever reason, nothing that it started
// continues to run, except programs that the user detached.
package access

import (
	"context"
	"errors"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
)

// A Stream connects a handler with the user. One goroutine may call Send while another one calls
// Recv. Recv returns io.EOF when the user is gone.
type Stream interface {
	// Send and Recv take a protobuf message or an *rpc.Encoded.
	Send(m any) error
	Recv(m any) error
}

// A Server serves the streams of users to one node.
type Server struct {
	// Runtime runs the containers of the node. Cluster and Node are its ids.
	Runtime       exec.Runtime
	Cluster, Node id.ID
	// Retries returns the reason for each task of which the agent retries a step. May be nil.
	Retries func() map[id.ID]string
	// IsStarting reports whether the agent is starting the container of a task. If nil, requests do not wait for that.
	IsStarting func(task id.ID) bool
	// TeamOf returns the name of a task's team, which is empty for none, and whether the task is assigned to this node. Copies need it.
	TeamOf func(task id.ID) (team string, assigned bool)
	// Volumes returns the volumes of the node, and LogDir contains the output of its containers. MeasureDisk needs them.
	Volumes func(ctx context.Context) ([]exec.DiskObject, error)
	LogDir  string
}

// Clients list a container from the moment at which its task is starting. A request for it then asks every startPause
// whether it runs.
const startPause = 50 * time.Millisecond

// onceStarted returns the result of use, which it repeats while the container of a task is about to run and ctx has not ended.
func onceStarted[T any](ctx context.Context, s *Server, task id.ID, use func() (T, error)) (T, error) {
	for {
		starting := s.IsStarting != nil && s.IsStarting(task) // before the attempt, because the start can end during it
		result, err := use()
		if !starting || !errors.Is(err, exec.ErrGone) {
			return result, err
		}
		select {
		case <-time.After(startPause):
		case <-ctx.Done():
			return result, err
		}
	}
}

var errNotRunning = rpc.Errorf(errdefs.ErrFailedPrecondition, "the container of the task is not running")

// task returns the id of a task and the controller of its container.
func (s *Server) task(ref string) (id.ID, exec.Controller, error) {
	task, err := id.Parse(ref)
	if err != nil {
		return task, nil, rpc.Errorf(errdefs.ErrInvalidArgument, "task %.100q: want an id", ref)
	}
	return task, s.Runtime.Task(exec.Spec{Cluster: s.Cluster, Node: s.Node, Task: task}), nil
}

func decode(request []byte, m proto.Message) error {
	if err := proto.Unmarshal(request, m); err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "decode the request: %v", err)
	}
	return nil
}
