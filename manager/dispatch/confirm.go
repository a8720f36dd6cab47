package dispatch

import (
	"context"
	"maps"
	"math/rand/v2"
	"time"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// confirm lets the managers confirm heartbeats to their agents, until ctx ends. It
// confirms a heartbeat only when a quorum has acknowledged this leader after the leader
// counted it. So a deposed leader confirms none, and each later leader starts its leases
// after the last confirmed heartbeat.
func (agg *aggregator) confirm(ctx context.Context) error {
	wait := time.NewTimer(0)
	defer wait.Stop()
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-agg.toConfirm:
		}
		interval := agg.confirmInterval()
		least := interval / 2
		if rand.N(longWaitOdds) == 0 {
			least = longWaitFactor * interval
		}
		wait.Reset(max(least, time.Until(last.Add(interval))))
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-wait.C:
		case <-agg.intervalShortened:
		}
		beats := agg.takeUnconfirmed()
		if len(beats) == 0 { // the last barrier confirmed them
			continue
		}
		last = time.Now()
		err := agg.cfg.Raft.Barrier(ctx)
		if leads, _, _ := agg.cfg.Raft.Leader(); err != nil || !leads || agg.cfg.Raft.Term() != agg.term {
			for c, counted := range beats {
				c.returnUnconfirmed(counted)
			}
			notify(agg.toConfirm)
			continue
		}
		for c, counted := range beats {
			c.queueConfirmed(counted)
		}
	}
}

func (agg *aggregator) confirmInterval() time.Duration {
	agg.mu.Lock()
	defer agg.mu.Unlock()
	return agg.interval
}

// takeUnconfirmed returns the unconfirmed heartbeats by relay connection.
func (agg *aggregator) takeUnconfirmed() map[*relayConn]map[id.ID]*dispatchv1.HeartbeatAck {
	agg.mu.Lock()
	defer agg.mu.Unlock()
	beats := make(map[*relayConn]map[id.ID]*dispatchv1.HeartbeatAck, len(agg.relayConns))
	for c := range agg.relayConns {
		if counted := c.takeUnconfirmed(); len(counted) > 0 {
			beats[c] = counted
		}
	}
	return beats
}

// addUnconfirmed stores the confirmation of a heartbeat until a quorum has acknowledged the leader.
func (c *relayConn) addUnconfirmed(node id.ID, ack *dispatchv1.HeartbeatAck) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unconfirmed == nil {
		c.unconfirmed = make(map[id.ID]*dispatchv1.HeartbeatAck)
	}
	c.unconfirmed[node] = ack
}

func (c *relayConn) takeUnconfirmed() map[id.ID]*dispatchv1.HeartbeatAck {
	c.mu.Lock()
	defer c.mu.Unlock()
	counted := c.unconfirmed
	c.unconfirmed = nil
	return counted
}

// returnUnconfirmed restores the heartbeats that takeUnconfirmed returned, except those of nodes
// that have sent a newer one since.
func (c *relayConn) returnUnconfirmed(counted map[id.ID]*dispatchv1.HeartbeatAck) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.Copy(counted, c.unconfirmed)
	c.unconfirmed = counted
}
