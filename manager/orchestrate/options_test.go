package orchestrate

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	updateCompleted   = modelv1.UpdateState_UPDATE_STATE_COMPLETED
	updatePaused      = modelv1.UpdateState_UPDATE_STATE_PAUSED
	rollbackCompleted = modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED
	century           = 100 * 365 * 24 * 3600
)

// Options for tasks.

func isPreparing(t *Task)   { t.Observed = taskstate.Preparing }
func isStarting(t *Task)    { t.Observed = taskstate.Starting }
func isRejected(t *Task)    { t.Observed = taskstate.Rejected }
func hasFailed(t *Task)     { t.Observed = taskstate.Failed }
func hasCompleted(t *Task)  { t.Observed = taskstate.Complete }
func isInterrupted(t *Task) { t.Interrupted = true }

// updated makes t a task of the update, which has had its state for 20 s.
func updated(t *Task) {
	createdDuringUpdate(t)
	t.Revision = 2
}

func overlapping(t *Task) {
	updated(t)
	t.Role = roleOverlapping
}

func ranAgo(seconds int64) func(*Task) {
	return func(t *Task) { t.RanAt = epoch.UnixNano() - seconds*second }
}

// Options for services.

func noPreparation(s *modelv1.Service) { s.Spec.Update.NoPrepare = true }
func tolerant(s *modelv1.Service) {
	s.Spec.Update.FailureAction = modelv1.FailureAction_FAILURE_ACTION_CONTINUE
}
func restartsOnFailure(s *modelv1.Service) {
	s.Spec.Restart.Condition = modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE
}

func updateDelay(seconds int64) func(*modelv1.Service) {
	return func(s *modelv1.Service) { s.Spec.Update.Delay = seconds * second }
}

func monitorFor(seconds int64) func(*modelv1.Service) {
	return func(s *modelv1.Service) { s.Spec.Update.Monitor = seconds * second }
}

// rollingBack is updating for a rollback to revision 2, with the policy of updates.
func rollingBack(s *modelv1.Service) {
	updating()(s)
	s.Spec.Rollback, s.Update.State = s.Spec.Update, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED
}

func pausedRollback(s *modelv1.Service) {
	rollingBack(s)
	s.Update.State = modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED
}

func afterUpdate(s *modelv1.Service) {
	updating()(s)
	s.Current, s.Update.State = 2, updateCompleted
}

func movingTask1(s *modelv1.Service) {
	MoveTasks(s, moving().GetMoves(), epoch.UnixNano()-60*second)
}

func movingTasks1And2(s *modelv1.Service) {
	MoveTasks(s, movingBoth().GetMoves(), epoch.UnixNano()-60*second)
}

func isPaused(s *modelv1.Service)    { s.Update.State = updatePaused }
func startsFirst(s *modelv1.Service) { startFirst(s.Spec.Update) }

// Options for situations.

func acceptsNone(s *Situation)  { s.Accepts = func(uint64, id.ID) bool { return false } }
func excludesNone(s *Situation) { s.ExcludesAnew = func(uint64, id.ID) bool { return false } }

// roomForOne leaves node 1 room for only the task that it has.
func roomForOne(s *Situation) {
	s.Refusal = func(_ uint64, node id.ID, ownRoom bool) string { return refusedIf(ownRoom && node == nodeN(1)) }
}

func awaitsLeases(s *Situation) { s.AwaitsLeases = true }

func targetPins(pins bool) func(*Situation) {
	return func(s *Situation) { s.PinsAnew = func(revision uint64) bool { return pins && revision == 1 } }
}

func targetRefused(s *Situation) {
	s.Refusal = func(revision uint64, _ id.ID, _ bool) string { return refusedIf(revision == 2) }
}

func onlyTargetFits(s *Situation) {
	s.Refusal = func(revision uint64, _ id.ID, _ bool) string { return refusedIf(revision != 2) }
}
