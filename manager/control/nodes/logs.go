package nodes

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/logline"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

const (
	// logRetryInterval is the time between two attempts to reach a node whose logs are followed.
	logRetryInterval = 2 * time.Second
	// contactInterval is the interval at which followed logs check the contact with the quorum.
	contactInterval = time.Second
	// maxLogText is the size of the text after which a response is sent.
	maxLogText = 32 << 10
)

// ReadServiceLogs sends the output of tasks. It merges the lines that exist at the time of the
// request by their times. A node that does not answer causes a warning, and the others go on. With
// follow, it continues with new lines and new tasks until the caller disconnects, the services are
// removed, or this manager loses contact with the quorum.
func (s *Server) ReadServiceLogs(msg *controlv1.ReadServiceLogsRequest, stream grpc.ServerStreamingServer[controlv1.ReadServiceLogsResponse]) error {
	if s.cfg.OpenNode == nil {
		return rpc.Errorf(errdefs.ErrNotImplemented, "this manager cannot ask nodes")
	}
	if n := len(msg.GetMatch()); n > logline.MaxMatch {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "search the logs: the text has %d bytes, want at most %d", n, logline.MaxMatch)
	}
	snap := s.snapshot()
	tasks, err := selectTasks(snap, msg.GetRefs())
	if err != nil {
		return err
	}
	if err := tasks.checkDriver(snap); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(stream.Context())
	out := &logStream{
		Server: s, req: msg, tasks: tasks, send: stream.Send, fail: stop, began: snap.Now().UnixNano(),
		merged: make(chan struct{}), nodes: map[id.ID]*nodeLogs{}, sent: map[id.ID]bool{}, after: map[id.ID]int64{},
	}
	for _, p := range msg.GetPositions() {
		if t := snap.Task(id.Of(p.GetTask())); t != nil && tasks.has(t) { // others would only use memory while the caller follows
			out.after[t.ID] = p.GetAfter()
		}
	}
	msg.Positions = nil
	defer out.running.Wait()
	defer stop(nil)
	if err := out.run(ctx); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// A logStream is the answer to one request.
type logStream struct {
	*Server
	req     *controlv1.ReadServiceLogsRequest
	tasks   *taskSelection
	fail    context.CancelCauseFunc
	began   int64
	running sync.WaitGroup
	merged  chan struct{} // closed when all older lines have been sent
	nodes   map[id.ID]*nodeLogs

	mu    sync.Mutex // guards the fields below, and sending
	send  func(*controlv1.ReadServiceLogsResponse) error
	sent  map[id.ID]bool  // tasks that the caller knows
	after map[id.ID]int64 // time of the last line of each task
}

func (s *logStream) run(ctx context.Context) error {
	watch := s.cfg.DB.Watch(s.tasks.keys()...)
	defer watch.Close()
	// The first message shows the client that this manager answers, also if there are no lines yet.
	if err := s.send(&controlv1.ReadServiceLogsResponse{}); err != nil {
		return err
	}
	s.addNodes(ctx, false)
	if err := s.mergeOlder(ctx); err != nil {
		return err
	}
	close(s.merged)
	if !s.canGrow() {
		s.running.Wait()
		return nil
	}
	ticker := time.NewTicker(contactInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-ticker.C:
			if until := s.req.GetUntil(); until != 0 && time.Now().UnixNano() > until+int64(2*contactInterval) {
				return nil
			}
			if err := s.cfg.Contact(); err != nil {
				return err
			}
		case <-watch.C():
			watch.Take()
			if !s.tasks.exist(s.snapshot()) {
				return nil
			}
			s.addNodes(ctx, true)
		}
	}
}

// canGrow reports whether other tasks can be selected later.
func (s *logStream) canGrow() bool { return s.req.GetFollow() && len(s.tasks.services) > 0 }

// addNodes starts to read the logs of the nodes that have got their first selected task. later is
// true after the older lines were merged.
func (s *logStream) addNodes(ctx context.Context, later bool) {
	snap := s.snapshot()
	for t := range s.tasks.all(snap) {
		if t.Node.IsZero() || s.nodes[t.Node] != nil {
			continue
		}
		n := &nodeLogs{logStream: s, node: t.Node, older: make(chan []*localv1.LogLine), current: later, selected: map[id.ID]bool{}}
		s.nodes[t.Node] = n
		s.running.Go(func() { n.run(ctx) })
	}
}

// mergeOlder sends the lines that exist already.
func (s *logStream) mergeOlder(ctx context.Context) error {
	var sources []logline.Source
	for _, n := range s.nodes {
		sources = append(sources, &olderLines{ctx: ctx, node: n})
	}
	var lines []*localv1.LogLine
	size := 0
	flush := func() error {
		err := s.sendLines(lines)
		lines, size = nil, 0
		return err
	}
	err := logline.Merge(sources, func(l *localv1.LogLine) error {
		lines = append(lines, l)
		if size += len(l.GetText()); size < maxLogText && len(lines) < maxLogLines {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// maxLogLines is the number of lines after which a response is sent.
const maxLogLines = 1024

// sendLines sends lines, and before them the tasks that the caller does not know yet.
func (s *logStream) sendLines(lines []*localv1.LogLine) error {
	if len(lines) == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	resp := &controlv1.ReadServiceLogsResponse{Lines: lines}
	for _, l := range lines {
		task := id.Of(l.GetTask())
		s.after[task] = max(s.after[task], l.GetTime(), 1)
		if !s.sent[task] {
			s.sent[task] = true
			resp.Tasks = append(resp.Tasks, logTask(s.snapshot(), task))
		}
	}
	return s.send(resp)
}

// logTask describes a task for the caller.
func logTask(snap *store.Snapshot, task id.ID) *controlv1.LogTask {
	out := &controlv1.LogTask{Id: task.Bytes()}
	if t := snap.Task(task); t != nil {
		out.Service, out.Slot, out.Node = t.Service.Bytes(), t.Slot, t.Node.Bytes()
		out.ServiceName, out.NodeName = snap.Service(t.Service).GetSpec().GetName(), display.NodeName(snap.Node(t.Node))
		out.Attributes = placeholder.LogDetails(display.TaskPlaceholders(snap, t))
	}
	return out
}

func (s *logStream) warn(text string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.send(&controlv1.ReadServiceLogsResponse{Warnings: []string{text}})
}

// nodeLogs reads the logs of one node.
type nodeLogs struct {
	*logStream
	node id.ID
	// older passes the lines that exist already. It is closed after the last one.
	older     chan []*localv1.LogLine
	current   bool           // the node has sent them
	connected bool           // the node has answered a request
	away      bool           // the caller has a warning about the node
	selected  map[id.ID]bool // whether a task of the node was requested
}

// run reads the logs until the node has sent everything. With follow, it tries again until ctx
// ends.
func (n *nodeLogs) run(ctx context.Context) {
	defer n.endOlder()
	for {
		err := n.read(ctx)
		node := n.snapshot().Node(n.node)
		if ctx.Err() != nil || err == nil && !n.canGrow() || node == nil { // the output on a removed node is lost
			return
		}
		if err != nil && !n.away {
			n.away = true
			n.report("the output of tasks on node " + display.NodeName(node) + " is missing: " + err.Error())
		}
		n.endOlder()
		if !n.req.GetFollow() || !wait.Sleep(ctx, logRetryInterval) {
			return
		}
		select { // until then, n.after lacks the lines that wait in the merge
		case <-n.merged:
		case <-ctx.Done():
			return
		}
	}
}

// report sends a warning. It ends the stream if the caller is gone.
func (n *nodeLogs) report(text string) {
	if err := n.warn(text); err != nil {
		n.fail(err)
	}
}

func (n *nodeLogs) endOlder() {
	if !n.current {
		n.current = true
		close(n.older)
	}
}

// read reads the logs until the stream ends.
func (n *nodeLogs) read(ctx context.Context) error {
	req := n.request()
	stream, err := n.cfg.OpenNode(ctx, n.node, dispatchv1.StreamKind_STREAM_KIND_READ_LOGS, req)
	if err != nil {
		return err
	}
	defer stream.Close()
	for {
		resp := &localv1.ReadLogsResponse{}
		if err := stream.Recv(resp); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		n.connected = true
		if n.away {
			n.away = false
			n.report("node " + display.NodeName(n.snapshot().Node(n.node)) + " answers again")
		}
		if err := n.pass(ctx, n.filter(ctx, resp.GetLines())); err != nil {
			return err
		}
		if resp.GetCurrent() {
			n.endOlder()
		}
	}
}

// request returns the request for the lines that the caller does not have.
func (n *nodeLogs) request() *localv1.ReadLogsRequest {
	req := &localv1.ReadLogsRequest{Since: n.req.GetSince(), Until: n.req.GetUntil(), Tail: n.req.Tail, Follow: n.req.GetFollow(), Match: n.req.GetMatch()}
	if n.connected && req.Tail != nil {
		// A task without lines had none at the first request, or its lines were not wanted.
		if req.GetTail() == 0 {
			req.Since = max(req.GetSince(), n.began)
		}
		req.Tail = nil
	}
	snap := n.snapshot()
	n.mu.Lock()
	defer n.mu.Unlock()
	for t := range n.tasks.all(snap) {
		if t.Node == n.node {
			req.Tasks = append(req.Tasks, &localv1.LogPosition{Task: t.ID.Bytes(), After: n.after[t.ID]})
		}
	}
	if n.req.GetFollow() {
		req.Services = n.tasks.serviceNames(snap)
	}
	return req
}

// filter removes the lines of tasks that were not requested, because a compromised node could send
// lines in the name of any task.
func (n *nodeLogs) filter(ctx context.Context, lines []*localv1.LogLine) []*localv1.LogLine {
	return slices.DeleteFunc(lines, func(l *localv1.LogLine) bool {
		task := id.Of(l.GetTask())
		if selected, checked := n.selected[task]; !checked {
			n.selected[task] = n.awaitSelected(ctx, task)
		} else if !selected { // this manager may know the task by now
			n.selected[task] = n.isSelected(n.snapshot().Task(task))
		}
		return !n.selected[task]
	})
}

// taskDelay is how long a new task can be unknown to this manager after its node has started it.
const taskDelay = time.Second

// awaitSelected reports whether a task of the node was requested. It waits for a new task.
func (n *nodeLogs) awaitSelected(ctx context.Context, task id.ID) bool {
	t := n.snapshot().Task(task)
	for began := time.Now(); t == nil && time.Since(began) < taskDelay && wait.Sleep(ctx, taskDelay/20); {
		t = n.snapshot().Task(task)
	}
	return n.isSelected(t)
}

// isSelected reports whether t, which can be nil, is a task of the node and was requested.
func (n *nodeLogs) isSelected(t *store.Task) bool {
	return t != nil && t.Node == n.node && n.tasks.has(t)
}

// pass passes lines to the caller: through the merge until the node is current, and then as they
// come.
func (n *nodeLogs) pass(ctx context.Context, lines []*localv1.LogLine) error {
	if len(lines) == 0 {
		return nil
	}
	if !n.current {
		select {
		case n.older <- lines:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	select {
	case <-n.merged:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := n.sendLines(lines); err != nil {
		n.fail(err)
		return err
	}
	return nil
}

// olderLines are the lines of a node that exist already, as a source for the merge.
type olderLines struct {
	ctx   context.Context //nolint:containedctx // that of the call
	node  *nodeLogs
	lines []*localv1.LogLine
}

// Next implements [logline.Source]. It waits for the node.
func (o *olderLines) Next() (*localv1.LogLine, error) {
	for len(o.lines) == 0 {
		select {
		case lines, more := <-o.node.older:
			if !more {
				return nil, nil
			}
			o.lines = lines
		case <-o.ctx.Done():
			return nil, context.Cause(o.ctx)
		}
	}
	next := o.lines[0]
	o.lines = o.lines[1:]
	return next, nil
}
