package progress

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A currentTask stands for its slot in a report.
type currentTask struct {
	*controlv1.TaskView
	// final is true if the task has ended, and the restart policy allows no other one. Waiting would then never end.
	final bool
}

// currentTasks returns the task of each slot, by slotKey. It leaves out the slots in which no task should run.
func (v *View) currentTasks() map[string]currentTask {
	bySlot := map[string][]*controlv1.TaskView{}
	for _, t := range v.tasks {
		key := slotKey(t)
		bySlot[key] = append(bySlot[key], t)
	}
	out := make(map[string]currentTask, len(bySlot))
	for key, tasks := range bySlot {
		slices.SortFunc(tasks, compareAge)
		s := slot.ViewOf(v.service.GetService().GetSpec().GetRestart(), tasks, slot.FromWatch)
		if t := v.awaited(s.Incumbent, s.Candidate); t != nil {
			out[key] = currentTask{t, s.IsFinal(t)}
		}
	}
	return out
}

// awaited returns the task that the goal waits for: one of the target revision, else one that serves, else the newer one.
// Each can be nil.
func (v *View) awaited(incumbent, candidate *controlv1.TaskView) *controlv1.TaskView {
	switch old, next := v.hasTargetRevision(incumbent.GetTask()), v.hasTargetRevision(candidate.GetTask()); {
	case incumbent == nil, incumbent.GetTask().GetDesired() > taskstate.Running:
		return candidate
	case candidate == nil, old && !next, old == next && (serves(incumbent) || compareAge(incumbent, candidate) > 0):
		return incumbent
	}
	return candidate
}

// compareAge orders tasks from the oldest to the newest.
func compareAge(a, b *controlv1.TaskView) int {
	x, y := a.GetTask(), b.GetTask()
	return cmp.Or(cmp.Compare(x.GetCreatedIndex(), y.GetCreatedIndex()), bytes.Compare(x.GetId(), y.GetId()))
}
