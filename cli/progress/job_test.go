package progress_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// job returns a job with three completions whose second run has the state.
func job(state modelv1.JobRunState, message string) *controlv1.ServiceView {
	v := service(0, 1, 1, modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED)
	v.Desired, v.Service.Spec.Mode = 2, &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 3, MaxConcurrent: 2}}
	v.Service.Job = &modelv1.JobStatus{Runs: []*modelv1.JobRun{{Number: 1}, {Number: 2, Revision: 2, State: state, Message: message}}}
	return v
}

func jobTask(run, slot uint64, state modelv1.TaskState, problem string) *controlv1.TaskView {
	t := task(slot, run, taskstate.Running, state, problem)
	t.Task.Run = run
	return t
}

func TestProgressOfAJob(t *testing.T) {
	t.Parallel()
	done := func(run, slot uint64) *controlv1.TaskView { return jobTask(run, slot, taskstate.Complete, "") }
	running, completed, failed := modelv1.JobRunState_JOB_RUN_STATE_RUNNING, modelv1.JobRunState_JOB_RUN_STATE_COMPLETED, modelv1.JobRunState_JOB_RUN_STATE_FAILED
	scheduled := job(running, "")
	scheduled.NextRun, scheduled.Service.Spec.Schedule = 3600*1e9, &modelv1.Schedule{Cron: "@daily", Timezone: "Europe/Berlin"}
	limited := job(running, "")
	limited.Service.Spec.Restart = &modelv1.RestartPolicy{MaxAttempts: 1}
	away := withoutRegistry(jobTask(2, 1, taskstate.Rejected, "y"))
	neverRan := job(completed, "")
	neverRan.Service.Job = nil
	for _, tt := range []struct {
		name      string
		goal      convergence.Goal
		m         *controlv1.WatchServiceStatusResponse
		frame     string
		converged bool
		fault     string
	}{
		{name: "only tasks of the last run count", m: completeMessage(job(running, ""), done(1, 1), done(1, 2), done(2, 1), jobTask(2, 2, taskstate.Running, "")),
			frame: "job progress: 1 out of 3 complete, active tasks: 1 out of 2 tasks, 1/3: complete  , 2/3: running   , 3/3: new       "},
		{name: "completed", m: completeMessage(job(completed, ""), done(2, 1), done(2, 2), done(2, 3)), converged: true,
			frame: "job progress: 3 out of 3 complete, active tasks: 0 out of 2 tasks, 1/3: complete  , 2/3: complete  , 3/3: complete  "},
		{name: "an ended run continues after it was scaled", m: completeMessage(job(completed, ""), done(2, 1)),
			frame: "job progress: 1 out of 3 complete, active tasks: 0 out of 2 tasks, 1/3: complete  , 2/3: new       , 3/3: new       "},
		{name: "failed", m: completeMessage(job(failed, "1 of 3 tasks failed"), jobTask(2, 1, taskstate.Failed, "exit 7")),
			fault: "run 2 of the job did not complete: task ping.1: exit 7", frame: "job progress: 0 out of 3 complete, active tasks: 0 out of 2 tasks, 1/3: exit 7, 2/3: new       , 3/3: new       "},
		{name: "only the registry has kept an attempt", m: completeMessage(limited, away), fault: "task ping.1 starts when its registry answers: y",
			frame: "job progress: 0 out of 3 complete, active tasks: 0 out of 2 tasks, 1/3: y, 2/3: new       , 3/3: new       "},
		{name: "another task runs without the registry", m: completeMessage(limited, away, jobTask(2, 2, taskstate.Running, "")),
			frame: "job progress: 0 out of 3 complete, active tasks: 1 out of 2 tasks, 1/3: y, 2/3: running   , 3/3: new       "},
		{name: "no run yet", m: completeMessage(neverRan), converged: true, frame: "overall progress: 0 out of 0 tasks"},
		{name: "a schedule starts no run", goal: convergence.Goal{NoRun: true}, m: completeMessage(scheduled), converged: true, frame: "next run: 1970-01-01 02:00 CET"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := report(tt.goal, tt.m)
			var frame []string
			for _, l := range r.Frame() {
				frame = append(frame, l.Text)
			}
			if got := strings.Join(frame, ", "); got != tt.frame {
				t.Errorf("frame = %q, want %q", got, tt.frame)
			}
			if got := fmt.Sprint(r.Fault); r.Converged != tt.converged || r.Fault != nil && got != tt.fault || r.Fault == nil && tt.fault != "" {
				t.Errorf("converged %v with fault %v, want %v and %q", r.Converged, r.Fault, tt.converged, tt.fault)
			}
		})
	}
}
