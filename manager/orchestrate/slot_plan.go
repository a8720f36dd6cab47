package orchestrate

import (
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// planSlot adds the changes that a wanted slot needs now to the answer.
func (p *planner) planSlot(v *slot) {
	m := SlotPlan{Slot: v.number, Node: v.node}
	for i := range v.tasks {
		if d, ok := p.shutdownUnneeded(v, &v.tasks[i]); ok {
			m.Updates = append(m.Updates, d)
		}
	}
	switch {
	case v.current == nil:
		m.Create = p.replacementRevision(v)
	case v.mayUpdate && p.startFirst() && !v.current.Node.IsZero():
		m.Create = p.svc.GetTarget()
	case v.mayUpdate:
		m.Updates = append(m.Updates, p.shutdown(v.current, v.moveReason(v.current)))
		if v.current.Node.IsZero() && !v.stopping { // nothing to wait for
			m.Create = p.svc.GetTarget()
		}
	case p.replacesOldTasks() && p.startFirst() && !p.hasTargetRevision(v.current) && v.wasTried():
		m.Create = p.startFirstRevision(v)
	}
	if m.Create != 0 && p.skipped(v) {
		m.Create = 0
	}
	if m.Create != 0 || (v.current != nil && (p.hasTargetRevision(v.current) || !p.replacesOldTasks())) {
		m.Updates = append(m.Updates, p.shutdownReplaced(v)...)
	}
	p.emit(m)
}

// shutdownReplaced shuts down the tasks that ended by themselves and have a successor. The
// desired state SHUTDOWN marks them as replaced.
func (p *planner) shutdownReplaced(v *slot) []TaskUpdate {
	var out []TaskUpdate
	for i := range v.tasks {
		if t := &v.tasks[i]; t.Desired <= taskstate.Running && taskstate.Terminal(t.Observed) {
			why := ""
			if t == v.failedMove {
				why = failedMoveReason
			}
			out = append(out, p.shutdown(t, why))
		}
	}
	return out
}

// shutdownUnneeded returns the decision to shut down t if t must not run or is not needed.
func (p *planner) shutdownUnneeded(v *slot, t *Task) (TaskUpdate, bool) {
	if t.Desired > taskstate.Running {
		return TaskUpdate{}, false
	}
	switch s, why := p.classifyTask(t); s {
	case lost, evicted:
		return p.shutdown(t, why), true
	case live:
		if t == v.current {
			return TaskUpdate{}, false
		}
		if t == v.outgoing && p.hasTargetRevision(v.current) && v.current.Observed != taskstate.Running {
			return TaskUpdate{}, false // start-first: the old task stays until the new one runs
		}
		return p.shutdown(t, v.moveReason(t)), true
	}
	return TaskUpdate{}, false
}

func (p *planner) shutdown(t *Task, why string) TaskUpdate {
	return TaskUpdate{Task: t.ID, Desired: taskstate.Shutdown, Reason: why}
}

// replacementRevision returns the revision for a new task in a slot without a live one, or 0 for no
// task.
func (p *planner) replacementRevision(v *slot) uint64 {
	if v.stopping {
		return 0
	}
	t := v.newest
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
	if v.mayUpdate || p.restartNow(v, t) {
		return revision
	}
	return 0
}

// startFirstRevision returns the target revision if a start-first update may make another attempt in
// a slot that still has its old task, otherwise 0.
func (p *planner) startFirstRevision(v *slot) uint64 {
	if t := v.newest; p.hasTargetRevision(t) && endedByItself(t) && t.Desired <= taskstate.Running && !p.restartNow(v, t) {
		return 0
	}
	return p.svc.GetTarget()
}

// restartNow reports whether t, which ended by itself, gets a successor now. If the
// successor is due later, restart sets the wake time.
func (p *planner) restartNow(v *slot, t *Task) bool {
	at, again := p.restartTime(v, t)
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
func (p *planner) restartTime(v *slot, t *Task) (at int64, again bool) {
	switch p.condition() {
	case modelv1.RestartCondition_RESTART_CONDITION_NONE:
		return 0, false
	case modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE:
		if t.Observed == taskstate.Complete {
			return 0, false
		}
	}
	policy := p.Service.GetSpec().GetRestart()
	if most := policy.GetMaxAttempts(); most > 0 && uint64(p.countEnds(v, t, policy.GetWindow())) > most {
		return 0, false
	}
	return t.ObservedAt + p.restartDelay(), true
}

// countEnds counts the tasks in the slot that ended by themselves, including t. It starts
// after the last task of another revision. If window is not 0,
// it counts only ends within window before the end of t. The number of restarts is one less.
// A failed move does not count.
func (p *planner) countEnds(v *slot, t *Task, window int64) int {
	n := 0
	for i := len(v.tasks) - 1; i >= 0; i-- {
		o := &v.tasks[i]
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
