package progress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// defaultMonitor is how long new tasks are monitored if the service does not set it.
const defaultMonitor = 5 * time.Second

// deadlineMargin is how much earlier than the client a daemon with the same deadline may end a
// watch. Such an end counts as the timeout, not as a broken watch.
const deadlineMargin = 100 * time.Millisecond

// ErrRemoved reports that the service was removed during the wait.
var ErrRemoved = errors.New("the service was removed during the wait")

// A Source returns the messages of one watch.
type Source interface {
	Recv() (*controlv1.WatchServiceResponse, error)
}

// A Waiter waits until a service converges.
type Waiter struct {
	// Screen shows the progress. Nil shows nothing.
	Screen *Screen
	// Open starts a watch. Wait calls it again with the error when a watch fails or
	// cannot be opened. Open returns the same error to give up.
	Open func(ctx context.Context, broke error) (Source, error)
	// Goal is the state to wait for.
	Goal Goal
	// OnProgress is called with a description of the progress, for the error of a timeout.
	OnProgress func(string)
	// Warn receives what is wrong with a service although it has converged. It may be nil.
	Warn func([]string)
}

// A watchResult is a message of the watch, or the error that ended it.
type watchResult struct {
	message *controlv1.WatchServiceResponse
	err     error
}

// Wait returns nil after the service has converged and its tasks have stayed up for the
// monitoring time.
func (w *Waiter) Wait(ctx context.Context) error {
	inner, stop := context.WithCancel(ctx)
	words, ended := make(chan watchResult), make(chan error, 1)
	var wg sync.WaitGroup
	wg.Go(func() { ended <- w.receive(inner, words) })
	err := w.follow(ctx, words, ended)
	stop()
	wg.Wait()
	return err
}

// receive forwards messages and errors of the watches, until ctx ends or Open gives up.
func (w *Waiter) receive(ctx context.Context, to chan<- watchResult) error {
	var broke error
	for {
		src, err := w.Open(ctx, broke)
		for err == nil {
			var m *controlv1.WatchServiceResponse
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

func send(ctx context.Context, to chan<- watchResult, w watchResult) bool {
	select {
	case to <- w:
		return true
	case <-ctx.Done():
		return false
	}
}

// follow updates the progress after each message and each second. While no watch is open,
// it does not report success, because its state is old. The next watch must first show
// the same tasks.
func (w *Waiter) follow(ctx context.Context, words <-chan watchResult, ended <-chan error) error {
	v := NewView(w.Goal)
	s := stability{}
	var broke error
	for {
		r := v.Report()
		w.reportProgress(r.Missing()+s.lastFailure(r), broke)
		if r.Fault != nil {
			w.finish(r.frame(v))
			return r.Fault
		}
		left, stable := s.update(r, v.monitor(), time.Now())
		if stable && broke == nil {
			w.finish(append(r.frame(v), r.successLine()...))
			if w.Warn != nil {
				w.Warn(v.warnings())
			}
			return nil
		}
		w.draw(append(r.frame(v), s.line(left, v.monitor(), broke)...))
		select {
		case word := <-words:
			broke = word.err
			if word.message.GetRemoved() {
				w.finish(r.frame(v))
				return ErrRemoved
			}
			v.Apply(word.message)
		case <-s.nextUpdate(left, broke):
		case err := <-ended:
			w.finish(r.frame(v))
			if v.service != nil && errdefs.IsNotFound(err) {
				return ErrRemoved // removed while no watch was open
			}
			return err
		case <-ctx.Done():
			w.finish(r.frame(v))
			return context.Cause(ctx)
		}
	}
}

func (r Report) frame(v *View) []Line {
	if v.service == nil {
		return nil
	}
	return r.Frame()
}

func (w *Waiter) reportProgress(text string, broke error) {
	if w.OnProgress == nil {
		return
	}
	if broke != nil {
		text += "; no manager has responded since: " + broke.Error()
	}
	w.OnProgress(text)
}

func (w *Waiter) draw(frame []Line) {
	if w.Screen != nil && len(frame) > 0 {
		w.Screen.Draw(frame)
	}
}

// finish draws the last frame and keeps it on the terminal.
func (w *Waiter) finish(frame []Line) {
	if w.Screen != nil {
		w.Screen.Finish(frame)
	}
}

// monitor returns how long the service monitors a new task.
func (v *View) monitor() time.Duration {
	spec := v.service.GetService().GetSpec()
	c := spec.GetUpdate()
	if v.goal.Rollback {
		c = spec.GetRollback()
	}
	if c == nil {
		return defaultMonitor
	}
	return time.Duration(c.GetMonitor())
}

// stability checks that a service stays converged for the monitoring time.
type stability struct {
	since  time.Time // zero while not converged
	tasks  string    // tasks monitored since then
	failed bool      // tasks were up and then failed
	reason string    // error of the last task that failed
}

// lastFailure returns the end of a description of r: the reason for which tasks fail, if all of them run at the moment.
func (s *stability) lastFailure(r Report) string {
	if !r.Converged || s.reason == "" {
		return ""
	}
	return "; last failure: " + s.reason
}

// update returns the remaining time and whether the service is stable.
func (s *stability) update(r Report, monitor time.Duration, now time.Time) (left time.Duration, stable bool) {
	s.reason = cmp.Or(r.failure, s.reason)
	if !r.Converged || s.tasks != r.tasks { // other tasks can have replaced some that failed between two messages
		// A new global service has no task until the leader has counted its nodes.
		s.failed = s.failed || !s.since.IsZero() && s.tasks != ""
		s.since = time.Time{}
	}
	if !r.Converged {
		return 0, false
	}
	if s.since.IsZero() {
		s.since, s.tasks = now, r.tasks
	}
	left = monitor - now.Sub(s.since)
	return left, left <= 0 || r.Monitored
}

// line returns the line about the check for stability.
func (s *stability) line(left, monitor time.Duration, broke error) []Line {
	waiting := func(d time.Duration) string {
		seconds := int((d + time.Second - 1) / time.Second)
		return fmt.Sprintf("verify: Waiting %d seconds to verify that tasks are stable...", seconds)
	}
	switch {
	case broke != nil:
		return []Line{{Text: "verify: Waiting for a manager to answer..."}}
	case !s.since.IsZero():
		return []Line{{Text: waiting(left), Plain: waiting(monitor)}}
	case s.failed:
		return []Line{{Text: "verify: Detected task failure"}}
	}
	return nil
}

// nextUpdate returns a channel that fires when the line changes or the time is over.
func (s *stability) nextUpdate(left time.Duration, broke error) <-chan time.Time {
	if s.since.IsZero() || broke != nil {
		return nil
	}
	return time.After(max(time.Millisecond, min(left, left%time.Second+time.Millisecond)))
}
