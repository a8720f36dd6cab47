package orchestrate

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
)

// This file has the rule for the last available task, which applies without a setting. It is weaker than a minimum of 1: the
// successor starts first where that is safe, and a drain is neither refused nor kept beyond its deadline.

// keepsLast reports whether planned work must not stop t if t is the last available task. An update without a limit for the
// parallelism is a request to stop all tasks together.
func (p *planner) keepsLast(t *Task) bool {
	takesTurns := p.rollout.Policy.GetParallelism() > 0 || t.Leaves()
	return takesTurns && !p.Service.GetSpec().GetMayStopLastTask() && p.hasSeveralReplicas()
}

// hasSeveralReplicas reports whether another task can serve while one is replaced. A global service does not wait for the nodes
// that its update skips, unless they still run a task.
func (p *planner) hasSeveralReplicas() bool {
	if !p.global() {
		return p.replicas() > 1
	}
	n := 0
	for _, s := range p.wanted {
		if !p.skipped(s) || s.Incumbent.Runs() && !p.Nodes[s.node].down() {
			if n++; n > 1 {
				return true
			}
		}
	}
	return false
}

// required returns the number of available tasks that the stop of t should leave.
func (p *planner) required(t *Task) uint64 {
	if p.keepsLast(t) {
		return max(p.minimum(), 1)
	}
	return p.minimum()
}

// needsAvailable reports whether the successor t is available, and the minimum may need it or no incumbent is available.
func (p *planner) needsAvailable(t *Task) bool {
	return p.counts(t) && (p.minimum() > 0 || p.available() == 0 && p.keepsLast(t))
}

// findLast sets isLast and overlaps in the slot of the last available task. A service with a minimum keeps the order of its policy.
func (p *planner) findLast() {
	if available, returning := p.countAvailable(); available != 1 || returning > 0 {
		return
	}
	s := p.wanted[slices.IndexFunc(p.wanted, func(s *plannedSlot) bool { return p.counts(s.Incumbent) })]
	s.isLast = p.keepsLast(s.Incumbent)
	keepsOrder := p.rollout.Role == roleOverlapping || p.minimum() > 0 || p.global() || p.Service.GetSpec().GetExclusive()
	s.overlaps = s.isLast && !keepsOrder && p.MayOverlap != nil && p.MayOverlap(s.Incumbent.ID)
}

// lacksRoomToOverlap reports whether the last available task waits, because no node takes its successor while it runs.
func (s *plannedSlot) lacksRoomToOverlap() bool {
	return s.overlaps && s.Successor != nil && !s.Successor.Placed()
}

// triesSuccessor reports whether the last available task stays beside its running successor, and sets the wake time. A new revision
// must first run for the monitoring time, because a program without a health check is available until it crashes.
func (p *planner) triesSuccessor(s *plannedSlot) bool {
	return s.overlaps && s.Successor.Revision != s.Incumbent.Revision && (p.monitors(s.Successor.RanAt) || p.closesPort(s.Successor))
}

// awaitsProof reports whether t stays although other tasks are available, because these have a target revision that has not run for
// the monitoring time yet.
func (p *planner) awaitsProof(t *Task) bool {
	isFormer := func(o *Task) bool { return p.counts(o) && o.Revision != p.svc.GetTarget() }
	if p.proven || !p.rollout.InProgress || !isFormer(t) || t.Leaves() || !p.keepsLast(t) {
		return false
	}
	hasTarget := false
	for _, s := range p.wanted {
		if s.Incumbent != t && isFormer(s.Incumbent) {
			return false
		}
		hasTarget = hasTarget || s.Incumbent != t && p.counts(s.Incumbent)
	}
	return hasTarget
}

// awaitsSteadyTask reports whether t stays on a node that it must leave, because no other task has run for the monitoring time, and sets
// the wake time. A program that has run for weeks can be unable to start, for example without a server that it needs only then.
func (p *planner) awaitsSteadyTask(t *Task) bool {
	isSteady := func(o *Task) bool { return o != t && p.counts(o) && !p.monitors(o.RanAt) }
	return t.Leaves() && p.counts(t) && p.keepsLast(t) &&
		!slices.ContainsFunc(p.wanted, func(s *plannedSlot) bool { return isSteady(s.Incumbent) || isSteady(s.Successor) })
}

// keepExcludedSlots keeps the serving tasks of a global service on the nodes that only the constraints of its target exclude, while
// no other task can take over.
func (p *planner) keepExcludedSlots() {
	if p.rollout.Policy.GetParallelism() == 0 || p.Service.GetSpec().GetMayStopLastTask() {
		return
	}
	var excluded []*plannedSlot
	for i := range p.slots {
		switch s, t := &p.slots[i], p.slots[i].Incumbent; {
		case !p.counts(t) || t.Leaves():
		case !s.wanted:
			excluded = append(excluded, s)
		case t.Revision != p.svc.GetTarget() || p.proves(t):
			return
		}
	}
	for _, s := range excluded {
		s.wanted = len(excluded) > 1
	}
}

// mayLingerAsLast reports whether t, which does not wait for a successor, stays on its node n if it is the last available task. It
// then waits for another slot until the deadline, and the call sets the wake time.
func (p *planner) mayLingerAsLast(t *Task, n Node) bool {
	applies := p.Service.GetSpec().GetReplicated().GetReplicas() > 1 && !p.Service.GetSpec().GetMayStopLastTask()
	return applies && !n.Forced && p.mayServe(t) && !p.reached(n.LeaveBy)
}

// hasAllSlots reports whether each slot has its task on the node. If those tasks cannot move, the last one has nothing to wait for.
func (p *planner) hasAllSlots(node id.ID) bool {
	return !slices.ContainsFunc(p.wanted, func(s *plannedSlot) bool { return s.Incumbent == nil || s.Incumbent.Node != node })
}
