// Package logs reads the output of tasks for the web page, and searches it.
//
// It owns the form of a line and the position of a reader. It leaves HTML, and with it all escaping, to package view.
package logs

import (
	"context"
	"strconv"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/logline"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// A Line is a line that a container has written.
type Line struct {
	// At is the time by the clock of its node, in Unix nanoseconds.
	At int64
	// Service is the name of the service. Slot is the number of the slot, or the name of the node.
	Service, Slot string
	// Text is the result of [agentlogs.Readable].
	Text string

	written []byte // as the container wrote it
}

// A Reader reads the lines of some services. Each call continues after the lines of the last one, also at another
// manager. It is not safe for concurrent use.
type Reader struct {
	req       *controlv1.ReadServiceLogsRequest
	tasks     map[string]*controlv1.LogTask   // by id
	positions map[string]*localv1.LogPosition // by task id; the same as in req
}

// NewReader returns a reader for services, slots or tasks. It begins with the last tail lines of each task that q
// selects, but with none before since.
func NewReader(refs []string, q Query, since int64, tail int) *Reader {
	return &Reader{
		req:   &controlv1.ReadServiceLogsRequest{Refs: refs, Match: q.text, Since: since, Tail: new(uint64(tail))},
		tasks: map[string]*controlv1.LogTask{}, positions: map[string]*localv1.LogPosition{},
	}
}

// Read calls add with the lines that exist. It returns the reasons for which lines are missing.
func (r *Reader) Read(ctx context.Context, api controlv1.ControlClient, add func([]Line)) (warnings []string, err error) {
	r.req.Follow = false
	err = state.Receive(ctx, api.ReadServiceLogs, r.req, func(m *controlv1.ReadServiceLogsResponse) error {
		warnings = append(warnings, m.GetWarnings()...)
		add(r.lines(m))
		return nil
	})
	return warnings, err
}

// Follow calls add with new lines until ctx ends, the stream breaks or add fails.
func (r *Reader) Follow(ctx context.Context, api controlv1.ControlClient, add func([]Line) error) error {
	r.req.Follow = true
	return state.Receive(ctx, api.ReadServiceLogs, r.req, func(m *controlv1.ReadServiceLogsResponse) error { return add(r.lines(m)) })
}

// lines returns the lines of a message, and moves the positions behind them.
func (r *Reader) lines(m *controlv1.ReadServiceLogsResponse) (lines []Line) {
	for _, t := range m.GetTasks() {
		r.tasks[string(t.GetId())] = t
	}
	for _, l := range m.GetLines() {
		id := string(l.GetTask())
		if r.positions[id] == nil {
			r.positions[id] = &localv1.LogPosition{Task: l.GetTask()}
			r.req.Positions = append(r.req.Positions, r.positions[id])
		}
		r.positions[id].After = max(r.positions[id].GetAfter(), l.GetTime(), 1) // 1: the line has no time
		task := r.tasks[id]
		line := Line{At: l.GetTime(), Service: task.GetServiceName(), Slot: task.GetNodeName(), Text: logline.Readable(l.GetText()), written: l.GetText()}
		if task.GetSlot() != 0 {
			line.Slot = strconv.FormatUint(task.GetSlot(), 10)
		}
		lines = append(lines, line)
	}
	return lines
}
