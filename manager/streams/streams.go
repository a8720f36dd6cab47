// Package streams connects callers on any manager with the agent of any node, for data that
// does not belong into the cluster state: facts that only the node knows, output of tasks,
// input for their processes.
//
// A caller opens a [Stream] to a node with [Server.Open], or uses [Server.Call] for one
// request with one answer. The manager asks the agent for the stream through the node's
// session. If another manager has the session, the leader forwards the request, because it
// knows the sessions of all managers. The agent then dials the manager that wants the stream, and the
// bytes pass no other manager. Package agent/streams runs the handler on the node.
//
// During an election, a manager reaches only the nodes that have their session with it. Without
// contact to the quorum it reaches none, because it then accepts no new calls of nodes.
//
// To add a use:
//
//   - Add a StreamKind to proto/skep/dispatch/v1. Its comment names the types of the messages
//     in both directions.
//   - Register a handler for it in package node.
//   - Add a method to the Control service, whose policy states the permission that a user
//     needs, and call Open or Call there with the context of the call.
//
// An agent that does not know the kind refuses it, and the caller gets that error.
//
// gRPC's flow control connects both ends: while the caller does not read, the agent's handler
// waits in Send. The stream ends when its handler returns, the caller closes it, the context
// of the call ends, the manager stops, or the node is removed from the swarm. It also ends an
// hour after the node has renewed its certificate, so a use that can last for days has to open
// the next stream by itself. An open stream needs no leader and continues when the leader
// changes.
//
// Invariants: only the node that was asked can answer a request, and only once. Nothing is
// buffered beyond gRPC's windows.
package streams

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

const (
	// maxErrorText limits the text of an agent's error, in bytes.
	maxErrorText = 1 << 10
)

// Config configures a Server. Every field is required.
type Config struct {
	// Self is the id of this manager's node.
	Self id.ID
	// Node returns the record of a node, or nil.
	Node     func(id.ID) *modelv1.Node
	Sessions Sessions
	Raft     Raft
}

// Sessions sends requests to agents. Neither method waits for the agent.
type Sessions interface {
	// SendDial sends r through this manager's session with the node. It returns false if there
	// is none.
	SendDial(r *dispatchv1.DialRequest) bool
	// ForwardDial sends r to the manager that has the node's session. Only the leader knows it.
	ForwardDial(r *dispatchv1.DialRequest) error
}

// Raft finds the leader.
type Raft interface {
	// Leader reports whether this manager leads, and otherwise returns the leader; zero if there
	// is none. changed is closed when the answer may have changed.
	Leader() (self bool, leader id.ID, changed <-chan struct{})
	// Dial returns a connection to the leader; the caller does not close it.
	Dial(ctx context.Context) (*grpc.ClientConn, error)
	// InContact reports whether this manager is in contact with the quorum.
	InContact() bool
}

// A Server opens the streams of one manager.
type Server struct {
	dispatchv1.UnimplementedStreamsServer

	cfg Config

	mu      sync.Mutex // guards the fields below; held for memory only
	streams map[id.ID]*Stream
	open    counts
	stopped bool
}

// New returns a Server.
func New(cfg Config) *Server {
	return &Server{cfg: cfg, streams: make(map[id.ID]*Stream), open: make(counts)}
}

// Run waits until ctx ends. Then it ends all streams, and no others can be opened.
func (s *Server) Run(ctx context.Context) error {
	<-ctx.Done()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	for _, str := range s.streams {
		str.cancel(errStopping)
	}
	return nil
}

var errStopping = rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "this manager is stopping"), "try again in a moment, or on another manager")

// errInterrupted is errStopping after the agent may have received the request. Clients must not
// repeat it on another manager, because it can start a program.
var errInterrupted = rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "this manager is stopping, and the result on the node is unknown"),
	"check what was done before you repeat the command", &rpcv1.Unknown{})

// A Stream is a connection to the handler of an agent. One goroutine may call Send while
// another one calls Recv.
type Stream struct {
	id   id.ID
	node *modelv1.Node
	// ctx ends with the stream. Its cause is the reason.
	ctx       context.Context //nolint:containedctx // the stream's own
	cancel    context.CancelCauseFunc
	connected chan dispatchv1.Streams_ConnectServer // capacity 1: an agent answers once
	conn      dispatchv1.Streams_ConnectServer

	answered bool // guarded by Server.mu
}

// Open asks the agent of a node for a stream, and sends request to its handler for the kind. It
// waits up to answerTimeout for the agent. The caller must close the stream. Errors about
// the node have the kind FailedPrecondition, so that clients do not repeat the call on other
// managers.
func (s *Server) Open(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request proto.Message) (*Stream, error) {
	if !s.cfg.Raft.InContact() {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "this manager is out of contact with the other managers, so nodes cannot answer it"), "ask another manager")
	}
	n := s.cfg.Node(node)
	if err := checkNode(n); err != nil {
		return nil, err
	}
	data, err := proto.Marshal(request)
	if err != nil {
		return nil, err
	}
	str, err := s.add(ctx, n)
	if err != nil {
		return nil, err
	}
	if err = s.awaitAgent(str); err == nil {
		err = str.send(&dispatchv1.ConnectResponse{Kind: kind, Data: data})
	}
	if err != nil {
		str.Close()
		return nil, err
	}
	return str, nil
}

// Call is Open for a handler that sends one message, which Call stores in response.
func (s *Server) Call(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request, response proto.Message) error {
	str, err := s.Open(ctx, node, kind, request)
	if err != nil {
		return err
	}
	defer str.Close()
	if err := str.Recv(response); !errors.Is(err, io.EOF) {
		return err
	}
	return nodeError(str.node, "sent no answer")
}

// Send sends the next message to the handler. It waits while the handler does not read. m is a protobuf message, or an
// *[rpc.Encoded] that passes unchanged.
func (s *Stream) Send(m any) error {
	encoded, err := rpc.Encode(m)
	if err != nil {
		return err
	}
	return s.send(encoded.Wrap(rpc.DataField))
}

func (s *Stream) send(m any) error {
	if err := s.conn.SendMsg(m); err != nil {
		return s.reason()
	}
	return nil
}

// Recv stores the handler's next message in m, which has a type as for Send. It returns io.EOF when the handler has ended, or the
// handler's error.
func (s *Stream) Recv(m any) error {
	for {
		var encoded rpc.Encoded
		var other dispatchv1.ConnectRequest
		switch err := s.conn.RecvMsg(&encoded); {
		case errors.Is(err, io.EOF):
			return io.EOF
		case err != nil:
			return s.reason()
		case encoded.Unwrap(rpc.DataField):
			return encoded.Decode(m)
		case encoded.Decode(&other) != nil, other.Data != nil: // data is always alone in its message
			return nodeError(s.node, "has sent an invalid message")
		case other.GetError() != nil:
			return handlerError(other.GetError())
		}
	}
}

// handlerError returns the error that an agent has sent. It keeps the kind, the text and the hint. A client
// acts on the other details, for example asks another manager, and a node must not cause that.
func handlerError(encoded []byte) error {
	sent := rpc.UnmarshalError(encoded)
	return rpc.Refuse(rpc.Errorf(errdefs.Resolve(sent), "%s", rpc.OneLine(sent.Error(), maxErrorText)), rpc.OneLine(rpc.HintOf(sent), maxErrorText))
}

// reason returns why the stream is broken.
func (s *Stream) reason() error {
	switch err := s.ctx.Err(); {
	case errors.Is(err, context.DeadlineExceeded):
		return nodeError(s.node, "has not answered in time")
	case errors.Is(context.Cause(s.ctx), errStopping):
		return errInterrupted
	case err != nil:
		return context.Cause(s.ctx)
	}
	return nodeError(s.node, "has closed the connection")
}

// Close ends the stream and its handler. It can be called several times.
func (s *Stream) Close() { s.cancel(nil) }

// add registers a new stream, which ends with ctx.
func (s *Server) add(ctx context.Context, n *modelv1.Node) (*Stream, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return nil, errStopping
	}
	leave, err := s.open.enter(ctx, n)
	if err != nil {
		return nil, err
	}
	str := &Stream{id: id.New(), node: n, connected: make(chan dispatchv1.Streams_ConnectServer, 1)}
	str.ctx, str.cancel = context.WithCancelCause(ctx)
	s.streams[str.id] = str
	context.AfterFunc(str.ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.streams, str.id)
		leave()
	})
	return str, nil
}

// idOf returns the id of a stored node, which the store has validated.
func idOf(n *modelv1.Node) id.ID {
	x, _ := id.FromBytes(n.GetId())
	return x
}
