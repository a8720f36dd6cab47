package membership

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
)

// minVoters is the number of voters that must remain after the removal of a dead
// manager. Removing one of three gains nothing: both others must agree before and after.
// But the dead manager could not help the quorum when it returns.
const minVoters = 3

// A unreachableTicks has the number of ticks since each voter last responded. It counts only ticks
// in which this leader ran, so a paused leader does not take the others for dead. A new
// leader starts at zero (see "Lease extension" in ordering-rules.md).
type unreachableTicks map[uint64]int

// tick counts one tick.
func (t unreachableTicks) tick(voters []Voter) {
	absent := make(map[uint64]bool, len(voters))
	for _, m := range voters {
		if absent[m.RaftID] = !m.Active; !m.Active {
			t[m.RaftID]++
		}
	}
	for m := range t {
		if !absent[m] {
			delete(t, m)
		}
	}
}

// removable returns the manager to remove now: the one that has been unreachable longest, and
// for at least after ticks. It returns none unless at least three voters remain and the
// reachable ones are a quorum of them.
//
// So a removal never lowers the number of failures that the group tolerates. With 4 of 5
// voters reachable it tolerates one before (4 of 5, quorum 3) and one after (4 of 4,
// quorum 3). With 3 of 5 it tolerates none, then none (3 of 4), then one (3 of 3). With 3
// of 4 it tolerates none, then one.
func (t unreachableTicks) removable(voters []Voter, after int) (raftID uint64, found bool) {
	heard := 0
	for _, m := range voters {
		switch unheard := t[m.RaftID]; {
		case m.Active:
			heard++
		case m.Witness, unheard < after, found && (unheard < t[raftID] || unheard == t[raftID] && m.RaftID > raftID):
		default:
			raftID, found = m.RaftID, true
		}
	}
	remain := len(voters) - 1
	if remain < minVoters || heard < remain/2+1 {
		return 0, false
	}
	return raftID, found
}

// countUnreachable counts one tick for the unreachable voters. A late tick, after a membership
// change or a pause of the leader, also counts as one.
func (s *Server) countUnreachable(ctx context.Context) {
	leave, err := s.lockChange(ctx)
	if err != nil {
		return // Run ends
	}
	defer leave()
	voters, _ := s.cfg.Group.Members()
	s.unreachableFor.tick(voters)
	s.witness.ticks++
}

// removeDead removes one dead manager if the cluster's settings allow it. The caller holds
// s.change.
func (s *Server) removeDead(ctx context.Context, snap *store.Snapshot) {
	after := time.Duration(snap.Cluster().GetSpec().GetDeadManagerRemoval())
	if after <= 0 {
		return
	}
	voters, _ := s.cfg.Group.Members()
	raftID, found := s.unreachableFor.removable(voters, int((after+checkInterval-1)/checkInterval))
	m := snap.Member(raftID)
	node, err := id.FromBytes(m.GetNode())
	if !found || m == nil || err != nil {
		return
	}
	unheard := (time.Duration(s.unreachableFor[raftID]) * checkInterval).Truncate(time.Second)
	limited, stop := context.WithTimeout(ctx, changeTimeout)
	defer stop()
	err = s.removeMember(limited, m, fmt.Sprintf("removed from the managers after it had been unreachable for %v", unheard))
	s.logResult(ctx, m, err)
	if err != nil {
		return
	}
	s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "unreachable manager removed; its node is a worker when it returns",
		slog.String("node", node.String()), slog.String("addr", m.GetAddress()),
		slog.Duration("unheard", unheard), slog.Int("voters", len(voters)-1))
}
