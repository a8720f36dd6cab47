package orchestrate

import (
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// planSlot adds the changes that a wanted slot needs now to the answer.
func (p *planner) planSlot(s *slot) {
	plan := SlotPlan{Slot: s.number, Node: s.node}
	for i := range s.tasks {
		if u, ok := p.shutdownUnneeded(s, &s.tasks[i]); ok {
			plan.Updates = append(plan.Updates, u)
		}
	}
	switch {
	case s.current == nil:
		plan.Create = p.replacementRevision(s)
	case s.mayUpdate && p.startFirst() && !s.current.Node.IsZero():
		plan.Create = p.svc.GetTarget()
	case s.mayUpdate:
		plan.Updates = append(plan.Updates, p.shutdown(s.current, s.moveReason(s.current)))
		if s.current.Node.IsZero() && !s.stopping { // nothing to wait for
			plan.Create = p.svc.GetTarget()
		}
	case p.replacesOldTasks() && p.startFirst() && !p.hasTargetRevision(s.current) && s.wasTried():
		plan.Create = p.startFirstRevision(s)
	}
	if plan.Create != 0 && p.skipped(s) {
		plan.Create = 0
	}
	if plan.Create != 0 || (s.current != nil && (p.hasTargetRevision(s.current) || !p.replacesOldTasks())) {
		plan.Updates = append(plan.Updates, p.shutdownReplaced(s)...)
	}
	p.emit(plan)
}

// shutdownReplaced shuts down the tasks that ended by themselves and have a successor. The
// desired state SHUTDOWN marks them as replaced.
func (p *planner) shutdownReplaced(s *slot) []TaskUpdate {
	var out []TaskUpdate
	for i := range s.tasks {
		if t := &s.tasks[i]; t.Desired <= taskstate.Running && taskstate.Terminal(t.Observed) {
			why := ""
			if t == s.failedMove {
				why = failedMoveReason
			}
			out = append(out, p.shutdown(t, why))
		}
	}
	return out
}

// shutdownUnneeded returns the decision to shut down t if t must not run or is not needed.
func (p *planner) shutdownUnneeded(sl *slot, t *Task) (TaskUpdate, bool) {
	if t.Desired > taskstate.Running {
		return TaskUpdate{}, false
	}
	switch s, why := p.classifyTask(t); s {
	case lost, evicted:
		return p.shutdown(t, why), true
	case live:
		if t == sl.current {
			return TaskUpdate{}, false
		}
		if t == sl.outgoing && p.hasTargetRevision(sl.current) && sl.current.Observed != taskstate.Running {
			return TaskUpdate{}, false // start-first: the old task stays until the new one runs
		}
		return p.shutdown(t, sl.moveReason(t)), true
	}
	return TaskUpdate{}, false
}

func (p *planner) shutdown(t *Task, why string) TaskUpdate {
	return TaskUpdate{Task: t.ID, Desired: taskstate.Shutdown, Reason: why}
}

// replacementRevision returns the revision for a new task in a slot without a live one, or 0 for no
// task.
func (p *planner) replacementRevision(s *slot) uint64 {
	if s.stopping {
		return 0
	}
	t := s.newest
	if t == nil {
		if p.paused() && p.svc.GetCurrent() != 0 {
			return p.svc.GetCurrent() // the update to the target is paused
		}
		return p.svc.GetTarget()
	}
	revision := p.svc.GetTarget()
	if p.paused() {
		revision = t.Revision
	}
	if !endedByItself(t) || t.Desired > taskstate.Running {
		return revision
	}
	if s.mayUpdate || p.restartNow(s, t) {
		return revision
	}
	return 0
}

// startFirstRevision returns the target revision if a start-first update may make another attempt in
// a slot that still has its old task, otherwise 0.
func (p *planner) startFirstRevision(s *slot) uint64 {
	if t := s.newest; p.hasTargetRevision(t) && endedByItself(t) && t.Desired <= taskstate.Running && !p.restartNow(s, t) {
		return 0
	}
	return p.svc.GetTarget()
}

// restartNow reports whether t, which ended by itself, gets a successor now. If the
// successor is due later, restart sets the wake time.
func (p *planner) restartNow(s *slot, t *Task) bool {
	at, again := p.restartTime(s, t)
	if again && at > p.now {
		p.wakeAt(at)
		return false
	}
	return again
}

// RestartTime returns when the slot with the given tasks, oldest first, gets its next one. The last task
// has ended by itself. again is false if the restart policy of s allows no further task.
func RestartTime(s *modelv1.Service, slotTasks []Task) (at time.Time, again bool) {
	if len(slotTasks) == 0 {
		return time.Time{}, false
	}
	p := &planner{Situation: Situation{Service: s}, svc: s}
	nanos, again := p.restartTime(&slot{tasks: slotTasks}, &slotTasks[len(slotTasks)-1])
	return time.Unix(0, nanos), again
}

// restartTime returns whether t, which ended by itself, gets a successor, and at what time. The
// result does not depend on the current time.
func (p *planner) restartTime(s *slot, t *Task) (at int64, again bool) {
	switch p.condition() {
	case modelv1.RestartCondition_RESTART_CONDITION_NONE:
		return 0, false
	case modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE:
		if t.Observed == taskstate.Complete {
			return 0, false
		}
	}
	policy := p.Service.GetSpec().GetRestart()
	if most := policy.GetMaxAttempts(); most > 0 && uint64(p.countEnds(s, t, policy.GetWindow())) > most {
		return 0, false
	}
	return t.ObservedAt + p.restartDelay(), true
}

// countEnds counts the tasks in the slot that ended by themselves, including t. It starts
// after the last task of another revision. If window is not 0,
// it counts only ends within window before the end of t. The number of restarts is one less.
// A failed move does not count.
func (p *planner) countEnds(s *slot, t *Task, window int64) int {
	n := 0
	for i := len(s.tasks) - 1; i >= 0; i-- {
		o := &s.tasks[i]
		if o.Desired == taskstate.Remove || o.Reason == failedMoveReason {
			continue
		}
		if o.Revision != t.Revision {
			break
		}
		if endedByItself(o) && (window <= 0 || o.ObservedAt > t.ObservedAt-window) {
			n++
		}
	}
	return n
}

// condition returns the restart condition; the default is ANY.
func (p *planner) condition() modelv1.RestartCondition {
	if c := p.Service.GetSpec().GetRestart().GetCondition(); c != modelv1.RestartCondition_RESTART_CONDITION_UNSPECIFIED {
		return c
	}
	return modelv1.RestartCondition_RESTART_CONDITION_ANY
}

func (p *planner) restartDelay() int64 {
	if r := p.Service.GetSpec().GetRestart(); r != nil {
		return r.GetDelay()
	}
	return defaultDelay
}
