package clitest

import (
	"context"
	"io"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/access"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/nodes"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// agentStreams has what the nodes send in streams.
type agentStreams struct {
	// Containers is what users find in the containers of all tasks.
	Containers Containers

	output
}

// streamHandler returns the node's side of a kind of stream, or nil. Except for logs and images, that is the real code of the agent.
func (s *Swarm) streamHandler(n byte, kind dispatchv1.StreamKind) func(ctx context.Context, request []byte, stream access.Stream) error {
	switch agent := s.Containers.server(); kind {
	case dispatchv1.StreamKind_STREAM_KIND_EXEC:
		return agent.Exec
	case dispatchv1.StreamKind_STREAM_KIND_COPY_FROM:
		return agent.CopyFrom
	case dispatchv1.StreamKind_STREAM_KIND_COPY_TO:
		return agent.CopyTo
	case dispatchv1.StreamKind_STREAM_KIND_STATS:
		return agent.Stats
	case dispatchv1.StreamKind_STREAM_KIND_READ_LOGS:
		return s.readLogs
	case dispatchv1.StreamKind_STREAM_KIND_LOAD_IMAGE:
		return s.loadImages(n)
	default:
		return nil
	}
}

// openNode connects the manager with a handler on a node.
func (s *Swarm) openNode(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request proto.Message) (nodes.Stream, error) {
	if err := s.reach(node); err != nil {
		return nil, err
	}
	handle := s.streamHandler(node[15], kind)
	if handle == nil {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "the simulated nodes have no stream %v", kind)
	}
	ctx, stop := context.WithCancel(ctx)
	up, down := make(chan message, streamWindow), make(chan message, streamWindow)
	agent, data := streamEnd{in: down, out: up, done: ctx.Done()}, must(proto.Marshal(request))
	s.running.Go(func() {
		err := handle(ctx, data, agent)
		if err == nil {
			err = io.EOF
		}
		_ = agent.put(message{end: err}) // it fails if the manager has closed the stream
	})
	return streamEnd{in: up, out: down, done: ctx.Done(), stop: stop}, nil
}

// streamWindow is the number of unread messages after which Send waits.
const streamWindow = 16

// A message has either data or the error with which a handler has ended.
type message struct {
	data *rpc.Encoded
	end  error
}

// A streamEnd is one end of a stream between the manager and a node.
type streamEnd struct {
	in   <-chan message
	out  chan<- message
	done <-chan struct{}
	stop func()
}

func (e streamEnd) Close() { e.stop() }

func (e streamEnd) Send(m any) error { return e.put(message{data: must(rpc.Encode(m))}) }

func (e streamEnd) put(m message) error {
	select {
	case e.out <- m:
		return nil
	case <-e.done:
		return context.Canceled
	}
}

func (e streamEnd) Recv(into any) error {
	select {
	case m := <-e.in:
		if m.end != nil {
			return m.end
		}
		return m.data.Decode(into)
	case <-e.done:
		return context.Canceled
	}
}
