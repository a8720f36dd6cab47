package manager

import (
	"sync"
	"time"

	"github.com/skep-project/skep/manager/consensus"
)

// unreachable records when each peer stopped responding. The zero value is ready to use.
type unreachable struct {
	mu    sync.Mutex // guards since; no I/O under this lock
	since map[uint64]time.Time
}

// silentMembers returns the members that do not respond to the leader; none on a follower. A new leader
// first waits for their answers.
func silentMembers(s consensus.Status) (silent []uint64) {
	for raftID, p := range s.Progress {
		if !p.Active && !p.Unjudged {
			silent = append(silent, raftID)
		}
	}
	return silent
}

// updateUnreachable updates the unreachable members for all voters, so that it is current even without calls.
func (m *Manager) updateUnreachable(s consensus.Status) {
	o := raftAdapter{m}
	for _, v := range s.Voters {
		m.unreachable.update(v, v == s.RaftID || o.responds(v))
	}
}

// update updates a member and returns when it stopped responding, the zero time if it
// responds.
func (g *unreachable) update(raftID uint64, answers bool) time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	if answers {
		delete(g.since, raftID)
		return time.Time{}
	}
	if g.since == nil {
		g.since = make(map[uint64]time.Time)
	}
	if _, known := g.since[raftID]; !known {
		g.since[raftID] = time.Now()
	}
	return g.since[raftID]
}

// unreachablePeer returns the name of a member that does not respond, and when it stopped
// responding.
func (o raftAdapter) unreachablePeer(raftID uint64) (name string, since time.Time) {
	return o.memberName(raftID), o.unreachable.update(raftID, false)
}
