package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// answerTimeout is how long Open waits for an agent. requestInterval is the time after which
// it repeats the request, which is lost if a session or the leader ends at that moment.
const (
	answerTimeout   = 5 * time.Second
	requestInterval = 500 * time.Millisecond
)

// Connect serves the stream of an agent until the caller of Open closes it.
func (s *Server) Connect(conn dispatchv1.Streams_ConnectServer) error {
	caller, ok := rpc.FromContext(conn.Context())
	if !ok || caller.Node.IsZero() {
		return rpc.Errorf(errdefs.ErrPermissionDenied, "open stream: caller is not a node")
	}
	first, err := conn.Recv()
	if err != nil {
		return err
	}
	str, err := s.answer(first.GetStream(), caller.Node)
	if err != nil {
		return err
	}
	str.connected <- conn // has room, because answer returns str only once
	select {
	case <-str.ctx.Done():
	case <-conn.Context().Done():
	}
	return nil
}

// answer returns the stream with an id that node has received, once.
func (s *Server) answer(stream []byte, node id.ID) (*Stream, error) {
	key, err := id.FromBytes(stream)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "open stream of node %s: %v", node, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	str := s.streams[key]
	switch {
	case str == nil || str.answered:
		return nil, rpc.Errorf(errdefs.ErrNotFound, "open stream of node %s: this manager does not wait for it", node)
	case idOf(str.node) != node:
		return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "open stream of node %s: another node was asked for it", node)
	}
	str.answered = true
	return str, nil
}

// awaitAgent asks the agent for the stream and waits until it has connected.
func (s *Server) awaitAgent(str *Stream) error {
	began := time.Now()
	ctx, stop := context.WithTimeout(str.ctx, answerTimeout)
	defer stop()
	repeat := time.NewTicker(requestInterval)
	defer repeat.Stop()
	r := &dispatchv1.DialRequest{Stream: str.id.Bytes(), Node: str.node.GetId(), Manager: s.cfg.Self.Bytes()}
	var last error // of the newest request that did not run into the timeout
	for {
		changed, err := s.request(ctx, r)
		if ctx.Err() == nil {
			last = err
		}
		if last != nil && !errdefs.IsUnavailable(last) {
			return last
		}
		select {
		case str.conn = <-str.connected:
			return nil
		case <-ctx.Done():
			if errors.Is(str.ctx.Err(), context.Canceled) {
				return context.Cause(str.ctx)
			}
			return s.unanswered(str.node, time.Since(began), last)
		case <-changed:
		case <-repeat.C:
		}
	}
}

// request sends r towards the agent. An Unavailable error is temporary. changed is closed when
// the leader has changed.
func (s *Server) request(ctx context.Context, r *dispatchv1.DialRequest) (changed <-chan struct{}, err error) {
	self, leader, changed := s.cfg.Raft.Leader()
	switch {
	case s.cfg.Sessions.SendDial(r):
		return changed, nil
	case self:
		return changed, s.cfg.Sessions.ForwardDial(r)
	case leader.IsZero():
		return changed, rpc.Errorf(errdefs.ErrUnavailable, "its session is with another manager, and the swarm has no leader that knows which")
	}
	conn, err := s.cfg.Raft.Dial(ctx)
	if err != nil {
		return changed, err
	}
	_, err = dispatchv1.NewStreamsClient(conn).Dial(ctx, r)
	return changed, err
}

// Dial forwards the request of another manager to an agent. Only the leader can do this.
func (s *Server) Dial(ctx context.Context, r *dispatchv1.DialRequest) (*dispatchv1.DialResponse, error) {
	caller, ok := rpc.FromContext(ctx)
	if manager, err := id.FromBytes(r.GetManager()); !ok || err != nil || manager.IsZero() || manager != caller.Node {
		return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "request stream: the caller is not the manager that wants it")
	}
	if err := s.cfg.Sessions.ForwardDial(r); err != nil {
		return nil, err
	}
	return &dispatchv1.DialResponse{}, nil
}

// checkNode returns an error if the agent of n cannot answer.
func checkNode(n *modelv1.Node) error {
	switch {
	case n == nil:
		return rpc.Errorf(errdefs.ErrNotFound, "node not found")
	case n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING:
		return nodeError(n, "has not been accepted yet")
	case n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN:
		return nodeError(n, "is down: "+cmp.Or(n.GetStatus().GetMessage(), "no heartbeat"))
	}
	return nil
}

// unanswered returns the error for an agent that has not connected. last is the error of the last
// request, or nil.
func (s *Server) unanswered(n *modelv1.Node, after time.Duration, last error) error {
	if now := s.cfg.Node(idOf(n)); now != nil {
		if err := checkNode(now); err != nil { // it went down in the meantime
			return err
		}
		n = now
	}
	text := fmt.Sprintf("has not answered for %v", after.Round(100*time.Millisecond))
	switch {
	case n.GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY && n.GetStatus().GetMessage() != "":
		text += ": " + n.GetStatus().GetMessage()
	case last != nil:
		text += ": " + last.Error()
	}
	return nodeError(n, text)
}

func nodeError(n *modelv1.Node, text string) error {
	return rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s %s", name(n), text)
}

// name returns the name of a node for messages.
func name(n *modelv1.Node) string {
	return cmp.Or(n.GetSpec().GetName(), n.GetDescription().GetHostname(), idOf(n).Short())
}
