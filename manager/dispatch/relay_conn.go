package dispatch

import (
	"maps"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A relayConn is the relay connection of one manager to the leader. The leader adds confirmed
// heartbeats and acknowledgements, and the owner of the connection sends them.
type relayConn struct {
	manager id.ID
	// offset is the difference between the manager's clock and the leader's at the last
	// message. The mutex of the aggregator guards it.
	offset time.Duration

	mu          sync.Mutex                         // guards the fields below
	unconfirmed map[id.ID]*dispatchv1.HeartbeatAck // unconfirmed heartbeats
	confirmed   map[id.ID]*dispatchv1.HeartbeatAck
	// announcements are the acknowledgements of committed announcements.
	announcements []*dispatchv1.HeartbeatAck
	sequence      uint64
	dials         []*dispatchv1.DialRequest // not sent yet
	// wantedHeartbeats has the nodes that the manager is to ask for a heartbeat.
	wantedHeartbeats [][]byte

	wake chan struct{} // capacity 1: there is something to send
}

// queueConfirmed queues confirmed heartbeats for the manager.
func (c *relayConn) queueConfirmed(acks map[id.ID]*dispatchv1.HeartbeatAck) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.Copy(c.confirmed, acks)
	notify(c.wake)
}

// queueAnnouncement queues the acknowledgement of a committed announcement for the manager.
func (c *relayConn) queueAnnouncement(ack *dispatchv1.HeartbeatAck) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.announcements = append(c.announcements, ack)
	notify(c.wake)
}

// acknowledge records that the reports up to sequence are committed.
func (c *relayConn) acknowledge(sequence uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sequence = max(c.sequence, sequence)
	notify(c.wake)
}

// nextResponse returns and clears what is to be sent, or returns nil if there is nothing new.
func (c *relayConn) nextResponse(sent uint64) *dispatchv1.RelayResponse {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.confirmed)+len(c.announcements)+len(c.dials)+len(c.wantedHeartbeats) == 0 && c.sequence == sent {
		return nil
	}
	resp := &dispatchv1.RelayResponse{Sequence: c.sequence, Dials: c.dials, Acks: c.announcements, WantedHeartbeats: c.wantedHeartbeats}
	c.dials, c.announcements, c.wantedHeartbeats = nil, nil, nil
	for _, a := range c.confirmed {
		resp.Acks = append(resp.Acks, a)
	}
	clear(c.confirmed)
	return resp
}
