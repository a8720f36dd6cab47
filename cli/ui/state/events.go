package state

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// EventAge is the age of the oldest event in a Swarm.
const EventAge = 24 * time.Hour

// maxEvents limits the events of tasks, and those of all other objects. Beyond it, the oldest of the kind are dropped.
const maxEvents = 2000

// An Event is a change in the swarm.
type Event struct {
	*controlv1.Event
	// Index and At are the index and the time of the log entry.
	Index uint64
	At    int64
}

// User returns the name of the user who asked for the change, or "". Only admins get it.
func (e Event) User() string {
	return strings.Replace(strings.TrimPrefix(e.GetBy(), "user:"), "uid:0", "root", 1)
}

// Is reports whether the event has the type and one of the actions.
func (e Event) Is(kind string, actions ...string) bool {
	return e.GetType() == kind && slices.Contains(actions, e.GetAction())
}

// Attribute returns a detail of the event, or "".
func (e Event) Attribute(name string) string { return e.GetAttributes()[name] }

// passing reports whether an event only shows that a task is on its way, or that it has ended as planned.
func (e Event) passing() bool {
	return e.GetType() == "task" && !e.Is("task", "running", "failed", "rejected", "pending", "withdrawn", "returned")
}

// hasEventsUpTo reports whether the log entry of e was read before. A manager that starts sends its events again, while it
// replays its log. After a restore, indexes repeat too, but with later times.
func (f *facts) hasEventsUpTo(e Event) bool {
	last := len(f.events) - 1
	return last >= 0 && e.Index <= f.events[last].Index && e.At <= f.events[last].At
}

// addEvents records the events of one log entry.
func (f *facts) addEvents(events []Event) {
	all := append(f.events, Where(events, func(e Event) bool { return !e.passing() })...) // beyond the end of each snapshot
	oldest := f.now() - int64(EventAge)
	if len(all) <= 3*maxEvents && (len(all) == 0 || all[0].At >= oldest) {
		f.events = all
		return
	}
	f.events = nil
	kept := map[bool]int{}
	for _, e := range slices.Backward(all) {
		ofTask := e.GetType() == "task"
		if kept[ofTask]++; kept[ofTask] <= maxEvents && e.At >= oldest {
			f.events = append(f.events, e)
		} else if !ofTask {
			f.eventsSince = max(f.eventsSince, e.At)
		}
	}
	slices.Reverse(f.events)
}

// readEvents calls add with the events of each log entry until the stream ends. gap is true if events before them are
// missing. It updates req, so that another manager can continue.
func readEvents(ctx context.Context, api controlv1.ControlClient, req *controlv1.WatchEventsRequest, add func(events []Event, gap bool)) error {
	var entry []Event
	return Receive(ctx, api.WatchEvents, req, func(m *controlv1.WatchEventsResponse) error {
		for _, e := range m.GetEvents() {
			entry = append(entry, Event{Event: e, Index: m.GetIndex(), At: m.GetAt()})
		}
		if m.GetLast() {
			add(entry, m.GetReset_())
			entry, req.Since, req.After = nil, 0, new(m.GetIndex())
		}
		return nil
	})
}

// Receive opens a stream and calls handle for each message. It returns nil if the manager ends the stream.
func Receive[Q, M any](ctx context.Context, open func(context.Context, Q, ...grpc.CallOption) (grpc.ServerStreamingClient[M], error), req Q, handle func(*M) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	stream, err := open(ctx, req)
	for err == nil {
		var m *M
		if m, err = stream.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err == nil {
			err = handle(m)
		}
	}
	return err
}
