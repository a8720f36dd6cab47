package orchestrate

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/slot"
)

// This file has the handover for the loss of a node. The successor is prepared while the node is silent, and takes over when the node is
// Down and the successor is prepared.

// anticipatesLoss reports whether s needs a held successor, which pulls its image while the lease of the silent node runs out. The
// incumbent does not stop for it, see stopIncumbent. An update in progress would count a rejection as its own failure.
func (p *planner) anticipatesLoss(s *plannedSlot) bool {
	t := s.Incumbent
	if !t.Runs() || t.SilentSince == 0 || !p.Holds || p.rollout.Role == roleIncumbent || p.rollout.InProgress || p.due(s) {
		return false
	}
	hasFailed := s.Attempt.EndedByItself() && s.Attempt.ObservedAt >= t.SilentSince
	return !hasFailed && (s.Successor.Placed() || p.replaceable(t))
}

// keeps reports whether the kept task t stays. A service whose successors are not prepared does not wait for a node that is Down.
// Neither does a drain, unless the minimum of the service may need the task.
func (p *planner) keeps(t *Task) bool {
	replacedAtOnce := t.Movable && p.rollout.Role == roleIncumbent
	return t.Kept && t.Role == roleIncumbent && !replacedAtOnce && (p.leaveReason(t, p.Nodes[t.Node]) == "" || p.protects(t))
}

// replaceKept makes a movable incumbent leave its node, which is Down. All such slots get their successors at once. If the node returns
// after the successor has got a node, the handover continues like a drain. Otherwise the incumbent stays.
func (p *planner) replaceKept(s *plannedSlot) {
	switch t := s.Incumbent; {
	case !t.Runs():
	case t.Movable:
		s.evacuates, t.StopReason = true, absence(p.Nodes[t.Node], true)
	case !t.Leaves() && s.Successor.Placed() && s.Successor.Reason == phrase.ReplacesKept:
		t.StopReason = "node " + p.Nodes[t.Node].Name + " was down"
	}
}

// yieldToUpdate frees the place of the successor of a movable incumbent, if that successor is outdated and not prepared. A slot has only
// one successor, and the update can be the repair of a replacement that never becomes ready. The successor takes over if it still has
// the best revision for the slot.
func (p *planner) yieldToUpdate(s *plannedSlot) {
	switch next := s.Successor; {
	case !p.outdated(s), !next.Placed(), next.Revision == p.svc.GetTarget(), p.prepared(next):
	case next.Revision == p.nextRevision(s):
		p.giveUpKept(s)
	default:
		s.abandonSuccessor()
	}
}

// awaitsReplacement reports whether s has a movable incumbent. The slot then counts as lost, and its successor as its next task.
func (s *plannedSlot) awaitsReplacement() bool { return s.Incumbent.Live() && s.Incumbent.Movable }

// countReplacement gives the successor of a movable incumbent the priority that the next incumbent of a lost slot has.
func (p *planner) countReplacement(s *plannedSlot) {
	if next := s.Successor; next != nil && !next.Placed() {
		p.newestUnplaced = max(p.newestUnplaced, next.CreatedIndex)
	}
}

// outlivesLoss reports whether the successor of s was made for the loss of a node, and would now be worse than none.
func (p *planner) outlivesLoss(s *plannedSlot) bool {
	if s.Successor.Reason != phrase.AwaitsLoss {
		return false
	}
	isSilentToo := !s.anticipates && !p.Nodes[s.Successor.Node].ready()
	return isSilentToo || s.Incumbent.EndedByItself() // after the return of the node, the restart policy decides
}

// lossMark returns the reason that shows that a successor in s belongs to the loss of a node, or "".
func (s *plannedSlot) lossMark() string {
	switch {
	case s.anticipates:
		return phrase.AwaitsLoss
	case s.awaitsReplacement():
		return phrase.ReplacesKept
	}
	return ""
}

// markSuccessor stores the lossMark of s in its successor, if that has got its node later or the silent node has become Down.
func (p *planner) markSuccessor(s *plannedSlot, plan *SlotPlan) {
	if next, mark := s.Successor, s.lossMark(); next.Placed() && mark != "" && mark != next.Reason {
		plan.Updates = append(plan.Updates, TaskUpdate{Task: next.ID, Reason: mark})
	}
}

// wasNeedless reports whether t was prepared for the loss of a node that has returned. It is removed, because each short silence would
// otherwise push a failure out of the task history.
func (p *planner) wasNeedless(s *plannedSlot, t *Task) bool {
	return t.Held() && t.Reason == phrase.AwaitsLoss && !t.Ended() && s.Incumbent != nil && p.Nodes[s.Incumbent.Node].ready()
}

// reusePreparation asks for the node of an abandoned held successor, which has the image or a part of it. Under start-first, such a
// successor gives way to an overlapping one when the silent node becomes Down.
func (p *planner) reusePreparation(s *plannedSlot) {
	if t := s.Attempt; s.Incumbent.Movable && t != nil && t.Reason == phrase.AwaitsLoss && !t.EndedByItself() {
		if p.result.Nodes == nil {
			p.result.Nodes = make(map[uint64]id.ID)
		}
		p.result.Nodes[s.number] = t.Node
	}
}

// giveUpKept makes the kept incumbent of s a lost one, if another node has or takes its successor. With data on the node, that is so
// only after an update that mounts other volumes.
func (p *planner) giveUpKept(s *plannedSlot) {
	if old := s.Incumbent; s.Successor != nil || p.prospect(old, p.successorRevision(s)) == HasNode {
		old.Class, old.StopReason = slot.Lost, absence(p.Nodes[old.Node], true)
	}
}
