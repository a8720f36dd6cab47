// Package task runs a single task on this node, from preparation to its end.
//
// Its core consists of pure functions: [Plan] chooses the next action from the desired
// and the observed state, [EntryStates] returns the states that an action passes through, and
// [NextTransition] turns the outcome into the next state. A [Runner] executes the actions, with
// one goroutine for each task. Package worker stores and reports the states; package exec
// defines the container runtime.
//
// Invariants:
//   - A task's state only moves forward, and a terminal state never changes.
//   - A task whose desired state is READY is not started and attaches no named volume. It
//     finishes its preparation before it becomes STARTING.
//   - A task that should stop is never started afterwards.
//   - A task with a health check stays STARTING until its container is healthy. An unhealthy
//     container is stopped, and its task ends in FAILED.
//   - A started task ends only when the runtime reports its end. A runtime that does not
//     answer proves nothing.
package task

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/wait"
)

// State is a desired or an observed state of a task.
type State = taskstate.State

// An Action is what a task's runner does next.
type Action uint8

const (
	// Idle waits for another desired state.
	Idle Action = iota
	// Prepare creates the container.
	Prepare
	// Start starts the container and waits until it is healthy.
	Start
	// Wait waits for the container's end.
	Wait
	// Stop shuts the container down.
	Stop
	// End does nothing: the task's state is terminal.
	End
)

// String returns the action as a verb.
func (a Action) String() string {
	return [...]string{"idle", "prepare", "start", "wait", "stop", "end"}[a]
}

// Plan returns the next action for a task in the observed state.
func Plan(desired, observed State) Action {
	switch {
	case taskstate.Terminal(observed):
		return End
	case desired > taskstate.Complete:
		return Stop
	case observed < taskstate.Ready:
		return Prepare
	case desired <= taskstate.Ready:
		return Idle
	case observed < taskstate.Running:
		return Start
	default:
		return Wait
	}
}

// EntryStates returns, in order, the states through which a task in the observed state passes
// when it begins the action.
func EntryStates(a Action, observed State) []State {
	var through []State
	switch a {
	case Prepare:
		through = []State{taskstate.Accepted, taskstate.Preparing}
	case Start:
		through = []State{taskstate.Starting}
	}
	for len(through) > 0 && through[0] <= observed {
		through = through[1:]
	}
	return through
}

// maxAttempts limits the attempts of an action that fails with a temporary error. Attempts
// without an answer from the runtime do not count. With RetryDelay, the attempts take about
// half a minute.
const maxAttempts = 9

// RetryDelay returns the pause before the next attempt, after the given number of failures.
func RetryDelay(tries int) time.Duration {
	return wait.Backoff{First: 100 * time.Millisecond, Max: 10 * time.Second}.After(tries)
}

// An Outcome is the result of an action: an error, an exit, or plain success.
type Outcome struct {
	Exit *exec.Exit
	Err  error
	// Lost is set if the stopped container had already ended in an unknown way.
	Lost error
	// Unhealthy is the reason why the container must be stopped; empty if it need not.
	Unhealthy string
}

// A Transition is the effect of an outcome on the task.
type Transition struct {
	// State is the task's next state. Zero means no change: retry the action.
	State State
	// Error is the reason why the task failed or was rejected, or a fault that a complete task has outlived.
	Error string
	// RegistryUnreachable is true if that is the reason of a rejection.
	RegistryUnreachable bool
	// Exit is the container's exit, if it has ended.
	Exit *exec.Exit
}

// NextTransition returns the effect of an action's outcome. failures counts the failed attempts
// that the runtime answered, including this one.
func NextTransition(a Action, o Outcome, failures int) Transition {
	switch a {
	case Prepare:
		return attemptTransition(o.Err, failures, taskstate.Ready, taskstate.Rejected)
	case Start:
		if o.Exit != nil { // before it was healthy
			return waitTransition(o)
		}
		return attemptTransition(o.Err, failures, taskstate.Running, taskstate.Failed)
	case Wait:
		return waitTransition(o)
	case Stop:
		if o.Lost != nil {
			// Report the real end, although the task was to stop anyway.
			return Transition{State: taskstate.Failed, Error: lostError(o.Lost)}
		}
		if o.Err == nil || errors.Is(o.Err, exec.ErrGone) {
			return Transition{State: taskstate.Shutdown, Exit: o.Exit}
		}
	}
	return Transition{}
}

// attemptTransition returns the effect of an attempt: state good after success, state bad after
// too many failures.
func attemptTransition(err error, failures int, good, bad State) Transition {
	switch {
	case err == nil:
		return Transition{State: good}
	case errors.Is(err, taskstate.ErrRejected):
		return Transition{State: taskstate.Rejected, Error: err.Error(), RegistryUnreachable: errors.Is(err, exec.ErrRegistryUnreachable)}
	case errors.Is(err, exec.ErrOrphaned):
		return Transition{State: taskstate.Orphaned, Error: err.Error()}
	case errors.Is(err, exec.ErrGone):
		return Transition{State: bad, Error: "task: " + err.Error()}
	case exec.Unavailable(err), failures < maxAttempts:
		return Transition{}
	default:
		return Transition{State: bad, Error: err.Error()}
	}
}

func waitTransition(o Outcome) Transition {
	switch {
	case errors.Is(o.Err, exec.ErrGone):
		return Transition{State: taskstate.Failed, Error: lostError(o.Err)}
	case o.Err != nil || o.Exit == nil:
		return Transition{}
	case o.Exit.Unhealthy != "":
		return Transition{State: taskstate.Failed, Error: withOOMKills(o.Exit.Unhealthy, o.Exit), Exit: o.Exit}
	case o.Exit.Code == 0:
		return Transition{State: taskstate.Complete, Error: withOOMKills("", o.Exit), Exit: o.Exit}
	}
	why := phrase.NonZeroExit(o.Exit.Code)
	if o.Exit.OOM {
		why = phrase.OutOfMemory(why)
	}
	if o.Exit.Hint != "" {
		why += ": " + o.Exit.Hint
	}
	return Transition{State: taskstate.Failed, Error: withOOMKills(why, o.Exit), Exit: o.Exit}
}

// withOOMKills returns the error of a task, which can be empty, with the processes that the kernel has killed before its
// end.
func withOOMKills(why string, exit *exec.Exit) string {
	if exit == nil || exit.OOM || exit.OOMKills == 0 {
		return why
	}
	processes := "1 process"
	if exit.OOMKills > 1 {
		processes = fmt.Sprintf("%d processes", exit.OOMKills)
	}
	return phrase.OutOfMemory(cmp.Or(why, "task") + ": the kernel killed " + processes)
}

// unhealthyTransition returns the effect of Stop on a task that the managers want to run, but that
// is stopped because its container is unhealthy.
func unhealthyTransition(o Outcome, reason string) Transition {
	tr := NextTransition(Stop, o, 0)
	if tr.State == taskstate.Shutdown {
		tr.State, tr.Error = taskstate.Failed, withOOMKills(reason, o.Exit)
	}
	return tr
}

// hostStopTransition returns the effect of Stop on a task that the managers want to run, but
// that is stopped because its host shuts down. The task becomes ORPHANED, so that it gets
// a successor under every restart policy. A container that ended before began was not
// stopped by the host; its exit counts.
func hostStopTransition(o Outcome, began time.Time) Transition {
	if o.Exit != nil && !o.Exit.At.IsZero() && o.Exit.At.Before(began) {
		return waitTransition(o)
	}
	tr := NextTransition(Stop, o, 0)
	if tr.State == taskstate.Shutdown {
		tr.State, tr.Error = taskstate.Orphaned, "task: stopped because its host shuts down"
	}
	return tr
}

// lostError returns the error for a container that ended without a known exit: its host or
// runtime failed, or another program removed it. The text starts with the part that fits into a
// list.
func lostError(err error) string { return "task: container was lost: " + err.Error() }
