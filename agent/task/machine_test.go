package task

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestPlan(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		desired, observed State
		want              Action
	}{
		{taskstate.Running, taskstate.Assigned, Prepare},
		{taskstate.Running, taskstate.Preparing, Prepare},
		{taskstate.Running, taskstate.Ready, Start},
		{taskstate.Running, taskstate.Starting, Start},
		{taskstate.Running, taskstate.Running, Wait},
		{taskstate.Complete, taskstate.Running, Wait},
		{taskstate.Ready, taskstate.Assigned, Prepare},
		{taskstate.Ready, taskstate.Ready, Idle},
		{taskstate.Shutdown, taskstate.Assigned, Stop},
		{taskstate.Shutdown, taskstate.Running, Stop},
		{taskstate.Remove, taskstate.Running, Stop},
		{taskstate.Running, taskstate.Failed, End},
		{taskstate.Shutdown, taskstate.Complete, End},
	} {
		if got := Plan(tt.desired, tt.observed); got != tt.want {
			t.Errorf("Plan(%s, %s) = %s, want %s", taskstate.Name(tt.desired), taskstate.Name(tt.observed), got, tt.want)
		}
	}
}

func TestNextTransition(t *testing.T) {
	t.Parallel()
	noImage := taskstate.Reject(errors.New("no such image: x"))
	odd := errors.New("odd")
	for _, tt := range []struct {
		name     string
		action   Action
		outcome  Outcome
		failures int
		want     Transition
	}{
		{"prepared", Prepare, Outcome{}, 0, Transition{State: taskstate.Ready}},
		{"a rejection is not retried", Prepare, Outcome{Err: noImage}, 1, Transition{State: taskstate.Rejected, Error: "no such image: x"}},
		{"a temporary error is retried", Prepare, Outcome{Err: odd}, 1, Transition{}},
		{"too many failures reject the task", Prepare, Outcome{Err: odd}, maxAttempts, Transition{State: taskstate.Rejected, Error: "odd"}},
		{"an unavailable runtime is retried without limit", Prepare, Outcome{Err: exec.ErrUnavailable}, 1000, Transition{}},
		{"started", Start, Outcome{}, 0, Transition{State: taskstate.Running}},
		{"too many failed starts fail the task", Start, Outcome{Err: odd}, maxAttempts, Transition{State: taskstate.Failed, Error: "odd"}},
		{"exit 0 completes", Wait, Outcome{Exit: &exec.Exit{}}, 0, Transition{State: taskstate.Complete, Exit: &exec.Exit{}}},
		{"another exit fails", Wait, Outcome{Exit: &exec.Exit{Code: 3}}, 0,
			Transition{State: taskstate.Failed, Error: "task: non-zero exit (3)", Exit: &exec.Exit{Code: 3}}},
		{"a killed child of a complete task", Wait, Outcome{Exit: &exec.Exit{OOMKills: 1}}, 0,
			Transition{State: taskstate.Complete, Error: "task: the kernel killed 1 process: out of memory", Exit: &exec.Exit{OOMKills: 1}}},
		{"killed children of a failed task", Wait, Outcome{Exit: &exec.Exit{Code: 1, OOMKills: 2}}, 0,
			Transition{State: taskstate.Failed, Error: "task: non-zero exit (1): the kernel killed 2 processes: out of memory", Exit: &exec.Exit{Code: 1, OOMKills: 2}}},
		{"the killed process is the first one", Wait, Outcome{Exit: &exec.Exit{Code: 137, OOM: true, OOMKills: 1}}, 0,
			Transition{State: taskstate.Failed, Error: "task: non-zero exit (137): out of memory", Exit: &exec.Exit{Code: 137, OOM: true, OOMKills: 1}}},
		{"out of memory", Wait, Outcome{Exit: &exec.Exit{Code: 137, OOM: true}}, 0,
			Transition{State: taskstate.Failed, Error: "task: non-zero exit (137): out of memory", Exit: &exec.Exit{Code: 137, OOM: true}}},
		{"a known reason", Wait, Outcome{Exit: &exec.Exit{Code: 1, Hint: "no process 1"}}, 0,
			Transition{State: taskstate.Failed, Error: "task: non-zero exit (1): no process 1", Exit: &exec.Exit{Code: 1}}},
		{"a missing container fails the task", Wait, Outcome{Err: exec.ErrGone}, 1,
			Transition{State: taskstate.Failed, Error: "task: container was lost: the container is gone"}},
		{"a failed wait is retried", Wait, Outcome{Err: odd}, 1000, Transition{}},
		{"stopped", Stop, Outcome{}, 0, Transition{State: taskstate.Shutdown}},
		{"a container lost before the stop fails the task", Stop, Outcome{Lost: exec.ErrGone}, 0,
			Transition{State: taskstate.Failed, Error: "task: container was lost: the container is gone"}},
		{"a failed stop is retried", Stop, Outcome{Err: odd}, 1000, Transition{}},
	} {
		got := NextTransition(tt.action, tt.outcome, tt.failures)
		if got.State != tt.want.State || got.Error != tt.want.Error || (got.Exit == nil) != (tt.want.Exit == nil) {
			t.Errorf("%s: %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

var (
	desires  = []State{taskstate.Ready, taskstate.Running, taskstate.Shutdown, taskstate.Remove}
	outcomes = []Outcome{
		{}, {Exit: &exec.Exit{}}, {Exit: &exec.Exit{Code: 1}}, {Err: exec.ErrGone},
		{Err: exec.ErrUnavailable}, {Err: taskstate.Reject(errors.New("no"))}, {Err: errors.New("odd")},
	}
)

// TestStateOnlyMovesForward checks the package's invariants for random desired states and
// outcomes.
func TestStateOnlyMovesForward(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		status, desired, failures := &modelv1.TaskStatus{State: taskstate.Assigned}, taskstate.Ready, 0
		for i := range rapid.IntRange(1, 60).Draw(t, "steps") {
			desired = max(desired, rapid.SampledFrom(desires).Draw(t, fmt.Sprint("desired", i)))
			was := status.GetState()
			action := Plan(desired, was)
			if taskstate.Terminal(was) != (action == End) {
				t.Fatalf("task in state %s: action %s, want end only for a terminal state", taskstate.Name(was), action)
			}
			if action == Start && (desired <= taskstate.Ready || desired > taskstate.Complete) {
				t.Fatalf("action start with desired state %s", taskstate.Name(desired))
			}
			for _, s := range EntryStates(action, was) {
				status = advance(status, statusOf(Transition{State: s}, time.Unix(1, 0)))
			}
			if action == End || action == Idle {
				continue
			}
			o := rapid.SampledFrom(outcomes).Draw(t, fmt.Sprint("outcome", i))
			failures++
			tr := NextTransition(action, o, failures)
			if exec.Unavailable(o.Err) && tr.State != 0 {
				t.Fatalf("action %s changed the state to %s while the runtime was unavailable", action, taskstate.Name(tr.State))
			}
			if tr.State != 0 {
				status = advance(status, statusOf(tr, time.Unix(1, 0))) // panics if it moves back
			}
		}
	})
}

func TestRetryDelayGrowsToLimit(t *testing.T) {
	t.Parallel()
	var got []time.Duration
	for tries := 1; tries < 100; tries++ {
		got = append(got, RetryDelay(tries))
	}
	if got[0] != 100*time.Millisecond || got[98] != 10*time.Second || !slices.IsSorted(got) {
		t.Errorf("delays %v, want them to grow from 100ms to 10s", got)
	}
}

func TestAdopt(t *testing.T) {
	t.Parallel()
	now := time.Unix(100, 0)
	preparing := &modelv1.TaskStatus{State: taskstate.Preparing}
	if got := Adopt(preparing, exec.Container{ID: "c"}, now); got != preparing {
		t.Errorf("a container that was not started: %v, want the known status", got)
	}
	got := Adopt(preparing, exec.Container{ID: "c", Started: true, Running: true}, now)
	if got.GetState() != taskstate.Running {
		t.Errorf("a running container: %v, want RUNNING", got)
	}
	if got := Adopt(nil, exec.Container{Started: true}, now); got.GetState() != taskstate.Running {
		t.Errorf("a started container without a known status: %v, want RUNNING", got)
	}
	failed := &modelv1.TaskStatus{State: taskstate.Failed}
	if got := Adopt(failed, exec.Container{Started: true, Running: true}, now); got != failed {
		t.Errorf("a failed task: %v, want it unchanged", got)
	}
}
