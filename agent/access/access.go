// Package access lets users look into the containers of this node: it runs programs in them, lists their
// processes and what they use, and copies files. It also tells how far their images are pulled.
//
// The managers authorise the users, find the node of a task and open the streams, see package
// manager/streams. Package agent/containerd starts the processes.
//
// Invariant: when the stream of a user ends, for whatever reason, nothing that it started
// continues to run, except programs that the user detached.
package access

import (
	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
)

// A Stream connects a handler with the user. One goroutine may call Send while another one calls
// Recv. Recv returns io.EOF when the user is gone.
type Stream interface {
	Send(m proto.Message) error
	Recv(m proto.Message) error
}

// A Server serves the streams of users to one node.
type Server struct {
	// Runtime runs the containers of the node. Cluster and Node are its ids.
	Runtime       exec.Runtime
	Cluster, Node id.ID
	// Retries returns the reason for each task of which the agent retries a step. May be nil.
	Retries func() map[id.ID]string
}

var errNotRunning = rpc.Errorf(errdefs.ErrFailedPrecondition, "the container of the task is not running")

// task returns the controller of the container of a task.
func (s *Server) task(ref string) (exec.Controller, error) {
	task, err := id.Parse(ref)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "task %.100q: want an id", ref)
	}
	return s.Runtime.Task(exec.Spec{Cluster: s.Cluster, Node: s.Node, Task: task}), nil
}

func decode(request []byte, m proto.Message) error {
	if err := proto.Unmarshal(request, m); err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "decode the request: %v", err)
	}
	return nil
}
