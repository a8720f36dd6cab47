package orchestrate

import (
	"cmp"

	"github.com/skep-project/skep/internal/rollout"
)

// nextRevision returns the revision of a task that s gets outside the turns of an update: after a loss, in a drain or in a
// move. While an update lasts, a slot has the choice between its own revision and the target. It prefers the target if it trusts
// it, and takes the other one if only that can start. Only a successor can try a target without trust, because the old task
// then still serves.
func (p *planner) nextRevision(s *slot) uint64 {
	preferred, other := p.ownRevision(s), p.svc.GetTarget()
	switch {
	case preferred == other || !p.rollout.SpreadsTarget:
		return preferred
	case p.trustsTarget(s):
		preferred, other = other, preferred
	case !s.incumbent.leaves():
		return preferred
	}
	if !p.canStart(s, preferred) && p.canStart(s, other) {
		return other
	}
	return preferred
}

// successorRevision returns the revision of a new task in a handover.
func (p *planner) successorRevision(s *slot) uint64 {
	if p.outdated(s) && !s.incumbent.leaves() {
		return p.svc.GetTarget()
	}
	return p.nextRevision(s)
}

// ownRevision returns the revision of s. A new slot of a replicated service begins with the target, unless the update is paused.
func (p *planner) ownRevision(s *slot) uint64 {
	switch {
	case s.incumbent != nil:
		return s.incumbent.Revision
	case !p.rollout.SpreadsTarget || p.global():
		return cmp.Or(p.svc.GetCurrent(), p.svc.GetTarget())
	}
	return p.svc.GetTarget()
}

// trustsTarget reports whether the target has run and has not failed in s, or s has no better choice.
func (p *planner) trustsTarget(s *slot) bool {
	if s.incumbent == nil || p.rollout.Kind == rollout.Rollback || p.lacksPins(s.incumbent.Revision) {
		return true
	}
	return (p.proven || !p.rollout.InProgress) && len(s.failures(p.svc.GetTarget())) == 0
}

// canStart reports whether a task of the revision has or finds a node for s, and the last attempt with it has not failed.
func (p *planner) canStart(s *slot, revision uint64) bool {
	switch {
	case p.global():
		return !p.refuses(s, revision)
	case s.successor.placed() && s.successor.Revision == revision:
		return true
	case s.attempt.endedByItself() && s.attempt.Revision == revision, p.lacksPins(revision):
		return false
	}
	return p.prospect(s.incumbent, revision) == HasNode
}

// lacksPins reports whether a task of the revision could start without the data that the target pins.
func (p *planner) lacksPins(revision uint64) bool { return p.PinsAnew != nil && p.PinsAnew(revision) }
