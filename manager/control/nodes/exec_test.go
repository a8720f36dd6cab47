package nodes

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// execClient is the server's end of a client's stream.
type execClient struct {
	grpc.ServerStream
	ctx      context.Context
	requests chan *controlv1.ExecRequest
	answers  []*controlv1.ExecResponse
}

func (c *execClient) Context() context.Context { return c.ctx }

func (c *execClient) Recv() (*controlv1.ExecRequest, error) {
	select {
	case m, ok := <-c.requests:
		if !ok {
			return nil, io.EOF
		}
		return m, nil
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	}
}

func (c *execClient) RecvMsg(to any) error {
	m, err := c.Recv()
	if err != nil {
		return err
	}
	return transmit(m, to)
}

func (c *execClient) Send(m *controlv1.ExecResponse) error { return c.SendMsg(m) }

func (c *execClient) SendMsg(m any) error {
	answer := &controlv1.ExecResponse{}
	c.answers = append(c.answers, answer)
	return transmit(m, answer)
}

// transmit passes a message as gRPC does.
func transmit(from, to any) error {
	encoded, err := rpc.Encode(from)
	if err != nil {
		return err
	}
	return encoded.Decode(to)
}

// catNode is an agent whose program returns its input and ends with it.
type catNode struct {
	received chan *controlv1.ExecRequest
	ended    bool
	closed   bool
}

func (n *catNode) Send(m any) error {
	request := &controlv1.ExecRequest{}
	err := transmit(m, request)
	n.received <- request
	return err
}

func (n *catNode) Recv(m any) error {
	if n.ended {
		return io.EOF
	}
	got := <-n.received
	answer := &controlv1.ExecResponse{Stdout: got.GetStdin()}
	if got.GetStdinClosed() {
		answer, n.ended = &controlv1.ExecResponse{Exit: &controlv1.ExecExit{Code: 3}}, true
	}
	return transmit(answer, m)
}

func (n *catNode) Close() { n.closed = true }

// exec runs a program with the requests after the first one.
func (w *world) exec(start *controlv1.ExecStart, more ...*controlv1.ExecRequest) ([]*controlv1.ExecResponse, error) {
	c := &execClient{ctx: w.Ctx(), requests: make(chan *controlv1.ExecRequest, 10)}
	for _, m := range append([]*controlv1.ExecRequest{{Start: start}}, more...) {
		c.requests <- m
	}
	close(c.requests)
	err := w.Exec(c)
	return c.answers, err
}

func TestExecConnectsTheClientWithTheNodeOfTheTask(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	service := w.PutService(web())
	w.Task(21, service, 1, 2, taskstate.Running)
	node := &catNode{received: make(chan *controlv1.ExecRequest, 10)}
	var start *controlv1.ExecStart
	w.cfg.OpenNode = func(_ context.Context, x id.ID, kind dispatchv1.StreamKind, request proto.Message) (Stream, error) {
		if start = request.(*controlv1.ExecStart); x != num(2) || kind != dispatchv1.StreamKind_STREAM_KIND_EXEC {
			t.Errorf("opened a stream of kind %v to node %s, want the node of the task", kind, x)
		}
		return node, nil
	}
	var used []*logv1.AuditObject
	w.cfg.RecordUse = func(_ context.Context, caller rpc.Caller, use *logv1.AuditEvent) error {
		if used = use.GetObjects(); caller.User != "uid:0" {
			t.Errorf("the record has the caller %v", caller)
		}
		return nil
	}
	got, err := w.exec(&controlv1.ExecStart{Ref: "web.1", Command: []string{"mysql\x1b[2J", "--password=hunter2"}, Env: []string{"TOKEN=hunter2"}, Stdin: true},
		&controlv1.ExecRequest{Stdin: []byte("a\x00\xff")}, &controlv1.ExecRequest{StdinClosed: true})
	if err != nil || len(got) != 2 || string(got[0].GetStdout()) != "a\x00\xff" || got[1].GetExit().GetCode() != 3 || !node.closed {
		t.Errorf("exec: %v, %v; want the output, the exit status 3 and a closed stream", got, err)
	}
	if start.GetRef() != num(21).String() || len(start.GetCommand()) != 2 {
		t.Errorf("the node got %v, want the command and the id of the task", start)
	}
	if len(used) != 2 || used[0].GetName() != "web.1" || used[0].GetBecame() != "asked to run mysql?[2J" || used[1].GetName() != "dev02" {
		t.Errorf("the audit trail has %v, want task, printable program and node", used)
	}
	for _, o := range used {
		if strings.Contains(o.String(), "hunter2") {
			t.Errorf("the audit trail has an argument or a variable: %v", o)
		}
	}
}

func TestExecRefusesInvalidRequests(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Task(21, w.PutService(web()), 1, 1, taskstate.Running)
	w.cfg.OpenNode = func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message) (Stream, error) {
		return nil, errors.New("must not be called")
	}
	ls := &controlv1.ExecStart{Ref: "web.1", Command: []string{"ls"}}
	for _, change := range []func(*controlv1.ExecStart){
		func(s *controlv1.ExecStart) { s.Ref = "" },
		func(s *controlv1.ExecStart) { s.Command = nil },
		func(s *controlv1.ExecStart) { s.Command = []string{""} },
		func(s *controlv1.ExecStart) { s.Dir = "tmp" },
		func(s *controlv1.ExecStart) { s.Detach, s.Stdin = true, true },
		func(s *controlv1.ExecStart) { s.Env = []string{"A=" + strings.Repeat("x", maxExecBytes)} },
	} {
		wrong := proto.CloneOf(ls)
		change(wrong)
		if _, err := w.exec(wrong); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%.100s: %v, want InvalidArgument", wrong, err)
		}
	}
}
