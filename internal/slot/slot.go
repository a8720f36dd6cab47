// Package slot reads the tasks of a slot: which one has it, which is to take over, and when the restart policy allows the next.
//
// The planner and all views use it, so that they agree. It is pure, and also reads the tasks of managers below feature
// level 4, which store no roles.
package slot

import (
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Slot has the tasks with a part in one slot. The others are history.
type Slot struct {
	// Incumbent has the slot, or had it last. It is nil in a new slot.
	Incumbent *Task
	// Successor is the live task that is to take over, and Attempt the last one that has ended before it did.
	Successor, Attempt *Task
	// Remembered is the attempt that the successor has replaced. If it were deleted, an older task that is still stopping would
	// become the attempt.
	Remembered *Task
}

// A Reader reads the slots of one service.
type Reader struct {
	// Policy is the restart policy. Nil means the default.
	Policy *modelv1.RestartPolicy
	// Now is log time in Unix nanoseconds. It matters only for the memory of a task that still runs.
	Now int64
	// Classify returns the Class and the StopReason of a task. Nil considers only its states, and not its node.
	Classify func(*Task) (Class, string)
}

// Read completes the tasks of a slot, oldest first, and finds their parts.
func (r *Reader) Read(tasks []Task) (s Slot) {
	classify := r.Classify
	if classify == nil {
		classify = classifyByStates
	}
	r.inferUnstored(tasks)
	for i := range tasks {
		t := &tasks[i]
		t.Class, t.StopReason = classify(t)
		s.add(t)
	}
	return s
}

func classifyByStates(t *Task) (Class, string) {
	switch {
	case t.Ended():
		return Dead, ""
	case t.Wanted():
		return Live, ""
	}
	return Stopping, ""
}

// add gives t, which is newer than the tasks before, its part in s.
func (s *Slot) add(t *Task) {
	switch {
	case t.Desired == taskstate.Remove:
		return
	case t.Role != modelv1.TaskRole_TASK_ROLE_INCUMBENT && t.Live():
		if s.Successor = t; s.Attempt != nil && s.Attempt.Revision != t.Revision {
			return
		}
		s.Remembered = s.Attempt
	case t.Role != modelv1.TaskRole_TASK_ROLE_INCUMBENT:
		s.Attempt = t
		return
	case s.Incumbent == nil || t.Run != 0 || !s.Incumbent.outlasts(t):
		s.Incumbent = t
	}
	if s.Attempt != nil && !s.Attempt.Wanted() { // t remembers it
		s.Attempt = nil
	}
}

// FailedReplacement reports whether the attempt of s has the revision, and has failed to replace a task whose node is Down. The restart
// policy then decides about the next attempt, as if the attempt had taken over.
func (s *Slot) FailedReplacement(revision uint64) bool {
	a := s.Attempt
	return s.Incumbent != nil && s.Incumbent.Movable && a.EndedByItself() && a.Wanted() && a.Revision == revision
}
