package clitest

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/access"
	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// output has the lines that the tasks have printed.
type output struct {
	outputMu sync.Mutex // guards lines
	lines    map[id.ID][]*localv1.LogLine
}

// Print adds lines to the log of a task. A line without a time gets the current one, or one just after the previous line.
func (o *output) Print(task id.ID, lines ...*localv1.LogLine) {
	o.outputMu.Lock()
	defer o.outputMu.Unlock()
	if o.lines == nil {
		o.lines = map[id.ID][]*localv1.LogLine{}
	}
	for _, l := range lines {
		l.Task, l.Time = task.Bytes(), cmp.Or(l.GetTime(), time.Now().UnixNano()+int64(len(o.lines[task])))
		o.lines[task] = append(o.lines[task], l)
	}
}

// readLogs sends the lines that exist at the time of the request. Of the limits, it knows only the positions and the tail.
func (o *output) readLogs(ctx context.Context, request []byte, stream access.Stream) error {
	req := &localv1.ReadLogsRequest{}
	if err := proto.Unmarshal(request, req); err != nil {
		return err
	}
	if err := stream.Send(&localv1.ReadLogsResponse{Lines: o.linesFor(req), Current: true}); err != nil {
		return err
	}
	if req.GetFollow() {
		<-ctx.Done()
	}
	return nil
}

func (o *output) linesFor(req *localv1.ReadLogsRequest) (all []*localv1.LogLine) {
	o.outputMu.Lock()
	defer o.outputMu.Unlock()
	for _, p := range req.GetTasks() {
		lines := slices.DeleteFunc(slices.Clone(o.lines[id.Of(p.GetTask())]), func(l *localv1.LogLine) bool { return l.GetTime() <= p.GetAfter() })
		if req.Tail != nil && p.GetAfter() == 0 {
			lines = lines[max(0, len(lines)-int(req.GetTail())):]
		}
		all = append(all, lines...)
	}
	slices.SortStableFunc(all, func(a, b *localv1.LogLine) int { return cmp.Compare(a.GetTime(), b.GetTime()) })
	return all
}
