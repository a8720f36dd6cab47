package orchestrate

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// advanceUpdate starts an update that is due, or pauses, rolls back or completes the one in
// progress.
func (p *planner) advanceUpdate() {
	if p.svc.GetCurrent() == 0 && p.svc.GetTarget() != 0 && p.svc.GetUpdate() == nil {
		p.edit(func(s *modelv1.Service) { s.Current = s.GetTarget() }) // a new service
	}
	if p.svc.GetCurrent() != 0 && p.svc.GetTarget() != p.svc.GetCurrent() && !p.updating() && !p.paused() {
		p.edit(func(s *modelv1.Service) {
			s.Update = &modelv1.UpdateStatus{
				State: modelv1.UpdateState_UPDATE_STATE_UPDATING, StartedAt: p.now, Message: "update in progress"}
		})
	}
	if !p.updating() {
		return
	}
	if task := p.tooManyFailures(); task != nil {
		p.fail(task)
		return
	}
	p.complete()
}

// edit applies change to a copy of the service and classifies the slots again.
func (p *planner) edit(change func(*modelv1.Service)) {
	if p.svc == p.Service {
		p.svc = proto.CloneOf(p.Service)
	}
	change(p.svc)
	p.classify()
}

// tooManyFailures returns a failed task if the share of slots with a failure exceeds the
// update's maximum failure ratio, otherwise nil.
func (p *planner) tooManyFailures() *Task {
	var first *Task
	failed, total := 0, 0
	for i := range p.slots {
		s := &p.slots[i]
		if !s.wanted {
			continue
		}
		total++
		if s.failed != nil {
			failed++
			if first == nil {
				first = s.failed
			}
		}
	}
	if first == nil || float64(failed)/float64(total) <= p.config().GetMaxFailureRatio() {
		return nil
	}
	return first
}

// fail applies the failure action of the update after task t failed.
func (p *planner) fail(t *Task) {
	name := t.ID.String()
	what := fmt.Sprintf("task %s %s", name, failureText(t.Observed))
	back := rollingBack(p.svc)
	action := p.config().GetFailureAction()
	switch {
	case action == modelv1.FailureAction_FAILURE_ACTION_CONTINUE:
		p.complete()
	case back: // a rollback is never rolled back
		p.edit(func(s *modelv1.Service) {
			s.Update = p.status(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED, "rollback paused: "+what)
		})
	case action == modelv1.FailureAction_FAILURE_ACTION_ROLLBACK && p.svc.GetPrevious() != 0:
		p.edit(func(s *modelv1.Service) { startRollback(s, p.now, "update rolled back: "+what) })
	case action == modelv1.FailureAction_FAILURE_ACTION_ROLLBACK:
		p.edit(func(s *modelv1.Service) {
			s.Update = p.status(modelv1.UpdateState_UPDATE_STATE_PAUSED,
				"update paused: "+what+", and there is no revision to roll back to")
		})
	default:
		p.edit(func(s *modelv1.Service) {
			s.Update = p.status(modelv1.UpdateState_UPDATE_STATE_PAUSED, "update paused: "+what)
		})
	}
}

func failureText(s taskstate.State) string {
	switch s {
	case taskstate.Rejected:
		return "was rejected"
	case taskstate.Complete:
		return "completed, but should keep running"
	}
	return "failed"
}

// status returns the status of the update with another state and message.
func (p *planner) status(state modelv1.UpdateState, message string) *modelv1.UpdateStatus {
	return &modelv1.UpdateStatus{State: state, StartedAt: p.svc.GetUpdate().GetStartedAt(), Message: message}
}

// complete ends the update if it has handled every slot and the monitoring period of the
// last new task is over.
func (p *planner) complete() {
	var last int64
	for i := range p.slots {
		s := &p.slots[i]
		if s.wanted && p.skipped(s) {
			continue
		}
		if s.wanted && p.progress(s) != done || p.retries(s) || p.stopsOldTask(s) {
			return
		}
		last = max(last, s.triedAt)
	}
	switch {
	case p.monitors(last):
	case rollingBack(p.svc):
		p.end(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED, "rollback completed")
	default:
		p.end(modelv1.UpdateState_UPDATE_STATE_COMPLETED, "update completed")
	}
}

// monitors reports whether the monitoring period of a task that first ran at triedAt lasts, and sets the wake time. 0
// stands for no task.
func (p *planner) monitors(triedAt int64) bool {
	at := triedAt + p.config().GetMonitor()
	if triedAt == 0 || at <= p.now {
		return false
	}
	p.wakeAt(at)
	return true
}

// end ends the update, the rollback or the moves.
func (p *planner) end(state modelv1.UpdateState, message string) {
	u := p.status(state, message)
	u.CompletedAt = p.now
	p.edit(func(s *modelv1.Service) { s.Update, s.Current, s.Moves = u, s.GetTarget(), nil })
}

// stopsOldTask reports whether the slot has a task of another revision that should run until this
// plan or a later one stops it. If the update were complete before that is committed, the task
// could become the current one of its slot again and stay.
func (p *planner) stopsOldTask(s *slot) bool {
	return slices.ContainsFunc(s.tasks, func(t Task) bool {
		return t.Desired <= taskstate.Running && !taskstate.Terminal(t.Observed) && !p.hasTargetRevision(&t) &&
			(s.current == nil || t.ID != s.current.ID)
	})
}

// retries reports whether a start-first update will make another attempt in a slot whose
// old task still runs.
func (p *planner) retries(s *slot) bool {
	if s.current == nil || p.hasTargetRevision(s.current) {
		return false
	}
	t := s.newest
	if !p.hasTargetRevision(t) || !endedByItself(t) || t.Desired > taskstate.Running {
		return true
	}
	_, again := p.restartTime(s, t)
	return again
}
