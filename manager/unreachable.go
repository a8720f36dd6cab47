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
	a := raftAdapter{m}
	for _, v := range s.Voters {
		m.unreachable.update(v, v == s.RaftID || a.responds(v))
	}
}

// VoterCounts describes the voters of the raft group, as one member sees them.
type VoterCounts struct {
	// Self is true if that member votes.
	Self bool
	// Others is the number of the other voters. Managers counts them without the witness, and Reachable those that respond.
	Others, Managers, Reachable int
}

// Voters counts the voters.
func (m *Manager) Voters() (c VoterCounts) {
	s := m.raft.Status()
	for _, v := range s.Voters {
		if v == s.RaftID {
			c.Self = true
			continue
		}
		c.Others++
		if !m.isWitness(v) {
			c.Managers++
		}
		if (raftAdapter{m}).responds(v) {
			c.Reachable++
		}
	}
	return c
}

// update updates a member and returns when it stopped responding, the zero time if it
// responds.
func (u *unreachable) update(raftID uint64, answers bool) time.Time {
	u.mu.Lock()
	defer u.mu.Unlock()
	if answers {
		delete(u.since, raftID)
		return time.Time{}
	}
	if u.since == nil {
		u.since = make(map[uint64]time.Time)
	}
	if _, known := u.since[raftID]; !known {
		u.since[raftID] = time.Now()
	}
	return u.since[raftID]
}

// unreachablePeer returns the name of a member that does not respond, and when it stopped
// responding.
func (a raftAdapter) unreachablePeer(raftID uint64) (name string, since time.Time) {
	return a.memberName(raftID), a.unreachable.update(raftID, false)
}
