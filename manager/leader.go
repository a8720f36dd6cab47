package manager

import (
	"context"
	"sync"
	"time"
)

// leaderContext is the period in which one member leads, as seen by this one. The zero value has
// no leader.
type leaderContext struct {
	mu       sync.Mutex // guards the fields below; no I/O under this lock
	leader   uint64     // raft id, or 0
	previous uint64     // raft id of the last leader before leader, or 0
	// lostAt is when the last leader was lost, and leaderless how long it then took to get the next one.
	lostAt     time.Time
	leaderless time.Duration
	// ctx ends when the leader changes.
	ctx    context.Context //nolint:containedctx // shared by calls with different contexts
	cancel context.CancelFunc
}

// setLeader records the current leader, 0 for none. If the leader changes, it cancels the calls
// to the previous one. When this manager stops, it does not cancel them, so they can
// finish.
func (r *leaderContext) setLeader(ctx context.Context, leader uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx != nil && r.leader == leader {
		return
	}
	if r.cancel != nil {
		r.cancel()
	}
	if r.leader != 0 {
		r.previous, r.lostAt, r.leaderless = r.leader, time.Now(), 0
	} else if !r.lostAt.IsZero() {
		r.leaderless = time.Since(r.lostAt)
	}
	r.leader = leader
	r.ctx, r.cancel = context.WithCancel(context.WithoutCancel(ctx))
}

// previousLeader returns the raft id of the last leader before self, 0 if unknown.
func (r *leaderContext) previousLeader(self uint64) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leader != self && r.leader != 0 {
		return r.leader
	}
	return r.previous
}

// timeWithoutLeader returns for how long this manager had no leader before the present one. It is 0 after a start.
func (r *leaderContext) timeWithoutLeader() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leader == 0 && !r.lostAt.IsZero() { // setLeader has not been called for the present one yet
		return time.Since(r.lostAt)
	}
	return r.leaderless
}

// withLeader returns a copy of ctx that also ends when the leader changes.
func (r *leaderContext) withLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := context.WithCancel(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx == nil {
		return ctx, stop
	}
	leave := context.AfterFunc(r.ctx, stop)
	return ctx, func() { leave(); stop() }
}
