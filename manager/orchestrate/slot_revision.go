package orchestrate

import (
	"cmp"

	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/taskstate"
)

// nextRevision returns the revision of a task that s gets outside the turns of an update: after a loss, in a drain or in a
// move. While an update lasts, a slot has the choice between its own revision and the target. It prefers the target if it trusts
// it, and takes the other one if only that can start. Only a successor can try a target without trust, because the old task
// then still serves.
func (p *planner) nextRevision(s *plannedSlot) uint64 {
	preferred, other := p.ownRevision(s), p.svc.GetTarget()
	switch {
	case preferred == other || !p.spreadsTo(s):
		return preferred
	case p.trustsTarget(s):
		preferred, other = other, preferred
	case !s.Incumbent.Leaves():
		return preferred
	}
	if !p.canStart(s, preferred) && p.canStart(s, other) {
		return other
	}
	return preferred
}

// successorRevision returns the revision of a new task in a handover.
func (p *planner) successorRevision(s *plannedSlot) uint64 {
	if p.outdated(s) && !s.Incumbent.Leaves() {
		return p.svc.GetTarget()
	}
	return p.nextRevision(s)
}

// ownRevision returns the revision of s. A new slot of a replicated service begins with the target, unless the update is paused
// or spares it.
func (p *planner) ownRevision(s *plannedSlot) uint64 {
	switch {
	case s.Incumbent != nil:
		return cmp.Or(p.fallback(s), s.Incumbent.Revision)
	case !p.spreadsTo(s) || p.global():
		return cmp.Or(p.svc.GetCurrent(), p.svc.GetTarget())
	}
	return p.svc.GetTarget()
}

// fallback returns the revision to which s returns, or 0. It does if an update is paused, and no program has started in
// the slot since a task of that revision was stopped.
func (p *planner) fallback(s *plannedSlot) uint64 {
	t := s.Incumbent
	if !p.rollout.Paused || p.rollout.Kind != rollout.Update || t.Observed != taskstate.Rejected || !t.NeverStarted() {
		return 0
	}
	if revision := t.Memory.GetFallbackRevision(); !p.lacksPins(revision) && !p.spared(s) {
		return revision
	}
	return 0
}

// trustsTarget reports whether the target has run and has not failed in s, or s has no better choice.
func (p *planner) trustsTarget(s *plannedSlot) bool {
	if s.Incumbent == nil || p.rollout.Kind == rollout.Rollback || p.lacksPins(s.Incumbent.Revision) {
		return true
	}
	return (p.proven || !p.rollout.InProgress) && len(s.Failures(p.svc.GetTarget())) == 0
}

// canStart reports whether a task of the revision has or finds a node for s, and the last attempt with it has not failed.
func (p *planner) canStart(s *plannedSlot, revision uint64) bool {
	switch {
	case p.global():
		return !p.refuses(s, revision)
	case s.Successor.Placed() && s.Successor.Revision == revision:
		return true
	case s.Attempt.EndedByItself() && s.Attempt.Revision == revision, p.lacksPins(revision):
		return false
	}
	return p.prospect(s.Incumbent, revision) == HasNode
}

// lacksPins reports whether a task of the revision could start without the data that the target pins.
func (p *planner) lacksPins(revision uint64) bool { return p.PinsAnew != nil && p.PinsAnew(revision) }
