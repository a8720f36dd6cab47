package state

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// RestAfter is the time without a viewer after which a Watcher makes no more calls, until the next one comes.
	RestAfter = time.Minute
	// EndAfter is the time without a viewer after which Run returns.
	EndAfter = 30 * time.Minute
	// publishPause is the shortest time between two values of Next.
	publishPause = 100 * time.Millisecond
)

// A Watcher keeps a Swarm current while it has viewers. Its calls do not depend on their number.
type Watcher struct {
	managers Managers
	came     chan struct{} // wakes Run

	mu       sync.Mutex // guards the fields below
	viewers  int
	lastLeft time.Time
	session  *session      // nil while it rests
	swarm    *Swarm        // nil until the session has one
	replaced chan struct{} // closed when swarm changes
}

// NewWatcher returns a watcher.
func NewWatcher(managers Managers) *Watcher {
	return &Watcher{managers: managers, came: make(chan struct{}, 1), lastLeft: time.Now(), replaced: make(chan struct{})}
}

// Run reads the swarm until ctx ends, or until there has been no viewer for EndAfter.
func (w *Watcher) Run(ctx context.Context) {
	for w.alone() < EndAfter {
		select {
		case <-ctx.Done():
			return
		case <-time.After(EndAfter - w.alone()):
		case <-w.came:
			w.watch(ctx)
		}
	}
}

// watch runs a session until there has been no viewer for RestAfter.
func (w *Watcher) watch(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(rpc.Stale(ctx))
	defer stop()
	s := newSession(w.managers)
	running.Go(func() { s.run(ctx) })
	defer w.publish(nil, nil)
	for w.alone() < RestAfter && pause(ctx, publishPause, nodesPause, s.changed) {
		if f := s.snapshot(); f.cluster != nil || f.contact != Live {
			w.publish(s, newSwarm(f))
		}
	}
}

func (w *Watcher) publish(from *session, s *Swarm) {
	w.mu.Lock()
	defer w.mu.Unlock()
	close(w.replaced)
	w.session, w.swarm, w.replaced = from, s, make(chan struct{})
}

// alone returns for how long there has been no viewer.
func (w *Watcher) alone() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.viewers > 0 {
		return 0
	}
	return time.Since(w.lastLeft)
}

// View counts the caller as a viewer until it calls leave.
func (w *Watcher) View() (leave func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.viewers++
	wait.Notify(w.came)
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.viewers, w.lastLeft = w.viewers-1, time.Now()
	}
}

// Next returns the newest swarm as soon as it is another one than last, which can be nil. That happens at least every
// second. The caller must be a viewer.
func (w *Watcher) Next(ctx context.Context, last *Swarm) (*Swarm, error) {
	for {
		w.mu.Lock()
		s, replaced := w.swarm, w.replaced
		w.mu.Unlock()
		if s != nil && s != last {
			return s, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-replaced:
		}
	}
}

// Call calls f with the manager that the watcher reads from. The context of f asks for stale reads, and ends when
// another manager takes over.
func (w *Watcher) Call(ctx context.Context, f func(context.Context, controlv1.ControlClient) error) error {
	from := w.source()
	if from == nil {
		return errors.New("no manager answers")
	}
	ctx, stop := context.WithCancel(rpc.Stale(ctx))
	defer stop()
	defer context.AfterFunc(from.left, stop)()
	return f(ctx, from.API)
}

func (w *Watcher) source() *source {
	w.mu.Lock()
	s := w.session
	w.mu.Unlock()
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.source
}
