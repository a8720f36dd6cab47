package worker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An Action is what happened to a container.
type Action uint8

// The actions, in the order of a container's life. A container with a health check has started when it is healthy.
const (
	noAction Action = iota
	Started
	Withdrawn
	Returned
	Exited
	Removed
)

// An Event is a step in the life of a container.
type Event struct {
	Action    Action
	At        time.Time
	Container Container
}

// maxEvents limits the events that the worker keeps, in memory only. A new one replaces the oldest.
const maxEvents = 1024

// ErrEventsLost means that a reader of events was so slow that the worker does not have the next one any more.
var ErrEventsLost = errors.New("events were replaced before they were read")

// eventLog holds the newest events. Worker.mu guards it.
type eventLog struct {
	kept    []Event
	dropped int           // number of events before kept
	added   chan struct{} // closed and replaced with each event
	ended   chan struct{} // closed when Run returns
}

func newEventLog() eventLog {
	return eventLog{added: make(chan struct{}), ended: make(chan struct{})}
}

// actionOf returns the action that leads to a status.
func actionOf(status *modelv1.TaskStatus) Action {
	switch {
	case status.GetState() == taskstate.Running:
		return Started
	case status != nil && status.ExitCode != nil:
		return Exited
	}
	return noAction
}

// readinessAction returns the action for a change of the readiness.
func readinessAction(was, now *modelv1.TaskStatus) Action {
	switch {
	case taskstate.IsWithdrawn(now) && !taskstate.IsWithdrawn(was):
		return Withdrawn
	case taskstate.IsAvailable(now) && taskstate.IsWithdrawn(was):
		return Returned
	}
	return noAction
}

// addEvent records an action of a task's container. The caller holds w.mu.
func (w *Worker) addEvent(t id.ID, a *assigned, action Action) {
	if action == noAction || a.template == nil {
		return
	}
	log := &w.events
	if len(log.kept) == maxEvents {
		log.kept, log.dropped = log.kept[1:], log.dropped+1
	}
	log.kept = append(log.kept, Event{Action: action, At: time.Now(), Container: w.container(t, a)})
	close(log.added)
	log.added = make(chan struct{})
}

// WatchEvents calls send with the kept events, also if there are none, and then with each batch of new ones. It returns nil
// when ctx ends or Run returns, and otherwise the error of send or [ErrEventsLost].
func (w *Worker) WatchEvents(ctx context.Context, send func([]Event) error) error {
	for next, first := 0, true; ; first = false {
		w.mu.Lock()
		log := w.events
		w.mu.Unlock()
		if !first && next < log.dropped {
			return ErrEventsLost
		}
		if err := send(slices.Clone(log.kept[max(0, next-log.dropped):])); err != nil {
			return err
		}
		next = log.dropped + len(log.kept)
		select {
		case <-log.added:
		case <-log.ended:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}
