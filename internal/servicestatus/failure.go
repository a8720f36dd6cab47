package servicestatus

import (
	"cmp"
	"strings"

	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hasFailed reports whether t has ended although it should not have.
func (j *judge) hasFailed(t *slot.Task) bool {
	if t.Observed == taskstate.Complete {
		return !j.isJob && t.EndedByItself() && j.reader.RestartCondition() == modelv1.RestartCondition_RESTART_CONDITION_ANY
	}
	return t.Observed == taskstate.Failed || t.Observed == taskstate.Rejected
}

// newestFailure returns the newest of the selected tasks that has failed, or nil.
func (j *judge) newestFailure(tasks []slot.Task, selects func(*slot.Task) bool) (newest *slot.Task) {
	for i := range tasks {
		if t := &tasks[i]; j.hasFailed(t) && selects(t) && (newest == nil || t.CreatedIndex >= newest.CreatedIndex) {
			newest = t
		}
	}
	return newest
}

// findFailures sets the last failure, and that of the update.
func (j *judge) findFailures() {
	j.LastFailure = j.failure(j.newestFailure(j.Tasks, func(*slot.Task) bool { return true }))
	update := j.Service.GetUpdate()
	isRolledBack := update.GetState() == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED
	if !j.rollout.Paused && !isRolledBack {
		return
	}
	var culprit *slot.Task
	for i := range j.Tasks {
		t := &j.Tasks[i]
		if j.rollout.Paused && strings.Contains(update.GetMessage(), t.ID.String()) {
			culprit = t
			break
		}
		ofUpdate := t.Revision == j.target && (t.ObservedAt >= update.GetStartedAt() || !t.Ended())
		if isRolledBack {
			ofUpdate = t.Revision > j.target || t.Revision == j.Service.GetPrevious() && t.Revision != j.target
		}
		if ofUpdate && (j.hasFailed(t) || t.Readiness.GetWithdrawn()) && (culprit == nil || t.CreatedIndex > culprit.CreatedIndex) {
			culprit = t
		}
	}
	j.UpdateFailure = j.failure(culprit)
}

// failure describes t, which may be nil.
func (j *judge) failure(t *slot.Task) *controlv1.TaskFailure {
	if t == nil {
		return nil
	}
	return &controlv1.TaskFailure{
		Task: t.ID.Bytes(), CreatedIndex: t.CreatedIndex, Slot: slotName(t, t.Node, j.Facts.Node(t.Node)), State: t.Observed, Error: j.errorOf(t),
	}
}

// errorOf returns on one line why t has failed or is withdrawn.
func (j *judge) errorOf(t *slot.Task) string {
	text := cmp.Or(j.Facts.Task(t.ID).GetTask().GetStatus().GetError(), t.Readiness.GetReason())
	switch {
	case text != "":
		return strings.Join(strings.Fields(text), " ")
	case t.OnLoopback && !t.Ended():
		return "let the program listen on all addresses"
	case t.Observed == taskstate.Complete:
		return "its program has ended"
	}
	return taskstate.Name(t.Observed)
}

// awaitsRegistry reports whether t, which may be nil, would have used the last restart attempt, if an unreachable registry counted.
// A script that limits the attempts relies on the end of its command.
func (j *judge) awaitsRegistry(t *slot.Task) bool {
	if t == nil || !t.RegistryUnreachable || !t.Wanted() || t.Revision != j.target {
		return false
	}
	var earlier uint64
	for _, f := range t.Memory.GetFailures() {
		earlier += uint64(f.GetCount())
	}
	most := j.spec.GetRestart().GetMaxAttempts()
	return most > 0 && earlier >= most
}
