package consensus

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// indexWaiter is an index that only increases. Callers can wait for a value.
type indexWaiter struct {
	mu      sync.Mutex // guards the fields below
	at      uint64
	waiting map[chan struct{}]uint64
}

// raise increases the index and wakes the callers that wait for it.
func (w *indexWaiter) raise(to uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.at = max(w.at, to)
	for c, want := range w.waiting {
		if want <= w.at {
			close(c)
			delete(w.waiting, c)
		}
	}
}

// get returns the index.
func (w *indexWaiter) get() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.at
}

// wait blocks until the index is at least want. It returns ctx's error if ctx ends first.
func (w *indexWaiter) wait(ctx context.Context, want uint64) error {
	w.mu.Lock()
	if w.at >= want {
		w.mu.Unlock()
		return nil
	}
	c := make(chan struct{})
	if w.waiting == nil {
		w.waiting = map[chan struct{}]uint64{}
	}
	w.waiting[c] = want
	w.mu.Unlock()
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.waiting, c)
		return ctx.Err()
	}
}

// statusWatch holds the current status and notifies watchers of changes.
type statusWatch struct {
	mu      sync.Mutex // guards the fields below
	status  Status
	changed chan struct{}
}

func newStatusWatch() *statusWatch { return &statusWatch{changed: make(chan struct{})} }

// set stores s and notifies the watchers if a field that they watch has changed.
func (w *statusWatch) set(s Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	old := w.status
	w.status = s
	if old.same(s) {
		return
	}
	close(w.changed)
	w.changed = make(chan struct{})
}

// same reports whether t equals s in all fields that Changed covers.
func (s Status) same(t Status) bool {
	return s.Term == t.Term && s.Leader == t.Leader && s.Leading == t.Leading && s.LeaderReady == t.LeaderReady &&
		s.WitnessLeads == t.WitnessLeads && s.Member == t.Member && s.InContact == t.InContact && (s.Failed == nil) == (t.Failed == nil) &&
		slices.Equal(s.Voters, t.Voters) && slices.Equal(s.Learners, t.Learners) && maps.Equal(s.Reachable, t.Reachable)
}

func (w *statusWatch) get() (Status, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.status, w.changed
}
