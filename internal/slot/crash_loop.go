package slot

import (
	"cmp"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// minRecovery is the least time for which a task must run to end a crash loop.
const minRecovery = int64(10 * time.Second)

// maxLoopRun is the time after which a task serves, although its slot is in a crash loop. It is below the minute for which the alert
// SkepServiceDown waits, so that a task that has recovered does not raise the alert.
const maxLoopRun = int64(30 * time.Second)

// ServesFrom returns the log time until which the running task t is only between two crashes, or 0 if it is in no crash loop. before
// is the task that t has replaced, or nil.
func (t *Task) ServesFrom(before *Task) int64 {
	if !t.Restarts(before) || !before.EndsRepeatedly() {
		return 0
	}
	return cmp.Or(t.RanAt, t.ObservedAt) + min(maxLoopRun, max(minRecovery, 2*before.runTime()))
}

// Before returns the task that the incumbent t has replaced, or nil. tasks are those of its slot, oldest first.
func Before(tasks []Task, t *Task) (before *Task) {
	for i := 0; i < len(tasks) && t != &tasks[i]; i++ {
		if tasks[i].Role == modelv1.TaskRole_TASK_ROLE_INCUMBENT && tasks[i].Desired != taskstate.Remove {
			before = &tasks[i]
		}
	}
	return before
}

// Restarts reports whether t has replaced before because that task ended by itself, and not because of an update or a new run.
func (t *Task) Restarts(before *Task) bool {
	return before.EndedByItself() && before.Revision == t.Revision && before.Run == t.Run
}

// InCrashLoop reports whether t, which has not ended, is the latest attempt of a program that ends again and again. before is
// the task that t has replaced, or nil, and now is log time. The loop is over when t has run twice as long as before did, or has
// been starting for FailureWindow.
func (t *Task) InCrashLoop(before *Task, now int64) bool {
	if !t.Restarts(before) || !before.EndsRepeatedly() {
		return false
	}
	if t.Observed != taskstate.Running {
		return now-t.CreatedAt < int64(FailureWindow)
	}
	return now-cmp.Or(t.RanAt, t.ObservedAt) < max(minRecovery, 2*before.runTime())
}

// InCrashLoop is [Task.InCrashLoop].
func (v *View[T]) InCrashLoop(t, before *T, now int64) bool {
	return v.own(t).InCrashLoop(v.own(before), now)
}

// EndsRepeatedly reports whether the end of t follows another recent failure. The program of a service must not complete, so
// one short run that completes counts too. The memory of t has the failures, so the task history does not limit the result.
func (t *Task) EndsRepeatedly() bool {
	if t.Observed == taskstate.Complete {
		return t.Run == 0 && t.runTime() < int64(FailureWindow)
	}
	var count uint32
	for _, f := range t.failures() {
		count += f.GetCount()
	}
	return count > 1
}

// runTime returns how long the ended task t was running, or 0 if it never was or that is not known.
func (t *Task) runTime() int64 {
	if t.RanAt == 0 {
		return 0
	}
	return t.ObservedAt - t.RanAt
}
