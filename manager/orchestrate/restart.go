package orchestrate

import (
	"cmp"
	"time"

	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// defaultDelay applies if the service record has no restart policy. Normally package control fills in the policy.
const defaultDelay = int64(5 * time.Second)

// restart gives a slot without a live incumbent its next one, when the restart policy allows that.
func (p *planner) restart(s *slot, plan *SlotPlan) {
	old, revision := s.incumbent, p.nextRevision(s)
	switch {
	case p.refuses(s, revision):
	case s.stopping:
		if t := s.attempt; t != nil && t.held() && t.class == evicted && s.successor == nil && p.rollout.Role == roleHeld {
			p.create(s, plan, revision, roleHeld) // the handover was too far advanced to end, and the slot must keep its room
		}
	case old.endedByItself() && old.wanted():
		if at, again := p.restartTime(old); again && p.reached(at) {
			p.create(s, plan, revision, roleIncumbent)
		}
	default:
		p.create(s, plan, revision, roleIncumbent)
	}
}

// deferReplacements finds the tasks that have waited for a node, and would now start beside another task of their slot. None
// waits for a node with a condition, which may never confirm the stop.
func (p *planner) deferReplacements() {
	if p.rollout.Role == roleOverlapping && !servicemode.IsJob(p.svc.GetSpec()) {
		return
	}
	for i := range p.slots {
		if s := &p.slots[i]; s.stopping && !s.onFaultyNode && s.incumbent.live() && !s.incumbent.placed() {
			p.result.Deferred = append(p.result.Deferred, s.incumbent.ID)
		}
	}
}

// RestartTime returns when the slot with the given tasks, oldest first, gets its next one. The last task
// has ended by itself. again is false if the restart policy of s allows no further task.
func RestartTime(s *modelv1.Service, slotTasks []Task) (at time.Time, again bool) {
	if len(slotTasks) == 0 {
		return time.Time{}, false
	}
	p := &planner{Situation: Situation{Service: s}, svc: s}
	p.inferUnstored(slotTasks)
	nanos, again := p.restartTime(&slotTasks[len(slotTasks)-1])
	return time.Unix(0, nanos), again
}

// restartTime returns whether t, which ended by itself, gets a next task, and at what time. The
// result does not depend on the current time.
func (p *planner) restartTime(t *Task) (at int64, again bool) {
	switch p.restartCondition() {
	case modelv1.RestartCondition_RESTART_CONDITION_NONE:
		return 0, false
	case modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE:
		if t.Observed == taskstate.Complete {
			return 0, false
		}
	}
	policy, memory := p.Service.GetSpec().GetRestart(), p.recall(t)
	ends := memory.GetEnds()
	if policy.GetWindow() > 0 {
		ends = uint64(len(memory.GetEndTimes()))
	}
	if most := policy.GetMaxAttempts(); most > 0 && ends > most {
		return 0, false
	}
	return t.ObservedAt + restartDelay(policy, memory.GetShortRuns()), true
}

// exhausted reports whether t has ended by itself, and the restart policy allows no next task.
func (p *planner) exhausted(t *Task) bool {
	if !t.endedByItself() {
		return false
	}
	_, again := p.restartTime(t)
	return !again
}

// restartDelay returns the delay after the given number of short runs in a row.
func restartDelay(policy *modelv1.RestartPolicy, shortRuns uint32) int64 {
	if policy == nil {
		return defaultDelay
	}
	delay, most := policy.GetDelay(), policy.GetMaxDelay()
	for ; shortRuns > 1 && delay < most; shortRuns-- {
		delay += min(cmp.Or(delay, int64(time.Second)), most-delay)
	}
	return delay
}

// restartCondition returns the restart condition; the default is ANY.
func (p *planner) restartCondition() modelv1.RestartCondition {
	return cmp.Or(p.Service.GetSpec().GetRestart().GetCondition(), modelv1.RestartCondition_RESTART_CONDITION_ANY)
}
