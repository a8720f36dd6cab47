package manager

import (
	"context"
	"strconv"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/control/events"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// reachabilityInterval is the interval at which the leader checks which managers respond. A change
// counts only after two equal checks.
const reachabilityInterval = time.Second

// publishLeaderEvents publishes events that no object shows: a change of leader, and managers that
// stop or start to respond to the leader. It writes them to the log, so every manager
// publishes them at the same index. It retries a failed write at the next interval. The
// leader runs it.
func (m *Manager) publishLeaderEvents(ctx context.Context) error {
	pending := []*logv1.Event{m.leaderChanged()}
	r := &reachability{unreachable: make(map[uint64]bool), suspected: make(map[uint64]bool), wasUnreachable: m.wasUnreachable}
	t := time.NewTicker(reachabilityInterval)
	defer t.Stop()
	for {
		for len(pending) > 0 && m.publishEvent(ctx, pending[0]) == nil {
			pending = pending[1:]
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		for _, raftID := range r.changed(m.raft.Status()) {
			note := &logv1.Event{Type: events.TypeNode, Action: events.Reachable, Node: m.nodeBytes(raftID), Reason: "its manager responds again"}
			if r.unreachable[raftID] {
				note.Action, note.Reason = events.Unreachable, "its manager does not respond to the leader"
			}
			pending = append(pending, note)
		}
		pending = pending[max(0, len(pending)-maxPendingEvents):]
	}
}

// maxPendingEvents limits the events that wait to be written. Beyond it, the oldest are dropped.
const maxPendingEvents = 100

func (m *Manager) publishEvent(ctx context.Context, e *logv1.Event) error {
	return m.commitUnits(ctx, []*logv1.Unit{{Operations: []*logv1.Operation{{Op: &logv1.Operation_Event{Event: e}}}}})
}

// minLeaderless is the shortest time without a leader that the event of the next one names. An election takes less.
const minLeaderless = 5 * time.Second

// leaderChanged returns the event about the new leader.
func (m *Manager) leaderChanged() *logv1.Event {
	s := m.raft.Status()
	e := &logv1.Event{
		Type: events.TypeNode, Action: events.Leader, Node: m.cfg.Node.Bytes(),
		Attributes: map[string]string{"term": strconv.FormatUint(s.Term, 10)},
	}
	if without := m.leaderContext.timeWithoutLeader(); without >= minLeaderless {
		e.Attributes["leaderless"] = without.Round(time.Second).String()
	}
	former := m.leaderContext.previousLeader(s.RaftID)
	transferred := s.TransferredBy != 0 && !m.isWitness(s.TransferredBy) // a witness leads only until a manager can
	if transferred {
		former = s.TransferredBy
	}
	name := m.memberHostname(former)
	switch {
	case former == 0 || former == s.RaftID || name == "":
		return e
	case !transferred:
		e.Reason = name + " stopped responding"
	case s.TransferReason == "":
		e.Reason = name + " transferred leadership"
	default:
		e.Reason = name + " transferred leadership: " + s.TransferReason
	}
	e.Attributes["leader.old"], e.Attributes["leader.new"] = name, m.memberHostname(s.RaftID)
	return e
}

// memberHostname returns the host name of a member, "" if it is unknown.
func (m *Manager) memberHostname(raftID uint64) string {
	node, err := id.FromBytes(m.nodeBytes(raftID))
	if err != nil || node.IsZero() {
		return ""
	}
	return hostname(m.store.Snapshot().Node(node), node)
}

func (m *Manager) nodeBytes(raftID uint64) []byte { return m.store.Snapshot().Member(raftID).GetNode() }

// wasUnreachable reports whether the last reachability event of a member was Unreachable.
func (m *Manager) wasUnreachable(raftID uint64) bool {
	node, err := id.FromBytes(m.nodeBytes(raftID))
	return err == nil && m.events.Last(node, events.Reachable, events.Unreachable) == events.Unreachable
}

// reachability tracks which members respond to the leader. It belongs to one goroutine.
type reachability struct {
	// unreachable has an entry for every other member. The value is true if it is unreachable.
	unreachable map[uint64]bool
	// suspected contains the members whose last check differed from gone.
	suspected map[uint64]bool
	// wasUnreachable reports whether a previous leader published a member as unreachable.
	wasUnreachable func(raftID uint64) bool
}

// changed returns the members whose reachability has changed in two consecutive checks.
func (r *reachability) changed(s consensus.Status) (turned []uint64) {
	members := make(map[uint64]bool)
	for _, raftID := range append(s.Voters[:len(s.Voters):len(s.Voters)], s.Learners...) {
		if raftID == s.RaftID {
			continue
		}
		members[raftID] = true
		if _, known := r.unreachable[raftID]; !known {
			r.unreachable[raftID] = r.wasUnreachable(raftID)
		}
		switch gone := !s.Progress[raftID].Active; {
		case gone == r.unreachable[raftID]:
			delete(r.suspected, raftID)
		case !r.suspected[raftID]:
			r.suspected[raftID] = true
		default:
			delete(r.suspected, raftID)
			r.unreachable[raftID] = gone
			turned = append(turned, raftID)
		}
	}
	for raftID := range r.unreachable {
		if !members[raftID] {
			delete(r.unreachable, raftID)
			delete(r.suspected, raftID)
		}
	}
	return turned
}
