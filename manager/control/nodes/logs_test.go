package nodes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// logNodes are the agents of a swarm, with the lines that they send.
type logNodes struct {
	*world
	mu       sync.Mutex // guards the fields below
	away     map[id.ID]bool
	lines    map[id.ID][]*localv1.LogLine
	requests []*localv1.ReadLogsRequest
	later    map[id.ID]chan []*localv1.LogLine // lines that are written after the request
}

// nodeWithLogs answers one request.
type nodeWithLogs struct {
	ctx   context.Context
	first []*localv1.LogLine
	sent  bool
	later chan []*localv1.LogLine
}

func (n *nodeWithLogs) Close() {}

func (n *nodeWithLogs) Recv(m any) error {
	resp := m.(*localv1.ReadLogsResponse)
	if !n.sent {
		n.sent = true
		resp.Lines, resp.Current = n.first, true
		return nil
	}
	if n.later == nil {
		return io.EOF
	}
	select {
	case lines, connected := <-n.later:
		if !connected {
			return rpc.Errorf(errdefs.ErrFailedPrecondition, "the connection is broken")
		}
		resp.Lines = lines
		return nil
	case <-n.ctx.Done():
		return n.ctx.Err()
	}
}

func (*nodeWithLogs) Send(any) error { return errors.New("a reader of logs sends nothing") }

func newLogNodes(t *testing.T) *logNodes {
	t.Helper()
	n := &logNodes{world: newWorld(t, 3), away: map[id.ID]bool{}, lines: map[id.ID][]*localv1.LogLine{}, later: map[id.ID]chan []*localv1.LogLine{}}
	n.cfg.OpenNode = func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req proto.Message) (Stream, error) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.requests = append(n.requests, req.(*localv1.ReadLogsRequest))
		if n.away[node] || kind != dispatchv1.StreamKind_STREAM_KIND_READ_LOGS {
			return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "node is down")
		}
		return &nodeWithLogs{ctx: ctx, first: slices.Clone(n.lines[node]), later: n.later[node]}, nil
	}
	return n
}

func logLine(task byte, at int64) *localv1.LogLine {
	return &localv1.LogLine{Task: num(task).Bytes(), Time: at, Text: fmt.Append(nil, at)}
}

// logCaller collects the response as text: "task@node" before the first line of a task, then
// the texts of its lines, and warnings.
type logCaller struct {
	grpc.ServerStream
	ctx context.Context
	mu  sync.Mutex // guards got
	got []string
}

func (c *logCaller) Context() context.Context { return c.ctx }

func (c *logCaller) Send(m *controlv1.ReadServiceLogsResponse) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range m.GetTasks() {
		c.got = append(c.got, fmt.Sprintf("%s.%d@%s", t.GetServiceName(), t.GetSlot(), t.GetNodeName()))
	}
	for _, l := range m.GetLines() {
		c.got = append(c.got, string(l.GetText()))
	}
	c.got = append(c.got, m.GetWarnings()...)
	return c.ctx.Err()
}

// take returns what came since the last call.
func (c *logCaller) take() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := strings.Join(c.got, " ")
	c.got = nil
	return out
}

func (n *logNodes) read(req *controlv1.ReadServiceLogsRequest) (string, error) {
	c := &logCaller{ctx: n.Ctx()}
	err := n.ReadServiceLogs(req, c)
	return c.take(), err
}

func TestLogsOfAllNodesAreMergedByTime(t *testing.T) {
	t.Parallel()
	n := newLogNodes(t)
	web, db := n.PutService(web()), n.PutService(serviceNamed("db"))
	n.Task(50, web, 1, 1, taskstate.Running)
	n.Task(51, web, 2, 2, taskstate.Complete)
	n.Task(52, db, 1, 2, taskstate.Running)
	n.Node(9, modelv1.Role_ROLE_WORKER)
	n.Task(53, web, 3, 9, taskstate.Orphaned)
	n.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: logv1.Kind_KIND_NODE, Key: num(9).Bytes()}}})
	n.away[num(9)] = true // the node was removed, so the output of its task is lost without a warning
	n.lines[num(1)] = []*localv1.LogLine{logLine(50, 10), logLine(50, 30)}
	n.lines[num(2)] = []*localv1.LogLine{logLine(50, 15), logLine(51, 20), logLine(52, 25), logLine(51, 40)}
	for _, tt := range []struct{ ref, want string }{
		{"web", "web.1@dev01 web.2@dev02 10 20 30 40"}, // the second node has no task 50
		{"web.2", "web.2@dev02 20 40"},
		{"web.2." + num(51).String() + "@dev02", "web.2@dev02 20 40"},
		{num(52).String(), "db.1@dev02 25"},
	} {
		if got, err := n.read(&controlv1.ReadServiceLogsRequest{Refs: []string{tt.ref}}); err != nil || got != tt.want {
			t.Errorf("logs of %s: %s, %v; want %s", tt.ref, got, err, tt.want)
		}
	}
	n.away[num(1)] = true
	got, err := n.read(&controlv1.ReadServiceLogsRequest{Refs: []string{"web"}})
	if want := "the output of tasks on node dev01 is missing: node is down web.2@dev02 20 40"; err != nil || got != want {
		t.Errorf("with a node away: %s, %v; want %s", got, err, want)
	}
}

func TestLogTasksHaveTheTagAndTheLabels(t *testing.T) {
	t.Parallel()
	n := newLogNodes(t)
	req := web()
	req.Template.Container.Labels = map[string]string{"tier": "front, main", "other": "x"}
	req.Template.LogDriver = &modelv1.LogDriver{Tag: "{{.Service.Name}}.{{.Task.Slot}}", Labels: []string{"tier", "none"}}
	n.Task(50, n.PutService(req), 1, 1, taskstate.Running)
	if got, want := logTask(n.snapshot(), num(50)).GetAttributes(), "tag=web.1,tier=front%2C+main"; got != want {
		t.Errorf("attributes %q, want %q", got, want)
	}
}

func serviceNamed(name string) *controlv1.CreateServiceRequest {
	req := web()
	req.Spec.Name = name
	return req
}

func TestLogsAreRefusedWithAReason(t *testing.T) {
	t.Parallel()
	n := newLogNodes(t)
	silent := web()
	silent.Template.LogDriver = &modelv1.LogDriver{Name: "none"}
	n.Task(50, n.PutService(silent), 1, 1, taskstate.Running)
	for ref, want := range map[string]string{"web": "log driver none", "nope": "no service or task nope found", "web.x": "no service or task", "": "must be named"} {
		if _, err := n.read(&controlv1.ReadServiceLogsRequest{Refs: []string{ref}}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("logs of %q: %v, want %q", ref, err, want)
		}
	}
	if _, err := n.read(&controlv1.ReadServiceLogsRequest{}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("logs of nothing: %v, want InvalidArgument", err)
	}
}

func TestFollowedLogsContinueWithNewTasksAndAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newLogNodes(t)
		web := n.PutService(web())
		n.Task(50, web, 1, 1, taskstate.Running)
		n.lines[num(1)] = []*localv1.LogLine{logLine(50, 10)}
		n.later[num(1)], n.later[num(2)] = make(chan []*localv1.LogLine), make(chan []*localv1.LogLine)
		ctx, leave := context.WithCancel(n.Ctx())
		c := &logCaller{ctx: ctx}
		ended := make(chan error, 1)
		tail := uint64(5)
		go func() {
			ended <- n.ReadServiceLogs(&controlv1.ReadServiceLogsRequest{Refs: []string{"web"}, Follow: true, Tail: &tail}, c)
		}()
		expect := func(want string) {
			t.Helper()
			synctest.Wait()
			if got := c.take(); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		expect("web.1@dev01 10")
		n.later[num(1)] <- []*localv1.LogLine{logLine(50, 20)}
		expect("20")

		n.Task(51, web, 2, 2, taskstate.Running)
		synctest.Wait()
		n.later[num(2)] <- []*localv1.LogLine{logLine(51, 30)}
		expect("web.2@dev02 30")

		n.mu.Lock()
		n.away[num(1)], n.lines[num(1)] = true, []*localv1.LogLine{logLine(50, 40)}
		broken := n.later[num(1)]
		n.later[num(1)] = make(chan []*localv1.LogLine)
		n.mu.Unlock()
		close(broken)
		time.Sleep(3 * logRetryInterval)
		expect("the output of tasks on node dev01 is missing: the connection is broken")
		n.mu.Lock()
		n.away[num(1)] = false
		n.mu.Unlock()
		time.Sleep(logRetryInterval)
		expect("node dev01 answers again 40")
		last := n.requests[len(n.requests)-1]
		if got := last.GetTasks()[0].GetAfter(); got != 20 || last.Tail != nil {
			t.Errorf("the node was asked for lines after %d with tail %v, want all after 20", got, last.Tail)
		}
		leave()
		if err := <-ended; err == nil {
			t.Error("no error after the caller left")
		}
	})
}

func TestFollowedLogsEndWithTheService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newLogNodes(t)
		x := n.PutService(web())
		ended := make(chan error, 1)
		go func() {
			ended <- n.ReadServiceLogs(&controlv1.ReadServiceLogsRequest{Refs: []string{"web"}, Follow: true}, &logCaller{ctx: n.Ctx()})
		}()
		synctest.Wait()
		n.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindService, Key: x.Bytes()}}})
		if err := <-ended; err != nil {
			t.Errorf("end of the stream: %v, want no error", err)
		}
	})
}

// TestLinesOfATaskThatThisManagerLearnsOfLateAreSent: the first lines of a new task can come before the
// task itself.
func TestLinesOfATaskThatThisManagerLearnsOfLateAreSent(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	service := w.PutService(web())
	tasks, err := selectTasks(w.snapshot(), []string{"web"})
	if err != nil {
		t.Fatal(err)
	}
	n := &nodeLogs{logStream: &logStream{Server: w.Server, tasks: tasks}, node: num(1), selected: map[id.ID]bool{}}
	ctx, stop := context.WithCancel(t.Context())
	stop() // it does not wait for the task
	if got := n.filter(ctx, []*localv1.LogLine{logLine(21, 1)}); len(got) != 0 {
		t.Errorf("lines of an unknown task were sent: %v", got)
	}
	w.Task(21, service, 1, 1, taskstate.Running)
	if got := n.filter(ctx, []*localv1.LogLine{logLine(21, 2)}); len(got) != 1 {
		t.Errorf("%d lines were sent after this manager learned of the task, want 1", len(got))
	}
}
