// Package taskstate defines the order of task states and the functions that depend on it.
//
// A task only moves forward: PENDING, ASSIGNED, ACCEPTED … RUNNING, then one terminal
// state. The order is total, and Join keeps the later of two observations. So reports can
// arrive twice or in any order. The readiness of a task is a fact beside its state. It changes in
// both directions, and a sequence number orders the changes.
//
// The package contains only pure functions, without clock or store.
package taskstate

import (
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// State is a desired or an observed state of a task.
type State = modelv1.TaskState

// The states of a task.
const (
	New       = modelv1.TaskState_TASK_STATE_UNSPECIFIED
	Pending   = modelv1.TaskState_TASK_STATE_PENDING
	Assigned  = modelv1.TaskState_TASK_STATE_ASSIGNED
	Accepted  = modelv1.TaskState_TASK_STATE_ACCEPTED
	Preparing = modelv1.TaskState_TASK_STATE_PREPARING
	Ready     = modelv1.TaskState_TASK_STATE_READY
	Starting  = modelv1.TaskState_TASK_STATE_STARTING
	Running   = modelv1.TaskState_TASK_STATE_RUNNING
	Complete  = modelv1.TaskState_TASK_STATE_COMPLETE
	Shutdown  = modelv1.TaskState_TASK_STATE_SHUTDOWN
	Failed    = modelv1.TaskState_TASK_STATE_FAILED
	Rejected  = modelv1.TaskState_TASK_STATE_REJECTED
	Remove    = modelv1.TaskState_TASK_STATE_REMOVE
	Orphaned  = modelv1.TaskState_TASK_STATE_ORPHANED
)

// Terminal reports whether s is final: the task has ended.
func Terminal(s State) bool { return s > Running }

// Active reports whether a task in state s occupies its node: from ASSIGNED to RUNNING.
func Active(s State) bool { return s >= Assigned && s <= Running }

// Name returns the name of s for output: "running". A task that has just been created is
// "new".
func Name(s State) string {
	if s == New {
		return "new"
	}
	return strings.ToLower(strings.TrimPrefix(s.String(), "TASK_STATE_"))
}

// Parse returns the state with the given name; it is the inverse of Name.
func Parse(name string) (State, bool) {
	if name == "new" {
		return New, true
	}
	n, ok := modelv1.TaskState_value["TASK_STATE_"+strings.ToUpper(name)]
	return State(n), ok && State(n) != New
}

// Supersedes reports whether next is a later observation than old. It has a later state, or the same state and a better
// answer to the probe or a newer readiness. An observation of the end of a task never changes. Either may be nil.
func Supersedes(next, old *modelv1.TaskStatus) bool {
	if next.GetState() != old.GetState() {
		return next.GetState() > old.GetState()
	}
	hasNews := next.GetProbeAnswer() > old.GetProbeAnswer() || next.GetReadiness().GetSequence() > old.GetReadiness().GetSequence()
	return hasNews && !Terminal(old.GetState())
}

// Join returns the later of two observations, and a if neither supersedes the other. Exit code,
// error and container id come from the same observation as the state. A later observation keeps
// the readiness of a if that is newer. Either may be nil.
func Join(a, b *modelv1.TaskStatus) *modelv1.TaskStatus {
	switch {
	case a == nil:
		return b
	case !Supersedes(b, a):
		return a
	}
	return WithReadiness(b, a.GetReadiness())
}

// HasContainer reports whether a task has a container, or had one that has exited.
func HasContainer(status *modelv1.TaskStatus) bool {
	return status.GetState() == Starting || status.GetState() == Running || status != nil && status.ExitCode != nil
}

// UnknownSince returns the time (Unix nanoseconds of log time) since which the state of a
// task is unknown, because its node is lost. It returns 0 if the state is known. The
// state of a task that has ended stays known.
func UnknownSince(s State, status *modelv1.NodeStatus) int64 {
	if Terminal(s) {
		return 0
	}
	return status.GetLostSince()
}
