package progress

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/convergence"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// deadlineMargin is how much earlier than the client a daemon with the same deadline may end a
// watch. Such an end counts as the timeout, not as a broken watch.
const deadlineMargin = 100 * time.Millisecond

// A Source returns the messages of one watch.
type Source interface {
	Recv() (*controlv1.WatchServiceStatusResponse, error)
}

// A Waiter waits until services have converged, and their tasks have stayed up for the monitoring time.
type Waiter struct {
	// Screen shows the progress. Nil shows nothing.
	Screen *Screen
	// BySlot shows a line for each slot of the only service. Otherwise each service has one line.
	BySlot bool
	// Open starts a watch of the services with the ids. The waiter calls it again with the error when a watch fails or
	// cannot be opened. Open returns the same error to give up.
	Open func(ctx context.Context, services [][]byte, broke error) (Source, error)
	// OnProgress is called with what each unfinished service waits for, for the error of a timeout. It may be nil.
	OnProgress func(string)

	members []*member
}

// Add adds services.
func (w *Waiter) Add(members ...Member) {
	for _, m := range members {
		w.members = append(w.members, &member{id: m.ID, Tracker: convergence.Tracker{Name: m.Name, Goal: m.Goal, Unchanged: m.Unchanged}})
	}
}

// An Outcome is the end of the wait for one service.
type Outcome struct {
	Name string
	convergence.Outcome
}

// Wait returns after each service has converged, or will not without a change.
func (w *Waiter) Wait(ctx context.Context) (outcomes []Outcome, err error) {
	if err := w.watch(ctx); err != nil {
		return nil, err
	}
	for _, m := range w.members {
		outcomes = append(outcomes, Outcome{Name: m.Name, Outcome: m.Outcome()})
	}
	return outcomes, nil
}

// A watchResult is a message of the watch, or the error that ended it.
type watchResult struct {
	message *controlv1.WatchServiceStatusResponse
	err     error
}

// watch shows the progress until no service is open.
func (w *Waiter) watch(ctx context.Context) error {
	var services [][]byte
	for _, m := range w.members {
		services = append(services, []byte(m.id))
	}
	inner, stop := context.WithCancel(ctx)
	results, ended := make(chan watchResult), make(chan error, 1)
	var wg sync.WaitGroup
	if len(services) > 0 {
		wg.Go(func() { ended <- w.receive(inner, services, results) })
	}
	err := w.follow(ctx, results, ended)
	stop()
	wg.Wait()
	return err
}

// receive forwards messages and errors of the watches, until ctx ends or Open gives up.
func (w *Waiter) receive(ctx context.Context, services [][]byte, to chan<- watchResult) error {
	var broke error
	for {
		src, err := w.Open(ctx, services, broke)
		for err == nil {
			var m *controlv1.WatchServiceStatusResponse
			if m, err = src.Recv(); err != nil {
				break
			}
			if !send(ctx, to, watchResult{message: m}) {
				return context.Cause(ctx)
			}
		}
		if src == nil && broke != nil && errors.Is(err, broke) {
			return err // Open gave up
		}
		broke = err
		if end, limited := ctx.Deadline(); limited && time.Until(end) <= deadlineMargin {
			<-ctx.Done()
			return context.Cause(ctx)
		}
		if !send(ctx, to, watchResult{err: broke}) {
			return context.Cause(ctx)
		}
	}
}

func send(ctx context.Context, to chan<- watchResult, r watchResult) bool {
	select {
	case to <- r:
		return true
	case <-ctx.Done():
		return false
	}
}

// follow updates the progress after each message, and each second while it monitors a service.
func (w *Waiter) follow(ctx context.Context, results <-chan watchResult, ended <-chan error) error {
	var frame []Line
	defer func() {
		if w.Screen != nil {
			w.Screen.Finish(frame)
		}
	}()
	for broke := error(nil); ; {
		now := time.Now()
		isComplete := !slices.ContainsFunc(w.members, func(m *member) bool { return !m.IsCurrent() })
		if isComplete || broke != nil { // otherwise the first messages of a watch are still arriving
			for _, m := range w.members {
				m.Settle(now)
			}
			frame = w.frame(now, broke)
		}
		if w.reportProgress(broke); isComplete && !slices.ContainsFunc(w.members, (*member).IsOpen) {
			return nil
		}
		if w.Screen != nil && len(frame) > 0 {
			w.Screen.Draw(frame)
		}
		select {
		case r := <-results:
			broke = r.err
			for _, m := range w.members {
				if broke != nil {
					m.Interrupt()
				} else if m.id == string(r.message.GetId()) {
					m.Observe(r.message, time.Now())
				}
			}
		case <-w.nextUpdate(now, isComplete):
		case err := <-ended:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// nextUpdate returns a channel that fires when a line changes or the monitoring of a service is over. It can be nil.
func (w *Waiter) nextUpdate(now time.Time, isComplete bool) <-chan time.Time {
	var next time.Duration
	for _, m := range w.members {
		if left := m.StableAt().Sub(now); isComplete && m.IsOpen() && !m.StableAt().IsZero() {
			if pause := min(left, left%time.Second+time.Millisecond); next == 0 || pause < next {
				next = pause
			}
		}
	}
	if next == 0 {
		return nil
	}
	return time.After(next)
}

func (w *Waiter) reportProgress(broke error) {
	if w.OnProgress == nil {
		return
	}
	var waiting []string
	for _, m := range w.members {
		if w.BySlot {
			waiting = append(waiting, withLastFailure(&m.Tracker, report{m.Report()}.Missing()))
		} else if !m.IsStable() && len(waiting) < maxSlotLines {
			waiting = append(waiting, m.Name+": "+Missing(&m.Tracker))
		}
	}
	text := strings.Join(waiting, ", ")
	if broke != nil {
		text += "; no manager has responded since: " + broke.Error()
	}
	w.OnProgress(text)
}

// frame returns the lines of the progress.
func (w *Waiter) frame(now time.Time, broke error) []Line {
	if w.BySlot {
		return w.members[0].frame(now, broke != nil)
	}
	var lines []ServiceLine
	for _, m := range w.members {
		t := &m.Tracker
		lines = append(lines, ServiceLine{Name: t.Name, Text: Summary(t, true), Plain: Summary(t, false), IsDone: t.IsStable(), IsFailing: t.Report().Failure() != ""})
	}
	return ServicesFrame(lines)
}
