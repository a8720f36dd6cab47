package dispatch

import (
	"time"

	"github.com/skep-project/skep/internal/id"
)

// HeardSince reports whether a manager has received a heartbeat of the node at or after the given time of this leader's clock. If
// not, it asks the node for a heartbeat, and [Server.Heard] signals the next one. It returns false if this manager does not lead.
func (s *Server) HeardSince(node id.ID, since time.Time) bool {
	agg, _ := s.currentAggregator()
	return agg != nil && agg.heardSince(node, since)
}

// Heard returns a channel that gets a value after a heartbeat for which HeardSince has asked. It has one reader.
func (s *Server) Heard() <-chan struct{} { return s.heard }

func (agg *aggregator) heardSince(node id.ID, since time.Time) bool {
	agg.mu.Lock()
	defer agg.mu.Unlock()
	ls := agg.leases.nodes[node]
	if ls == nil {
		return false
	}
	if !ls.heardAt.Before(since) {
		return true
	}
	// A request that is lost costs only time, because the usual heartbeats answer too.
	if c := agg.bySession[node]; c != nil && !ls.heartbeatWanted {
		c.wantHeartbeat(node)
	}
	ls.heartbeatWanted = true
	return false
}

// recordHeard records a heartbeat that a manager has received at the given time. The caller holds agg.mu.
func (agg *aggregator) recordHeard(ls *lease, at time.Time) {
	if ls.heardAt = at; ls.heartbeatWanted {
		ls.heartbeatWanted = false
		notify(agg.heard)
	}
}

// wantHeartbeat queues the request for a heartbeat for the manager that has the session of the node.
func (c *relayConn) wantHeartbeat(node id.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wantedHeartbeats = append(c.wantedHeartbeats, node.Bytes())
	notify(c.wake)
}

// wantHeartbeat asks the agent of the node for a heartbeat, if it has a session here. The caller holds s.mu.
func (s *sessions) wantHeartbeat(node id.ID) {
	sess := s.byNode[node]
	if sess == nil {
		return
	}
	sess.leaderWaits = true
	sess.mu.Lock()
	defer sess.mu.Unlock()
	sess.wantsHeartbeat = true
	notify(sess.wake)
}
