package slot

import (
	"cmp"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// defaultDelay applies if the service record has no restart policy. Normally the managers fill in the policy.
const defaultDelay = int64(5 * time.Second)

// RestartTime returns whether t, which ended by itself, gets a next task, and at what time. The
// result does not depend on the current time.
func (r *Reader) RestartTime(t *Task) (at int64, again bool) {
	switch r.RestartCondition() {
	case modelv1.RestartCondition_RESTART_CONDITION_NONE:
		return 0, false
	case modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE:
		if t.Observed == taskstate.Complete {
			return 0, false
		}
	}
	policy, memory := r.Policy, r.Recall(t)
	ends := memory.GetEnds()
	if policy.GetWindow() > 0 {
		ends = uint64(len(memory.GetEndTimes()))
	}
	if most := policy.GetMaxAttempts(); most > 0 && ends > most {
		return 0, false
	}
	return t.ObservedAt + restartDelay(policy, memory.GetShortRuns()), true
}

// Exhausted reports whether t has ended by itself, and the restart policy allows no next task.
func (r *Reader) Exhausted(t *Task) bool {
	if !t.EndedByItself() {
		return false
	}
	_, again := r.RestartTime(t)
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

// RestartCondition returns the restart condition; the default is ANY.
func (r *Reader) RestartCondition() modelv1.RestartCondition {
	return cmp.Or(r.Policy.GetCondition(), modelv1.RestartCondition_RESTART_CONDITION_ANY)
}
