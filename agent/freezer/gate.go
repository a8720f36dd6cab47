package freezer

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/exec"
)

// A Gate keeps pauses apart from each other and from operations on the same containers and volumes, which keys name.
// Operations go first: none waits for a pause that has not begun. The zero value is ready to use.
type Gate struct {
	mu      sync.Mutex // guards the fields below; held for memory only
	keys    map[string]keyState
	changed chan struct{} // closed with the next change; nil if no caller waits
}

type keyState struct {
	operations int       // running or waiting
	closedAt   time.Time // zero while the key is open
	pauses     exec.Pauses
}

// Enter waits until the keys are open, and keeps them open until leave.
func (g *Gate) Enter(ctx context.Context, keys ...string) (leave func(), err error) {
	g.update(keys, func(s *keyState) { s.operations++ })
	leave = func() { g.leave(keys) }
	if err := g.await(ctx, keys, keyState.isClosed, func(*keyState) {}); err != nil {
		leave()
		return nil, err
	}
	return leave, nil
}

func (g *Gate) leave(keys []string) { g.update(keys, func(s *keyState) { s.operations-- }) }

// Close waits until no key is in use, and closes all of them until open. The keys must differ. Afterwards they stay open
// for as long as they were closed, so that two pauses do not add up to a longer one.
func (g *Gate) Close(ctx context.Context, keys ...string) (open func(), err error) {
	if err := g.await(ctx, keys, keyState.isInUse, func(s *keyState) { s.closedAt = time.Now() }); err != nil {
		return nil, err
	}
	began := time.Now()
	return func() {
		g.update(keys, func(s *keyState) { *s = keyState{operations: s.operations + 1, pauses: s.pausesNow()} })
		time.AfterFunc(time.Since(began), func() { g.leave(keys) })
	}, nil
}

// Pauses returns the times in which a key was closed.
func (g *Gate) Pauses(key string) exec.Pauses {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.keys[key].pausesNow()
}

// Forget frees the memory for the past pauses of keys.
func (g *Gate) Forget(keys ...string) { g.update(keys, func(s *keyState) { s.pauses = exec.Pauses{} }) }

func (s keyState) isClosed() bool { return !s.closedAt.IsZero() }

func (s keyState) isInUse() bool { return s.isClosed() || s.operations > 0 }

func (s keyState) pausesNow() exec.Pauses {
	if !s.isClosed() {
		return s.pauses
	}
	return exec.Pauses{Total: s.pauses.Total + time.Since(s.closedAt), Last: time.Now()}
}

// await changes the keys as soon as none of them blocks.
func (g *Gate) await(ctx context.Context, keys []string, blocks func(keyState) bool, change func(*keyState)) error {
	for {
		g.mu.Lock()
		if !slices.ContainsFunc(keys, func(key string) bool { return blocks(g.keys[key]) }) {
			g.updateLocked(keys, change)
			g.mu.Unlock()
			return nil
		}
		if g.changed == nil {
			g.changed = make(chan struct{})
		}
		changed := g.changed
		g.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (g *Gate) update(keys []string, change func(*keyState)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.updateLocked(keys, change)
}

func (g *Gate) updateLocked(keys []string, change func(*keyState)) {
	if g.keys == nil {
		g.keys = make(map[string]keyState)
	}
	for _, key := range keys {
		s := g.keys[key]
		change(&s)
		if g.keys[key] = s; s == (keyState{}) {
			delete(g.keys, key)
		}
	}
	if g.changed != nil {
		close(g.changed)
		g.changed = nil
	}
}
