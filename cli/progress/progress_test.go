package progress_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/convergence/convergencetest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const monitor = convergencetest.Monitor

var (
	service         = convergencetest.Service
	task            = convergencetest.Task
	completeMessage = convergencetest.Message
	withoutRegistry = convergencetest.WithoutRegistry
)

func older(t *controlv1.TaskView) *controlv1.TaskView {
	t.Task.CreatedIndex--
	return t
}

func reportOf(goal convergence.Goal, of *controlv1.ServiceView, tasks ...*controlv1.TaskView) *progress.Report {
	return report(goal, completeMessage(of, tasks...))
}

func report(goal convergence.Goal, m *controlv1.WatchServiceStatusResponse) *progress.Report {
	return progress.NewReport(goal, m)
}

func TestReport(t *testing.T) {
	t.Parallel()
	none := modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED
	updating := modelv1.UpdateState_UPDATE_STATE_UPDATING
	run, end := taskstate.Running, taskstate.Shutdown
	lost := task(1, 1, run, run, "")
	lost.UnknownSince = 1
	policy := func(c modelv1.RestartCondition, attempts uint64) *controlv1.ServiceView {
		v := service(1, 1, 1, none)
		v.Service.Spec.Restart = &modelv1.RestartPolicy{Condition: c, MaxAttempts: attempts}
		return v
	}
	never, onFailure, always := modelv1.RestartCondition_RESTART_CONDITION_NONE,
		modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE, modelv1.RestartCondition_RESTART_CONDITION_ANY
	for _, tt := range []struct {
		name  string
		goal  convergence.Goal
		m     *controlv1.WatchServiceStatusResponse
		frame []string
		done  bool
		fault string
	}{
		{name: "slots without a task are new", m: completeMessage(service(2, 1, 1, none), task(1, 1, run, taskstate.Preparing, "")),
			frame: []string{"overall progress: 0 out of 2 tasks", "1/2: preparing ", "2/2: new       "}},
		{name: "a slot between two tasks keeps its line", m: completeMessage(service(3, 1, 1, none), task(1, 1, run, run, ""), task(2, 1, end, end, ""), task(3, 1, run, run, "")),
			frame: []string{"overall progress: 2 out of 3 tasks", "1/3: running   ", "2/3: shutdown  ", "3/3: running   "}},
		{name: "all run", m: completeMessage(service(1, 1, 1, none), task(1, 1, run, run, "")), done: true,
			frame: []string{"overall progress: 1 out of 1 tasks", "1/1: running   "}},
		{name: "an error replaces the bar", m: completeMessage(service(1, 1, 1, none), task(1, 1, run, taskstate.Rejected, "no such\nimage")),
			frame: []string{"overall progress: 0 out of 1 tasks", "1/1: no such image"}},
		{name: "a task on a lost node does not count", m: completeMessage(service(1, 1, 1, none), lost),
			frame: []string{"overall progress: 0 out of 1 tasks", "1/1: its node is lost"}},
		{name: "replaced tasks do not count", m: completeMessage(service(1, 2, 2, none), task(1, 1, end, taskstate.Failed, "x"), task(1, 2, run, run, "")), done: true,
			frame: []string{"overall progress: 1 out of 1 tasks", "1/1: running   "}},
		{name: "surplus tasks prevent convergence", m: completeMessage(service(1, 1, 1, none), task(1, 1, run, run, ""), task(2, 1, run, run, "")),
			frame: []string{"overall progress: 1 out of 1 tasks, 1 more to stop", "1/1: running   "}},
		{name: "a scale to zero waits for the end of tasks", m: completeMessage(service(0, 1, 1, none), task(1, 1, run, run, "")),
			frame: []string{"overall progress: 0 out of 0 tasks, 1 more to stop"}},
		{name: "no replicas", m: completeMessage(service(0, 1, 1, none)), done: true, frame: []string{"overall progress: 0 out of 0 tasks"}},
		{name: "an update counts the new revision only", goal: convergence.Goal{Update: true},
			m:     completeMessage(service(2, 1, 2, updating), task(1, 1, run, run, ""), task(2, 2, run, run, "")),
			frame: []string{"overall progress: 1 out of 2 tasks", "1/2: running   ", "2/2: running   "}},
		{name: "an update in progress has not converged", goal: convergence.Goal{Update: true},
			m:     completeMessage(service(1, 1, 2, updating), task(1, 2, run, run, "")),
			frame: []string{"overall progress: 1 out of 1 tasks", "1/1: running   "}},
		{name: "paused", goal: convergence.Goal{Update: true}, m: completeMessage(service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_PAUSED), task(1, 1, run, run, "")),
			fault: "service update paused: because", frame: []string{"overall progress: 0 out of 1 tasks", "1/1: running   "}},
		{name: "an earlier pause does not affect scaling", m: completeMessage(service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_PAUSED), task(1, 1, run, run, "")),
			done: true, frame: []string{"overall progress: 1 out of 1 tasks", "1/1: running   "}},
		{name: "the paused revision fails while its service is scaled", goal: convergence.Goal{Version: 7},
			m:     completeMessage(service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_PAUSED), task(1, 2, end, taskstate.Failed, "x"), task(1, 2, run, taskstate.Starting, "")),
			fault: "tasks of the paused update fail: because", frame: []string{"overall progress: 0 out of 1 tasks", "1/1: starting  "}},
		{name: "a failure before the change does not count", goal: convergence.Goal{Version: 300},
			m: completeMessage(service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_PAUSED), task(1, 2, end, taskstate.Failed, "x"), task(1, 2, run, taskstate.Starting, ""))},
		{name: "rolling back", goal: convergence.Goal{Update: true},
			m:     completeMessage(service(1, 2, 1, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED), task(1, 2, run, run, "")),
			frame: []string{"overall progress: rolling back update: 0 out of 1 tasks", "1/1: running   "}},
		{name: "rolled back without a request", goal: convergence.Goal{Update: true}, done: true,
			m:     completeMessage(service(1, 1, 1, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED), task(1, 1, run, run, "")),
			fault: "service update rolled back: because", frame: []string{"overall progress: 1 out of 1 tasks", "1/1: running   "}},
		{name: "rolled back on request", goal: convergence.Goal{Update: true, Rollback: true}, done: true,
			m:     completeMessage(service(1, 1, 1, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED), task(1, 1, run, run, "")),
			frame: []string{"overall progress: 1 out of 1 tasks", "1/1: running   "}},
		{name: "a response from before the change is ignored", goal: convergence.Goal{Version: 8},
			m: completeMessage(service(1, 1, 1, none), task(1, 1, run, run, ""))},
		{name: "a failure without a restart ends the wait", m: completeMessage(policy(never, 0), task(1, 1, run, taskstate.Failed, "exit 4")),
			fault: "task ping.1 has ended and the restart policy does not restart it: exit 4", frame: []string{"overall progress: 0 out of 1 tasks", "1/1: exit 4"}},
		{name: "no restart attempt is left", m: completeMessage(policy(always, 1), older(task(1, 1, end, taskstate.Rejected, "x")), task(1, 1, run, taskstate.Failed, "y")),
			fault: "task ping.1 has ended and the restart policy does not restart it: y", frame: []string{"overall progress: 0 out of 1 tasks", "1/1: y"}},
		{name: "only the registry has kept an attempt", m: completeMessage(policy(always, 1), withoutRegistry(task(1, 1, run, taskstate.Rejected, "y"))),
			fault: "task ping.1 starts when its registry answers: y", frame: []string{"overall progress: 0 out of 1 tasks", "1/1: y"}},
		{name: "a restart attempt is left", m: completeMessage(policy(always, 2), older(task(1, 1, end, taskstate.Rejected, "x")), task(1, 1, run, taskstate.Failed, "y")),
			frame: []string{"overall progress: 0 out of 1 tasks", "1/1: y"}},
		{name: "a completed task without a restart converges", m: completeMessage(policy(onFailure, 0), task(1, 1, run, taskstate.Complete, "")), done: true,
			frame: []string{"overall progress: 1 out of 1 tasks", "1/1: complete  "}},
		{name: "a failure with a restart", m: completeMessage(policy(onFailure, 0), task(1, 1, run, taskstate.Failed, "y")),
			frame: []string{"overall progress: 0 out of 1 tasks", "1/1: y"}},
		{name: "a task of the old revision ends", goal: convergence.Goal{Update: true}, m: completeMessage(func() *controlv1.ServiceView {
			v := policy(never, 0)
			v.Service.Target, v.Service.Update.State = 2, updating
			return v
		}(), task(1, 1, run, taskstate.Failed, "y")), frame: []string{"overall progress: 0 out of 1 tasks", "1/1: y"}},
		{name: "more than twenty slots share one line", m: completeMessage(service(21, 1, 1, none)), frame: []string{"overall progress: 0 out of 21 tasks"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := report(tt.goal, tt.m)
			var frame []string
			for _, l := range r.Frame() {
				frame = append(frame, l.Text)
			}
			if diff := cmp.Diff(tt.frame, frame); diff != "" {
				t.Errorf("frame differs (-want +got):\n%s", diff)
			}
			if r.Converged != tt.done {
				t.Errorf("converged %v, want %v", r.Converged, tt.done)
			}
			if got := fmt.Sprint(r.Fault); r.Fault != nil && got != tt.fault || r.Fault == nil && tt.fault != "" {
				t.Errorf("fault %q, want %q", got, tt.fault)
			}
		})
	}
}

func TestTheProgressOfAPullIsShownOnTerminals(t *testing.T) {
	t.Parallel()
	pulling := task(1, 1, taskstate.Running, taskstate.Preparing, "")
	pulling.Pull = &modelv1.PullProgress{Received: 52_000_000, Total: 120_000_000}
	r := report(convergence.Goal{}, completeMessage(service(1, 1, 1, 0), pulling))
	want := progress.Line{Text: "1/1: preparing 43 % of 120 MB", Plain: "1/1: preparing"}
	if got := r.Frame()[1]; got != want {
		t.Errorf("line %+v, want %+v", got, want)
	}
	if got := r.Missing(); got != "0 of 1 tasks run; 1/1: preparing 43 % of 120 MB" {
		t.Errorf("missing: %q, want it to contain the progress", got)
	}
}

func TestScreenRedrawsInPlace(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	s := progress.Screen{W: &b, Width: 20}
	s.Draw([]progress.Line{{Text: "one"}, {Text: "1/1: ", Bar: progress.Bar(1, 2)}})
	s.Draw([]progress.Line{{Text: "two"}})
	want := "\r\x1b[2Kone\n\r\x1b[2K1/1: [============…\n" + "\x1b[2A\r\x1b[2Ktwo\n\x1b[J"
	if diff := cmp.Diff(want, b.String()); diff != "" {
		t.Errorf("drawn differs (-want +got):\n%s", diff)
	}
}

func TestPlainOutputPrintsOnlyChanges(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	s := progress.Screen{W: &b}
	s.Draw([]progress.Line{{Text: "0 of 2"}, {Text: "1/2: new ", Bar: "[>]"}, {Text: "2/2: new"}})
	s.Draw([]progress.Line{{Text: "0 of 2"}, {Text: "1/2: running"}, {Text: "2/2: new"}})
	s.Draw([]progress.Line{{Text: "1 of 2"}, {Text: "1/2: running"}, {Text: "2/2: new"}, {Text: "waiting 5", Plain: "waiting"}})
	s.Draw([]progress.Line{{Text: "1 of 2"}, {Text: "1/2: running"}, {Text: "2/2: new"}, {Text: "waiting 4", Plain: "waiting"}})
	want := "0 of 2\n1/2: new\n2/2: new\n1/2: running\n1 of 2\nwaiting\n"
	if diff := cmp.Diff(want, b.String()); diff != "" {
		t.Errorf("printed differs (-want +got):\n%s", diff)
	}
}

// attempt returns the state of a service with one replica whose tasks failed with the given errors, and whose next task has
// the given state, or none.
func attempt(state modelv1.TaskState, failed ...string) *controlv1.WatchServiceStatusResponse {
	var tasks []*controlv1.TaskView
	for i, problem := range failed {
		t := task(1, 1, taskstate.Shutdown, taskstate.Failed, problem)
		t.Task.Id, t.Task.CreatedIndex = id.ID{9, byte(i)}.Bytes(), uint64(i+1)
		t.Task.CreatedAt, t.Task.Status.At, t.Task.DesiredAt = int64(10*i), int64(10*i+1), int64(10*i+2)
		tasks = append(tasks, t)
	}
	if state != 0 {
		next := task(1, 1, taskstate.Running, state, "")
		next.Task.Id, next.Task.CreatedIndex = id.ID{9, byte(len(failed))}.Bytes(), uint64(len(failed)+1)
		next.Task.CreatedAt, next.Task.Status.At = int64(10*len(failed)), int64(10*len(failed)+1)
		tasks = append(tasks, next)
	}
	return completeMessage(service(1, 1, 1, modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED), tasks...)
}

func TestPlainOutputNamesTheReasonOfFailingTasksOnce(t *testing.T) {
	var steps []step
	var failed []string
	for i := range 20 {
		for _, state := range []modelv1.TaskState{0, taskstate.Preparing, taskstate.Starting, taskstate.Running} {
			steps = append(steps, step{after: time.Second, m: attempt(state, failed...)})
		}
		reason := "exit 1"
		if i >= 10 {
			reason = "exit 2"
		}
		failed = append(failed, reason)
	}
	const attempts = "overall progress: 0 out of 1 tasks\n1/1: new\n1/1: preparing\n1/1: starting\noverall progress: 1 out of 1 tasks\n1/1: running\n" +
		"verify: Waiting 5 seconds to verify that tasks are stable...\n1/1: exit 1\nverify: Detected task failure\n1/1: exit 2\n"
	printed, _, err := wait(t, 78*time.Second, convergence.Goal{}, steps...)
	if want := attempts + "overall progress: 0 out of 1 tasks\n"; !errors.Is(err, context.DeadlineExceeded) || printed != want {
		t.Errorf("error %v, printed until the timeout:\n%s\nwant:\n%s", err, printed, want)
	}
	printed, _, err = wait(t, time.Hour, convergence.Goal{}, steps...)
	if want := attempts + "1/1: running\nverify: Service converged\n"; err != nil || printed != want {
		t.Errorf("error %v, printed until the last task is stable:\n%s\nwant:\n%s", err, printed, want)
	}
}

// TestATimeoutNamesTheReasonWhileTheNextAttemptRuns ends the wait while the task that replaces a failed one runs.
func TestATimeoutNamesTheReasonWhileTheNextAttemptRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), 4*time.Second)
		defer stop()
		waiting := ""
		w := progress.Waiter{BySlot: true, OnProgress: func(text string) { waiting = text }, Open: func(ctx context.Context, _ [][]byte, _ error) (progress.Source, error) {
			return &fakeSource{ctx, []step{{m: attempt(taskstate.Running)}, {after: time.Second, m: attempt(0, "exit 1")}, {after: time.Second, m: attempt(taskstate.Running, "exit 1")}}}, nil
		}}
		const want = "1 of 1 tasks run; last failure: exit 1"
		if err := waitFor(ctx, &w, convergence.Goal{}); !errors.Is(err, context.DeadlineExceeded) || waiting != want {
			t.Errorf("error %v while waiting for %q, want %q", err, waiting, want)
		}
	})
}

func TestManySlotsShareTheReasonOfTheLastFailure(t *testing.T) {
	t.Parallel()
	m := completeMessage(service(21, 1, 1, 0), attempt(0, "exit 1", "exit 2").GetTasks()...)
	r := report(convergence.Goal{}, m)
	if frame := r.Frame(); len(frame) != 2 || frame[1].Text != "last failure: exit 2" {
		t.Errorf("frame %v, want the reason of the last failure", frame)
	}
}

func TestAPreparingTaskShowsTheWholeFaultOfItsVolume(t *testing.T) {
	t.Parallel()
	const fault = "volume data cannot be attached to dev02: ControllerPublishVolume: Internal: the disk is locked; next: ctl service logs disks"
	waiting := task(1, 1, taskstate.Running, taskstate.Preparing, "")
	waiting.Task.ClusterVolumes, waiting.Task.Reason = [][]byte{{1}}, fault
	r := report(convergence.Goal{}, completeMessage(service(1, 1, 1, modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED), waiting))
	for _, got := range []string{r.Missing(), r.Frame()[1].Text} {
		if !strings.HasSuffix(got, ": "+fault) {
			t.Errorf("got %q, want it to end with %q", got, fault)
		}
	}
}
