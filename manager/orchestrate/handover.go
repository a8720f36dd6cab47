package orchestrate

import (
	"cmp"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// planSlot adds the changes that a wanted slot needs now to the answer.
func (p *planner) planSlot(s *plannedSlot) {
	plan := &SlotPlan{Slot: s.number, Node: s.node}
	switch {
	case s.Successor != nil:
		p.handOver(s, plan)
		p.markSuccessor(s, plan)
	case s.hasTurn:
		p.beginHandover(s, plan)
	case !s.Incumbent.Live():
		p.restart(s, plan)
	}
	for i := range s.tasks {
		switch t := &s.tasks[i]; {
		case !t.Wanted(), p.stillNeeded(s, t):
		case p.wasNeedless(s, t):
			plan.Updates = append(plan.Updates, TaskUpdate{Task: t.ID, Desired: taskstate.Remove})
		default:
			plan.shutdown(t)
		}
	}
	p.emit(*plan)
}

// beginHandover uses the turn of a slot without a successor.
func (p *planner) beginHandover(s *plannedSlot, plan *SlotPlan) {
	old, role := s.Incumbent, p.successorRole(s)
	if t := s.Attempt; t != nil && t.Held() && t.Wanted() && t.Class != slot.Dead && !t.Node.IsZero() {
		return // this plan shuts it down, and the next one can use its room
	}
	revision := p.successorRevision(s)
	if role != roleIncumbent && (old.Placed() || !old.Live() && p.outdated(s)) { // a task without a node has nothing to lose
		p.reusePreparation(s)
		p.create(s, plan, revision, role)
		plan.Reason = s.lossMark() // the node can return before the next plan
		return
	}
	if old.Live() {
		p.stopIncumbent(s)
	}
	if !old.Live() && !s.stopping {
		p.create(s, plan, revision, roleIncumbent)
	}
}

// successorRole returns the role of a new task in a handover of s.
func (p *planner) successorRole(s *plannedSlot) modelv1.TaskRole {
	switch {
	case s.anticipates:
		return roleHeld
	case s.evacuates && !s.Incumbent.Movable, p.rollout.Role == roleOverlapping, s.overlaps:
		if p.Holds && p.WritesSameVolume != nil && s.Incumbent != nil && p.WritesSameVolume(s.Incumbent.ID) {
			return roleHeld
		}
		return roleOverlapping
	}
	return p.rollout.Role
}

// handOver takes the next step in a slot with a successor: it stops the incumbent, or lets the successor take over.
func (p *planner) handOver(s *plannedSlot, plan *SlotPlan) {
	old, next := s.Incumbent, s.Successor
	// A drain does not wait for a successor that is as good as the task that it replaces.
	bothWithdrawn := old.Leaves() && old.Withdrawn() && next.Withdrawn()
	if old.Live() && (p.prepared(next) || bothWithdrawn) && !p.mustWait(s) {
		p.stopIncumbent(s)
	}
	switch {
	case old.Live(), p.mustWait(s):
	case next.Inferred: // the next plan infers that it has taken over
	case p.prepared(next), next.Revision == p.nextRevision(s):
		plan.Updates = append(plan.Updates, TaskUpdate{Task: next.ID, Desired: taskstate.Running, Interrupted: s.interrupted()})
		s.Incumbent, s.Successor = next, nil
	case next.Placed() && p.restartWouldOvertake(s):
	case !next.Placed(), !old.EndedByItself(), old.RanAt != 0: // the successor may never be prepared, and the old revision can run
		p.restart(s, plan)
	}
}

// mustWait reports whether the successor of s is held, and cannot be released because another container may still run.
func (p *planner) mustWait(s *plannedSlot) bool {
	return s.Successor.Held() && (s.stopping || p.AwaitsLeases)
}

// prepared reports whether the incumbent can stop for the successor t.
func (p *planner) prepared(t *Task) bool {
	return p.serves(t) || t.Held() && t.Observed == taskstate.Ready && p.observes(t)
}

// stopIncumbent evicts the live incumbent of s, unless that is one interruption too many. A task that its node does not
// observe may still serve, and its successor would wait for a stop that may never be confirmed, so it stays.
func (p *planner) stopIncumbent(s *plannedSlot) {
	old := s.Incumbent
	switch {
	case old.Kept:
		p.giveUpKept(s)
		return
	case !old.Runs():
	case p.awaitsProof(old), p.awaitsSteadyTask(old):
		return
	case s.Successor.Available() && (p.counts(s.Successor) || p.minimum() == 0 && !s.isLast):
		if p.triesSuccessor(s) || !p.confirmStop(s) {
			return
		}
	case !p.observes(old):
		return
	case old.Withdrawn(), old.BetweenCrashes: // its stop interrupts nothing
	case !p.mayInterrupt(s), !p.confirmStop(s):
		return
	default:
		p.serving, p.interruptions = p.serving-1, p.interruptions+1
		old.Interrupted = true
	}
	if old == s.moved {
		old.StopReason = cmp.Or(old.StopReason, "moved to balance the nodes")
	}
	old.Class, s.stopping = slot.Evicted, s.stopping || !old.Node.IsZero()
}

// needsSuccessor reports whether the successor of s is still the one that the slot needs.
func (p *planner) needsSuccessor(s *plannedSlot) bool {
	old, next := s.Incumbent, s.Successor
	switch {
	case p.overtaken(s), p.outlivesLoss(s):
		return false
	case !old.Live() && next.Revision == p.nextRevision(s): // it is what a restart would create
		return true
	case !next.Placed(): // nothing is lost with it, so it must be exactly what the slot would get now
		return (p.due(s) || s.anticipates) && next.Revision == p.successorRevision(s) && next.Role == p.successorRole(s)
	case old.Live() && next.Held() && !p.mayRelease(s):
		return false
	case p.awaitsMinimum(s) && next.CreatedIndex < p.newestUnplaced: // it could hold the room of the task for which it waits
		return false
	case p.outdated(s) && next.Revision == p.svc.GetTarget() && (!old.Leaves() || p.prepared(next)): // of the update; no drain waits for it
		return true
	case p.needsAvailable(next) && !p.counts(old): // whatever its revision
		return true
	case next.Revision != p.nextRevision(s) && (old == nil || next.Revision != old.Revision): // of another update
		return false
	case !old.Live(), old.Movable, next.Available(): // the slot has nothing better
		return true
	case old.Leaves(): // of a drain; it leaves its room to a later task of the service that has no node
		return next.CreatedIndex >= p.newestUnplaced
	}
	return s.anticipates || old == s.moved
}

// mayRelease reports whether the service and the node still allow the held successor of s to start. One from before a restore
// can have addresses that it may not use.
func (p *planner) mayRelease(s *plannedSlot) bool {
	next := s.Successor
	return p.successorRole(s) == roleHeld && !p.skipped(s) && !p.Nodes[next.Node].paused() && next.CreatedIndex > p.RestoredIndex
}

// overtaken reports whether the successor of an exclusive slot is about to take over from a newer task. It must not, because
// its fencing token is the lower one. Until then it pulls the image for the next successor.
func (p *planner) overtaken(s *plannedSlot) bool {
	old, next := s.Incumbent, s.Successor
	return p.Service.GetSpec().GetExclusive() && old != nil && old.CreatedIndex > next.CreatedIndex &&
		(next.Observed >= taskstate.Ready || next.Revision == p.nextRevision(s))
}

// restartWouldOvertake reports whether the incumbent of an exclusive slot is in a crash loop, and its restart would overtake the
// successor. The slot then waits for the successor. Otherwise a program that crashes faster than a task is prepared could never be updated.
func (p *planner) restartWouldOvertake(s *plannedSlot) bool {
	old := s.Incumbent
	return p.Service.GetSpec().GetExclusive() && old.EndedByItself() && old.EndsRepeatedly() && old.CreatedIndex < s.Successor.CreatedIndex
}

// abandonSuccessor evicts the successor of s.
func (s *plannedSlot) abandonSuccessor() {
	next := s.Successor
	s.stopping = s.stopping || next.Placed() && !next.Held()
	if next.Reason == phrase.AwaitsLoss { // after its removal, the attempt before it counts again
		s.Remembered = cmp.Or(s.Remembered, s.Attempt)
	}
	next.Class, s.Attempt, s.Successor = slot.Evicted, next, nil
}

// stillNeeded reports whether the wanted task t stays so. A task that ended by itself does until its slot gets the next one.
func (p *planner) stillNeeded(s *plannedSlot, t *Task) bool {
	switch t {
	case s.Incumbent, s.Successor:
		return t.Class == slot.Live || t.Class == slot.Dead
	case s.Attempt:
		retried := p.due(s) && t.Revision == p.successorRevision(s) || p.outdated(s) && t.Revision == p.svc.GetTarget()
		return retried && t.Class == slot.Dead && t.EndedByItself() && s.Successor == nil
	}
	return false
}

// create adds a new task to the plan of s. It replaces the task before it in the same role.
func (p *planner) create(s *plannedSlot, plan *SlotPlan, revision uint64, role modelv1.TaskRole) {
	plan.Create, plan.Role, plan.Memory = revision, role, p.reader.MemoryFor(&s.Slot, revision)
	plan.Interrupted = role == roleIncumbent && s.interrupted()
	if fallback := s.FallbackFor(revision); fallback != 0 && !p.finished(s.Incumbent) {
		plan.Memory = cmp.Or(plan.Memory, &modelv1.SlotMemory{})
		plan.Memory.FallbackRevision = fallback
	}
	before := s.Attempt
	if role == roleIncumbent {
		before = s.Incumbent
	}
	if before != nil {
		before.Class = slot.Evicted
	}
}

// finished reports whether the program of t has ended, and must not run again.
func (p *planner) finished(t *Task) bool { return p.reader.Exhausted(t) && !t.NeverStarted() }

func (plan *SlotPlan) shutdown(t *Task) {
	plan.Updates = append(plan.Updates, TaskUpdate{Task: t.ID, Desired: taskstate.Shutdown, Reason: t.StopReason, Interrupted: t.Interrupted})
}
