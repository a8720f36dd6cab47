package progress

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// endedByItself reports whether t ended without a request to stop it.
func endedByItself(t *modelv1.Task) bool {
	switch t.GetStatus().GetState() {
	case taskstate.Complete, taskstate.Failed, taskstate.Rejected:
		return true
	}
	return false
}

// isFinal reports whether t ended by itself and the restart policy allows no further task in
// its slot. Waiting for one would then never end.
func (v *View) isFinal(t *modelv1.Task) bool {
	if !endedByItself(t) || t.GetDesired() > taskstate.Running || t.GetHostLost() {
		return false
	}
	policy := v.service.GetService().GetSpec().GetRestart()
	switch policy.GetCondition() {
	case modelv1.RestartCondition_RESTART_CONDITION_NONE:
		return true
	case modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE:
		if t.GetStatus().GetState() == taskstate.Complete {
			return true
		}
	}
	return policy.GetMaxAttempts() > 0 && v.countEnded(t, policy.GetWindow()) > policy.GetMaxAttempts()
}

// countEnded counts the tasks of t's slot and revision that ended by themselves, including t.
// If window is not 0, it counts only those that ended within the window before t's end.
// A task with a role has the earlier ones in its memory, because the history may not keep them.
func (v *View) countEnded(t *modelv1.Task, window int64) (n uint64) {
	if t.GetRole() != modelv1.TaskRole_TASK_ROLE_UNSPECIFIED {
		if window <= 0 {
			return t.GetMemory().GetEnds() + 1
		}
		for _, at := range t.GetMemory().GetEndTimes() {
			if at > t.GetStatus().GetAt()-window {
				n++
			}
		}
		return n + 1
	}
	for _, o := range v.tasks {
		x := o.GetTask()
		same := x.GetSlot() == t.GetSlot() && x.GetRevision() == t.GetRevision() &&
			(t.GetSlot() != 0 || string(x.GetNode()) == string(t.GetNode()))
		if same && endedByItself(x) && (window <= 0 || x.GetStatus().GetAt() > t.GetStatus().GetAt()-window) {
			n++
		}
	}
	return n
}

// finalFailure returns the error of the first slot whose last task failed and is not
// replaced, or nil.
func (r Report) finalFailure() error {
	for _, s := range r.Slots {
		if s.final && !s.done {
			reason := formatter.Cut(strings.Join(strings.Fields(cmp.Or(s.Error, taskstate.Name(s.State))), " "), maxErrorWidth)
			return fmt.Errorf("task %s has ended and the restart policy does not restart it: %s", s.Name, reason)
		}
	}
	return nil
}
