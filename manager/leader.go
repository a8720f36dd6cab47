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
func (c *leaderContext) setLeader(ctx context.Context, leader uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx != nil && c.leader == leader {
		return
	}
	if c.cancel != nil {
		c.cancel()
	}
	if c.leader != 0 {
		c.previous, c.lostAt, c.leaderless = c.leader, time.Now(), 0
	} else if !c.lostAt.IsZero() {
		c.leaderless = time.Since(c.lostAt)
	}
	c.leader = leader
	c.ctx, c.cancel = context.WithCancel(context.WithoutCancel(ctx))
}

// previousLeader returns the raft id of the last leader before self, 0 if unknown.
func (c *leaderContext) previousLeader(self uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leader != self && c.leader != 0 {
		return c.leader
	}
	return c.previous
}

// timeWithoutLeader returns for how long this manager had no leader before the present one. It is 0 after a start.
func (c *leaderContext) timeWithoutLeader() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leader == 0 && !c.lostAt.IsZero() { // setLeader has not been called for the present one yet
		return time.Since(c.lostAt)
	}
	return c.leaderless
}

// withLeader returns a copy of ctx that also ends when the leader changes.
func (c *leaderContext) withLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := context.WithCancel(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx == nil {
		return ctx, stop
	}
	leave := context.AfterFunc(c.ctx, stop)
	return ctx, func() { leave(); stop() }
}
