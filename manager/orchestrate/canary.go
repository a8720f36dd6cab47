package orchestrate

import (
	"cmp"
	"slices"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// SetCanaries sets the number of slots that may leave the current revision of s, which the caller must own and which must have
// an update. 0 promotes the target to all slots.
func SetCanaries(s *modelv1.Service, n uint64) {
	if n > s.GetCanaries() { // the new ones have not passed their monitoring
		s.Update.WaitsSince = 0
	}
	s.Canaries = n
}

// selectCanaries marks the slots that may leave the current revision. The choice follows from the tasks, so a slot that has left
// stays a canary. A surplus one counts until its removal is committed, because the plans of slots apply independently.
func (p *planner) selectCanaries() {
	if p.rollout.Canaries == 0 {
		return
	}
	var order []*plannedSlot
	for i := range p.slots {
		if s := &p.slots[i]; s.wanted || p.otherRevision(s.Incumbent, s.Successor, s.Attempt) != 0 {
			order = append(order, s)
		}
	}
	slices.SortStableFunc(order, func(a, b *plannedSlot) int {
		x, y := p.canaryRank(a), p.canaryRank(b)
		return slices.Compare(y[:], x[:])
	})
	for _, s := range order[:min(p.rollout.Canaries, uint64(len(order)))] {
		s.canary = true
	}
}

// canaryRank orders the slots, highest first: those that have left the current revision, those that have tried to, and those
// that can begin at once, of which the withdrawn ones interrupt nothing. Newer revisions come first, because an earlier update can have left slots behind.
func (p *planner) canaryRank(s *plannedSlot) [3]uint64 {
	rank := [3]uint64{p.otherRevision(s.Incumbent, s.Successor), p.otherRevision(s.Attempt)}
	if s.Incumbent == nil || p.serves(s.Incumbent) || s.interrupted() {
		rank[2] = 1
	}
	if s.Incumbent.Withdrawn() && p.observes(s.Incumbent) {
		rank[2] = 2
	}
	return rank
}

// otherRevision returns the newest revision of tasks that is not the current one, or 0. It skips nil.
func (p *planner) otherRevision(tasks ...*Task) (newest uint64) {
	for _, t := range tasks {
		if t != nil && t.Revision != p.svc.GetCurrent() {
			newest = max(newest, t.Revision)
		}
	}
	return newest
}

// spared reports whether s keeps its revision until the promotion.
func (p *planner) spared(s *plannedSlot) bool { return p.rollout.Canaries > 0 && !s.canary }

// spreadsTo reports whether s may take the target revision.
func (p *planner) spreadsTo(s *plannedSlot) bool { return p.rollout.SpreadsTarget && !p.spared(s) }

// updatedSlots returns the wanted slots that are not spared. The caller must not change the slice.
func (p *planner) updatedSlots() []*plannedSlot {
	if p.rollout.Canaries == 0 {
		return p.wanted
	}
	return slices.DeleteFunc(slices.Clone(p.wanted), p.spared)
}

// preferCanaries moves the canaries to the front of running slots, so that a scale down keeps them. Otherwise the update would
// replace the task of another slot.
func (p *planner) preferCanaries(slots []*plannedSlot) {
	if p.rollout.Canaries > 0 && p.rollout.InProgress {
		slices.SortStableFunc(slots, func(a, b *plannedSlot) int {
			return cmp.Compare(p.otherRevision(b.Incumbent), p.otherRevision(a.Incumbent))
		})
	}
}

// beginWait records that the canaries have passed their monitoring.
func (p *planner) beginWait() {
	if !p.rollout.AwaitsPromotion {
		p.editService(func(s *modelv1.Service) { s.Update.WaitsSince = p.now })
	}
}

// endWait records that a canary must pass its monitoring again, for example after the loss of its node.
func (p *planner) endWait() {
	if p.rollout.AwaitsPromotion {
		p.editService(func(s *modelv1.Service) { s.Update.WaitsSince = 0 })
	}
}
