package session

import (
	"context"
	"log/slog"
	"time"
)

// holdTasks prevents the start of new tasks, because assignments arrived while the leader counted this
// node as lost. A connection that survives an outage delivers its old messages late, and the managers
// may have replaced these tasks since (see "Late assignments" in ordering-rules.md).
func (c *Client) holdTasks(ctx context.Context) {
	if c.setLate(time.Now()) {
		c.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "assignments arrived late, starting no new tasks until the leader confirms a heartbeat")
	}
}

// setLate records the arrival of late assignments. It reports whether tasks were not held before.
func (c *Client) setLate(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := c.lateAt.IsZero()
	c.lateAt = now
	if first {
		c.cfg.Worker.HoldTasks(true)
	}
	return first
}

// releaseTasks allows the start of new tasks if the leader has confirmed a heartbeat that this node
// sent after the last late assignments. aliveAt is the send time of the confirmed heartbeat.
func (c *Client) releaseTasks(aliveAt time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.lateAt.IsZero() && !aliveAt.Before(c.lateAt) {
		c.lateAt = time.Time{}
		c.cfg.Worker.HoldTasks(false)
	}
}
