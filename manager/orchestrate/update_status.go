package orchestrate

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// advanceUpdate starts an update that is due, or pauses, rolls back or completes the one in
// progress.
func (p *planner) advanceUpdate() {
	switch {
	case p.svc.GetTarget() == p.svc.GetCurrent(), p.rollout.InProgress, p.rollout.Paused:
	case p.svc.GetCurrent() == 0:
		p.editService(func(s *modelv1.Service) { s.Current = s.GetTarget() }) // a new service
	default:
		p.editService(func(s *modelv1.Service) {
			s.Update = &modelv1.UpdateStatus{
				State: modelv1.UpdateState_UPDATE_STATE_UPDATING, StartedAt: p.now, Message: "update in progress"}
		})
	}
	if !p.rollout.InProgress {
		return
	}
	p.judgeUpdate()
	if t := p.tooManyFailures(); t != nil {
		p.fail(t)
	} else {
		p.complete()
	}
}

// judgeUpdate finds the failures of the update, and the evidence that its revision can run.
func (p *planner) judgeUpdate() {
	p.proven = p.svc.GetUpdate().GetProvenAt() != 0
	for _, s := range p.wanted {
		s.failure = p.firstFailure(s.tasks)
		p.proven = p.proven || p.proves(s.Incumbent) || p.proves(s.Attempt)
	}
	if p.proven && p.svc.GetUpdate().GetProvenAt() == 0 {
		p.editService(func(s *modelv1.Service) { s.Update.ProvenAt = p.now })
	}
}

// proves reports whether t has the target revision, and has run for the monitoring time or completed without a failure.
func (p *planner) proves(t *Task) bool {
	switch monitor := p.rollout.Policy.GetMonitor(); {
	case t == nil || t.Revision != p.svc.GetTarget():
		return false
	case t.EndedByItself():
		return !p.failed(t) || t.RanAt != 0 && t.ObservedAt-t.RanAt >= monitor
	default:
		return p.serves(t) && !p.closesPort(t) && p.reached(t.RanAt+monitor)
	}
}

// tooManyFailures returns a failed task if the share of slots with a failure exceeds what the update policy
// tolerates, otherwise nil. Spared slots do not count.
func (p *planner) tooManyFailures() (first *Task) {
	failed, slots := 0, p.updatedSlots()
	for _, s := range slots {
		if s.failure != nil {
			failed, first = failed+1, cmp.Or(first, s.failure)
		}
	}
	c := p.rollout.Policy
	if c.GetFailureAction() == modelv1.FailureAction_FAILURE_ACTION_CONTINUE || float64(failed)/float64(len(slots)) <= c.GetMaxFailureRatio() {
		return nil
	}
	return first
}

// fail pauses the update or rolls it back, after task t failed. A rollback is never rolled back.
func (p *planner) fail(t *Task) {
	what := fmt.Sprintf("task %s %s", t.ID, failureText(t))
	switch {
	case p.rollout.Kind == rollout.Rollback:
		p.setStatus(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED, phrase.RollbackPaused.With(what))
	case p.rollout.Policy.GetFailureAction() != modelv1.FailureAction_FAILURE_ACTION_ROLLBACK:
		p.setStatus(modelv1.UpdateState_UPDATE_STATE_PAUSED, phrase.UpdatePaused.With(what))
	case p.svc.GetPrevious() == 0:
		p.setStatus(modelv1.UpdateState_UPDATE_STATE_PAUSED, phrase.UpdatePaused.With(what+", and there is no revision to roll back to"))
	default:
		p.editService(func(s *modelv1.Service) { startRollback(s, p.now, phrase.UpdateRolledBack.With(what)) })
		p.result.RollbackCause = what
		p.judgeUpdate()
	}
}

func failureText(t *Task) string {
	if !t.EndedByItself() { // a failure without an end
		if t.FailsCheck() {
			return "was withdrawn"
		}
		return "listens on a published port only on loopback"
	}
	switch t.Observed {
	case taskstate.Rejected:
		return "was rejected"
	case taskstate.Complete:
		return "completed, but should keep running"
	}
	return "failed"
}

func (p *planner) setStatus(state modelv1.UpdateState, message string) {
	p.editService(func(s *modelv1.Service) { s.Update.State, s.Update.Message, s.Update.WaitsSince = state, message, 0 })
}

// complete ends the update when it has handled every slot, and the monitoring time of the last new task is over. Without
// evidence, the update lasts while a task can still give it, and then fails. An update with canaries waits instead of ending.
func (p *planner) complete() {
	var last, behind int64
	var failure *Task
	slots := p.updatedSlots()
	for _, s := range slots {
		if failure = cmp.Or(failure, s.failure); p.skipped(s) {
			continue
		}
		if now := p.updateProgress(s); now != done && (now != postponed || !p.proven) {
			p.endWait()
			return
		}
		if p.outdated(s) {
			behind++
		}
		last = max(last, p.triedAt(s))
	}
	switch {
	case len(p.result.Slots) > 0: // surplus slots can have old tasks until their removal is committed
	case p.monitors(last), !p.proven && slices.ContainsFunc(slots, p.mayProve):
		p.endWait()
	case !p.proven && failure != nil:
		p.fail(failure)
	case p.rollout.Canaries > 0:
		p.beginWait()
	case p.rollout.Kind == rollout.Rollback:
		p.end(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED, "rollback completed"+describeBehind(behind))
	default:
		p.end(modelv1.UpdateState_UPDATE_STATE_COMPLETED, "update completed"+describeBehind(behind))
	}
}

// describeBehind describes the slots that still have their old task after a tolerated failure.
func describeBehind(slots int64) string {
	switch slots {
	case 0:
		return ""
	case 1:
		return ", but 1 task has the former version because its successor has failed"
	}
	return fmt.Sprintf(", but %d tasks have the former version because their successors have failed", slots)
}

// mayProve reports whether a slot that the update has handled or skipped can still get a task of the target revision that runs.
// The update does not wait for the return of a withdrawn task.
func (p *planner) mayProve(s *plannedSlot) bool {
	if p.outdated(s) {
		return p.skipped(s)
	}
	return !p.reader.Exhausted(s.Incumbent) && !s.Incumbent.Withdrawn()
}

// monitors reports whether the monitoring time of a task that was tried at the given time lasts, and sets the wake time. 0
// stands for no task.
func (p *planner) monitors(triedAt int64) bool {
	return triedAt != 0 && !p.reached(triedAt+p.rollout.Policy.GetMonitor())
}

// end ends the update, the rollback or the moves.
func (p *planner) end(state modelv1.UpdateState, message string) {
	p.setStatus(state, message)
	p.editService(func(s *modelv1.Service) { s.Update.CompletedAt, s.Current, s.Moves = p.now, s.GetTarget(), nil })
	for _, s := range p.wanted {
		s.moved, s.failure = nil, nil
	}
}
