package streams

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	agent "github.com/skep-project/skep/agent/streams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// echo answers the request and then every message.
func echo(_ context.Context, request []byte, s *agent.Stream) error {
	if err := s.Send(wrapperspb.Bytes(request)); err != nil {
		return err
	}
	for {
		m := &wrapperspb.StringValue{}
		if err := s.Recv(m); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if m.GetValue() == "end" {
			return nil
		}
		if err := s.Send(m); err != nil {
			return err
		}
	}
}

func TestAnyManagerReachesANode(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.handle(echo)
		for from := range f.managers {
			for session := range f.managers {
				f.set(func() { f.session = session })
				if err := f.managers[from].Call(f.ctx, node, kind, wrapperspb.String(""), &wrapperspb.BytesValue{}); err != nil {
					t.Errorf("manager %s calls a node with a session at %s: %v", from, session, err)
				}
			}
		}
		f.set(func() { f.leader, f.session = id.ID{}, num(3) })
		if err := f.managers[num(3)].Call(f.ctx, node, kind, wrapperspb.String(""), &wrapperspb.BytesValue{}); err != nil {
			t.Errorf("call through the manager's own session without a leader: %v", err)
		}
		err := f.managers[num(2)].Call(f.ctx, node, kind, wrapperspb.String(""), &wrapperspb.BytesValue{})
		if err == nil || !strings.Contains(err.Error(), "node dev04 has not answered for 5s: its session is with another manager, and the swarm has no leader") {
			t.Errorf("call through another manager's session without a leader: %v", err)
		}
		f.set(func() { f.isolated = true })
		began := time.Now()
		if _, err := f.managers[num(3)].Open(f.ctx, node, kind, wrapperspb.String("")); !errdefs.IsUnavailable(err) || time.Since(began) != 0 {
			t.Errorf("open a stream without contact to the quorum: %v after %v, want Unavailable at once", err, time.Since(began))
		}
	})
}

func TestAStreamCarriesMessagesInBothDirections(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.handle(echo)
		s := f.open(f.ctx, num(1))
		defer s.Close()
		if err := s.Recv(&wrapperspb.BytesValue{}); err != nil {
			t.Fatal(err)
		}
		got := &wrapperspb.StringValue{}
		for _, text := range []string{"a", "", "b"} {
			if err := errors.Join(s.Send(wrapperspb.String(text)), s.Recv(got)); err != nil || got.GetValue() != text {
				t.Errorf("sent %q, got %q, %v", text, got.GetValue(), err)
			}
		}
		if err := errors.Join(s.Send(wrapperspb.String("end")), s.Recv(got)); !errors.Is(err, io.EOF) {
			t.Errorf("after the end of the handler: %v, want EOF", err)
		}
	})
}

func TestTheHandlersErrorReachesTheCaller(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.handle(func(context.Context, []byte, *agent.Stream) error {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "no such task"), "look elsewhere")
		})
		err := f.managers[num(1)].Call(f.ctx, node, kind, wrapperspb.String(""), &wrapperspb.StringValue{})
		if !errdefs.IsNotFound(err) || err.Error() != "no such task" || rpc.HintOf(err) != "look elsewhere" {
			t.Errorf("error of the handler: %v (hint %q)", err, rpc.HintOf(err))
		}
		delete(f.handlers, kind)
		if err := f.managers[num(1)].Call(f.ctx, node, kind, wrapperspb.String(""), &wrapperspb.StringValue{}); !errdefs.IsNotImplemented(err) {
			t.Errorf("kind without a handler: %v, want NotImplemented", err)
		}
	})
}

// TestACompromisedNodeCannotControlTerminalsOrClients has an agent that sends control characters, and a
// detail that makes clients ask another manager.
func TestACompromisedNodeCannotControlTerminalsOrClients(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.handle(func(context.Context, []byte, *agent.Stream) error {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "no\x1b[2J task"), "look\nelse\awhere", &rpcv1.NotManager{})
		})
		err := f.managers[num(1)].Call(f.ctx, node, kind, wrapperspb.String(""), &wrapperspb.StringValue{})
		if !errdefs.IsNotFound(err) || err.Error() != "no?[2J task" || rpc.HintOf(err) != "look else?where" {
			t.Errorf("error of the handler: %q (hint %q); want printable text", err, rpc.HintOf(err))
		}
		if rpc.RefusalOf(err).GetNotManager() != nil {
			t.Error("the error sends the client to another manager")
		}
	})
}

func TestAHandlerWaitsWhileTheCallerDoesNotRead(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var sent atomic.Int64
		f.handle(func(_ context.Context, _ []byte, s *agent.Stream) error {
			for s.Send(wrapperspb.Bytes(make([]byte, 16<<10))) == nil {
				sent.Add(1)
			}
			return nil
		})
		str := f.open(f.ctx, num(1))
		defer str.Close()
		synctest.Wait()
		before := sent.Load()
		if before > 100 {
			t.Errorf("%d messages of 16 KiB were sent and not read", before)
		}
		for range 2 * before {
			if err := str.Recv(&wrapperspb.BytesValue{}); err != nil {
				t.Fatal(err)
			}
		}
		if sent.Load() <= before {
			t.Error("the handler does not continue when the caller reads")
		}
	})
}

func TestTheHandlerEndsWhenTheCallerIsGone(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var running atomic.Int64
		f.handle(func(ctx context.Context, _ []byte, _ *agent.Stream) error {
			running.Add(1)
			defer running.Add(-1)
			<-ctx.Done()
			return ctx.Err()
		})
		for _, unread := range []int{0, 5} { // messages that the handler does not read
			ctx, leave := context.WithCancel(f.ctx)
			s := f.open(ctx, num(1))
			for range unread {
				if err := s.Send(wrapperspb.String("input")); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Wait()
			if running.Load() != 1 {
				t.Fatalf("%d handlers run, want 1", running.Load())
			}
			leave()
			time.Sleep(2 * time.Second)
			synctest.Wait()
			if running.Load() != 0 {
				t.Errorf("the handler runs on after its caller left, with %d unread messages", unread)
			}
			if err := s.Recv(&wrapperspb.StringValue{}); !errors.Is(err, context.Canceled) {
				t.Errorf("read after the end: %v", err)
			}
		}
		if s := f.managers[num(1)]; len(s.streams)+len(s.open) != 0 {
			t.Errorf("the manager still has streams: %v", s.streams)
		}
	})
}

func TestStreamsEndWithTheirManagerButNotWithTheLeader(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.handle(echo)
		s := f.open(f.ctx, num(3))
		f.set(func() { f.leader = num(2) })
		if err := errors.Join(s.Recv(&wrapperspb.BytesValue{}), s.Send(wrapperspb.String("a")), s.Recv(&wrapperspb.StringValue{})); err != nil {
			t.Errorf("stream after a change of the leader: %v", err)
		}
		f.managers[num(3)].stop()
		if err := s.Recv(&wrapperspb.StringValue{}); err == nil || !strings.Contains(err.Error(), "this manager is stopping") || rpc.RefusalOf(err).GetUnknown() == nil {
			t.Errorf("stream of a manager that stops: %v; want that the result is unknown, so that no client repeats the request", err)
		}
		if _, err := f.managers[num(3)].Open(f.ctx, node, kind, wrapperspb.String("")); !errdefs.IsUnavailable(err) || rpc.RefusalOf(err).GetUnknown() != nil {
			t.Errorf("open a stream on a manager that stops: %v", err)
		}
	})
}

func TestARequestIsRepeatedUntilItArrives(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.handle(echo)
		f.set(func() { f.lost = 1 }) // with the session that ended
		began := time.Now()
		f.open(f.ctx, num(1)).Close()
		if took := time.Since(began); took != requestInterval {
			t.Errorf("a lost request was repeated after %v, want %v", took, requestInterval)
		}
		f.set(func() { f.leader = id.ID{} })
		began = time.Now()
		time.AfterFunc(requestInterval/2, func() { f.set(func() { f.leader = num(3) }) })
		f.open(f.ctx, num(1)).Close()
		if took := time.Since(began); took != requestInterval/2 {
			t.Errorf("the new leader was asked after %v, want at once", took)
		}
	})
}

func TestOnlyTheAskedNodeAnswersAndOnlyOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.handle(echo)
		f.set(func() { f.lost = 1 })
		opened := make(chan *Stream)
		go func() { s, _ := f.managers[num(1)].Open(f.ctx, node, kind, wrapperspb.String("")); opened <- s }()
		synctest.Wait()
		var stream []byte
		f.set(func() { stream = f.dials[0].GetStream() })
		answer := func(as id.ID) error {
			conn, err := f.managers[num(1)].dial(as)
			if err != nil {
				return err
			}
			defer conn.Close()
			c, err := dispatchv1.NewStreamsClient(conn).Connect(f.ctx)
			if err != nil {
				return err
			}
			if err := c.Send(&dispatchv1.ConnectRequest{Stream: stream}); err != nil {
				return err
			}
			_, err = c.Recv()
			return errgrpc.ToNative(err)
		}
		if err := answer(num(11)); !errdefs.IsPermissionDenied(err) {
			t.Errorf("another node answers: %v, want PermissionDenied", err)
		}
		str := <-opened // the repeated request has reached the node
		if str == nil {
			t.Fatal("the stream was not opened after another node had answered")
		}
		if err := answer(node); !errdefs.IsNotFound(err) {
			t.Errorf("the node answers again: %v, want NotFound", err)
		}
		str.Close()
		synctest.Wait()
		if err := answer(node); !errdefs.IsNotFound(err) {
			t.Errorf("the node answers after the end: %v, want NotFound", err)
		}
	})
}

func TestAManagerRequestsStreamsOnlyToItself(t *testing.T) {
	withFixture(t, func(f *fixture) {
		ctx := rpc.WithCaller(f.ctx, rpc.Caller{Kind: rpc.Node, Node: num(2)})
		if _, err := f.managers[num(1)].Server.Dial(ctx, &dispatchv1.DialRequest{Stream: num(50).Bytes(), Node: node.Bytes(), Manager: num(3).Bytes()}); !errdefs.IsPermissionDenied(err) {
			t.Errorf("manager 2 requests a stream to manager 3: %v, want PermissionDenied", err)
		}
	})
}

func TestANodeThatCannotAnswerIsNamedWithTheReason(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.set(func() { f.session = id.ID{} })
		tests := []struct {
			change func(*modelv1.Node)
			want   string
			after  time.Duration
		}{
			{func(n *modelv1.Node) {
				n.Status.State, n.Status.Message = modelv1.NodeState_NODE_STATE_DOWN, "host going down"
			}, "node dev04 is down: host going down", 0},
			{func(n *modelv1.Node) {
				n.Status.State, n.Status.Message = modelv1.NodeState_NODE_STATE_UNKNOWN, "session broken"
			}, "node dev04 has not answered for 5s: session broken", answerTimeout},
			{func(n *modelv1.Node) { n.Status.State, n.Status.Message = modelv1.NodeState_NODE_STATE_READY, "" }, "node dev04 has not answered for 5s: it has no session with a manager", answerTimeout},
		}
		for _, tt := range tests {
			f.set(func() { tt.change(f.record) })
			began := time.Now()
			_, err := f.managers[num(2)].Open(f.ctx, node, kind, wrapperspb.String(""))
			if took := time.Since(began); err == nil || err.Error() != tt.want || took != tt.after || errdefs.IsUnavailable(err) {
				t.Errorf("got %v after %v, want %q after %v", err, took, tt.want, tt.after)
			}
		}
		f.set(func() { f.record.Description.Version, f.session = "", num(2) })
		f.handle(echo)
		f.open(f.ctx, num(2)).Close() // a new node, which the managers have no description of
		if _, err := f.managers[num(2)].Open(f.ctx, num(99), kind, wrapperspb.String("")); !errdefs.IsNotFound(err) {
			t.Errorf("unknown node: %v", err)
		}
	})
}
