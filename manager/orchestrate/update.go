package orchestrate

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// defaultMonitor and defaultDelay apply if the service record has no policy. Normally
// package control fills in the policy.
const (
	defaultMonitor = 5_000_000_000
	defaultDelay   = 5_000_000_000
)

// classify derives the state of every wanted slot from its tasks.
func (p *planner) classify() {
	for i := range p.slots {
		if s := &p.slots[i]; s.wanted {
			p.classifySlot(s)
		}
	}
}

func (p *planner) classifySlot(sl *slot) {
	sl.newest, sl.current, sl.outgoing, sl.tried, sl.failed = nil, nil, nil, nil, nil
	sl.running, sl.stopping, sl.onFaultyNode, sl.triedAt = false, false, false, 0
	for i := range sl.tasks {
		t := &sl.tasks[i]
		s, _ := p.classifyTask(t)
		sl.onFaultyNode = sl.onFaultyNode || s >= stopping && p.Nodes[t.Node].Condition != ""
		switch s {
		case stopping, evicted:
			sl.stopping = true
		case live:
			sl.running = sl.running || t.Observed == taskstate.Running
			if sl.current == nil || p.preferred(t, sl.current) {
				sl.current = t
			}
			if !p.hasTargetRevision(t) && (sl.outgoing == nil || p.preferred(t, sl.outgoing)) {
				sl.outgoing = t
			}
		}
		if t.Desired < taskstate.Remove {
			if sl.newest == nil || t.Desired <= taskstate.Running || sl.newest.Desired > taskstate.Running {
				sl.newest = t
			}
			p.recordAttempt(sl, t)
		}
	}
}

// preferred reports whether the live task a should hold the slot instead of b, which is
// older. It prefers the target revision, then the task that has progressed further, then
// the older.
func (p *planner) preferred(a, b *Task) bool {
	if p.givesWay(a) != p.givesWay(b) && a.Node.IsZero() != b.Node.IsZero() {
		return p.givesWay(b)
	}
	if af, bf := p.hasTargetRevision(a), p.hasTargetRevision(b); af != bf {
		return af
	}
	return a.Observed > b.Observed
}

// givesWay reports whether t leaves its slot to a live task that has a node. So a successor that found no room under
// start-first ends when the order becomes stop-first, and the slot begins again in that order.
func (p *planner) givesWay(t *Task) bool {
	return t.Node.IsZero() && p.updating() && !p.startFirst()
}

// hasTargetRevision reports whether t belongs to the target revision.
func (p *planner) hasTargetRevision(t *Task) bool { return t.Revision == p.svc.GetTarget() }

// recordAttempt records t as an attempt of the current update.
func (p *planner) recordAttempt(s *slot, t *Task) {
	if !p.hasTargetRevision(t) || t.CreatedAt < p.svc.GetUpdate().GetStartedAt() {
		return
	}
	if s.tried == nil && (t.Observed == taskstate.Running || endedByItself(t) && !p.endedUnderStartFirst(s, t)) {
		s.tried, s.triedAt = t, max(t.ObservedAt, 1)
	}
	if s.failed == nil && p.failedItself(t) {
		s.failed = t
	}
}

// endedUnderStartFirst reports whether the order is stop-first, and t is from before the old task of its slot was stopped. So
// after a change of the order, a slot counts towards the parallelism again, although an attempt has failed there.
func (p *planner) endedUnderStartFirst(s *slot, t *Task) bool {
	return !p.startFirst() && slices.ContainsFunc(s.tasks, func(old Task) bool {
		return !p.hasTargetRevision(&old) && old.Desired == taskstate.Shutdown && old.DesiredAt > t.CreatedAt && !endedByItself(&old)
	})
}

// endedByItself reports whether t ended before a manager asked it to stop. The state SHUTDOWN
// proves such a request, also if package dispatch made it because the container must never
// run again. Log time can stand still, so both times can be equal.
func endedByItself(t *Task) bool {
	switch {
	case !taskstate.Terminal(t.Observed), t.Observed == taskstate.Orphaned, t.Observed == taskstate.Shutdown, t.HostLost:
		return false
	case t.Desired <= taskstate.Running:
		return true
	}
	return t.ObservedAt <= t.DesiredAt
}

// failedItself reports whether the end of t counts as a failure of the update. If the
// restart condition is ANY, a task that completes has failed too. So has a new task during moves, because
// it replaces one that ran.
func (p *planner) failedItself(t *Task) bool {
	if !endedByItself(t) {
		return false
	}
	return t.Observed != taskstate.Complete || p.condition() == modelv1.RestartCondition_RESTART_CONDITION_ANY ||
		len(p.svc.GetMoves()) > 0 && t.CreatedAt >= p.svc.GetUpdate().GetStartedAt()
}

// updating reports whether an update or a rollback is in progress.
func (p *planner) updating() bool {
	s := p.svc.GetUpdate().GetState()
	return s == modelv1.UpdateState_UPDATE_STATE_UPDATING || s == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED
}

// replacesOldTasks reports whether tasks of other revisions get successors of the target revision.
// For a global service, this continues after the update for nodes that accepted no tasks during
// it. They do not change the update status.
func (p *planner) replacesOldTasks() bool { return p.updating() || p.global() && !p.paused() }

// paused reports whether an update or a rollback is paused.
func (p *planner) paused() bool {
	s := p.svc.GetUpdate().GetState()
	return s == modelv1.UpdateState_UPDATE_STATE_PAUSED || s == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED
}

// config returns the policy of the current update or rollback.
func (p *planner) config() *modelv1.UpdateConfig {
	c := p.Service.GetSpec().GetUpdate()
	if rollingBack(p.svc) {
		c = p.Service.GetSpec().GetRollback()
	}
	if c == nil {
		return &modelv1.UpdateConfig{Parallelism: 1, Monitor: defaultMonitor}
	}
	return c
}

func rollingBack(s *modelv1.Service) bool {
	switch s.GetUpdate().GetState() {
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED:
		return true
	}
	return false
}

// startFirst reports whether the new task starts before the old one stops.
func (p *planner) startFirst() bool {
	return p.config().GetOrder() == modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST && !p.Service.GetSpec().GetExclusive()
}

// progress is the progress of an update in one slot.
type progress uint8

const (
	notStarted progress = iota // still has another revision
	inProgress                 // old task stopped, or new task has not run yet
	done
)

// progress returns the progress of the update in the slot.
func (p *planner) progress(s *slot) progress {
	switch {
	case s.current != nil && p.hasTargetRevision(s.current):
		return p.successorProgress(s)
	case s.wasTried() && (s.current == nil || p.startFirst()):
		return done // the new task failed; the restart policy decides now
	case s.current != nil:
		return notStarted
	case s.newest != nil && !s.stopping && endedByItself(s.newest):
		// The revision of an update is new, so its tasks that are older than its present state were made before a pause.
		// The tasks of a rollback can be from before its start.
		continued := p.svc.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_UPDATING
		if !p.hasTargetRevision(s.newest) || continued && p.failedItself(s.newest) {
			return notStarted
		}
		return done // ended before the update began
	}
	return inProgress
}

// successorProgress returns the progress in a slot whose current task is the new one.
func (p *planner) successorProgress(s *slot) progress {
	runs := s.current.Observed == taskstate.Running
	if !runs && !s.wasTried() || runs && p.startFirst() && s.outgoing != nil && s.outgoing != s.current {
		return inProgress
	}
	return done
}

// wasTried reports whether a task of this update has run or ended in the slot.
func (s *slot) wasTried() bool { return s.triedAt != 0 }

// skipped reports whether the update must skip the slot for now, because its node
// accepts no new tasks.
func (p *planner) skipped(s *slot) bool {
	return p.global() && !p.acceptsTasks(s.node, len(s.tasks) == 0)
}

// selectUpdates marks the slots that the update may change now, limited by its parallelism.
// Slots that a node with a condition delays do not count for slots on other nodes.
func (p *planner) selectUpdates(progressOf func(*slot) progress) {
	if !p.replacesOldTasks() {
		return
	}
	var candidates []*slot
	busy, heldUp := 0, 0
	pause := p.pauseAfter()
	for i := range p.slots {
		s := &p.slots[i]
		if !s.wanted || p.skipped(s) {
			continue
		}
		switch progressOf(s) {
		case notStarted:
			candidates = append(candidates, s)
		case inProgress:
			if s.onFaultyNode {
				heldUp++
			} else {
				busy++
			}
		case done:
			if p.updating() && s.wasTried() && pause > 0 && s.triedAt+pause > p.now {
				busy++
				if p.config().GetParallelism() > 0 {
					p.wakeAt(s.triedAt + pause)
				}
			}
		}
	}
	slices.SortStableFunc(candidates, func(a, b *slot) int { return cmp.Compare(a.updatePriority(), b.updatePriority()) })
	free := len(candidates)
	if par := p.config().GetParallelism(); par > 0 {
		free = int(min(par, maxReplicas)) - busy
	}
	for _, s := range candidates {
		if s.onFaultyNode && p.config().GetParallelism() > 0 {
			free, heldUp = free-heldUp, 0
		}
		if free <= 0 {
			return
		}
		s.mayUpdate = true
		free--
	}
}

// pauseAfter returns how long a slot counts as in progress after its new task first ran,
// in nanoseconds.
func (p *planner) pauseAfter() int64 {
	c := p.config()
	if c.GetWait() != modelv1.UpdateWait_UPDATE_WAIT_MONITORED || c.GetFailureAction() == modelv1.FailureAction_FAILURE_ACTION_CONTINUE {
		return c.GetDelay()
	}
	return max(c.GetDelay(), c.GetMonitor())
}

// updatePriority returns the position of a slot in the update order; lower goes first. Slots that
// do not run come first, because their update interrupts nothing. Slots whose task finds
// no node come late: the new task may find none either and block the update. Slots on a
// node with a condition come last, because the node may be unable to stop the task.
func (s *slot) updatePriority() int {
	switch {
	case s.onFaultyNode:
		return 3
	case s.running:
		return 1
	case s.current != nil && s.current.Node.IsZero():
		return 2
	}
	return 0
}
