package orchestrate

import (
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/slot"
)

// restart gives a slot without a live incumbent its next one, when the restart policy allows that.
func (p *planner) restart(s *plannedSlot, plan *SlotPlan) {
	old, revision := s.Incumbent, p.nextRevision(s)
	switch {
	case p.refuses(s, revision):
	case s.stopping:
		if t := s.Attempt; t != nil && t.Held() && t.Class == slot.Evicted && s.Successor == nil && p.rollout.Role == roleHeld {
			p.create(s, plan, revision, roleHeld) // the handover was too far advanced to end, and the slot must keep its room
		}
	case old.EndedByItself() && old.Wanted() && p.fallback(s) == 0:
		if at, again := p.reader.RestartTime(old); again && p.reached(at) {
			p.create(s, plan, revision, roleIncumbent)
		}
	default:
		p.create(s, plan, revision, roleIncumbent)
	}
}

// deferReplacements finds the tasks that have waited for a node, and would now start beside another task of their slot.
func (p *planner) deferReplacements() {
	if p.rollout.Role == roleOverlapping && !servicemode.IsJob(p.svc.GetSpec()) {
		return
	}
	for i := range p.slots {
		if s := &p.slots[i]; s.stopping && s.Incumbent.Live() && !s.Incumbent.Placed() {
			p.result.Deferred = append(p.result.Deferred, s.Incumbent.ID)
		}
	}
}
