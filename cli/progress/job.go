package progress

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A jobProgress is the part of a report that only jobs have.
type jobProgress struct {
	// active is the number of tasks that have not ended, and limit the most that may run.
	active, limit uint64
	// nextRun is the time of the next run. If it is set, the change started no run.
	nextRun string
	// leftOut names the nodes on which the run had no task.
	leftOut string
}

// A RunError reports that the last run of a job did not complete. Only another run can succeed.
type RunError struct {
	number uint64
	reason string
}

func (e *RunError) Error() string {
	return fmt.Sprintf("run %d of the job did not complete: %s", e.number, e.reason)
}

// jobReport returns the progress of the last run of a job. The run also counts if an earlier command started it:
// a command that is repeated after a failure must not report success.
func (v *View) jobReport() Report {
	run := servicemode.LastRun(v.service.GetService())
	if run == nil && !v.goal.NoRun { // the schedule that it had has started none
		return Report{Converged: true, Monitored: true}
	}
	r := Report{job: &jobProgress{limit: v.service.GetDesired(), leftOut: formatter.LeftOut(run)}}
	if v.goal.NoRun {
		r.Converged, r.Monitored, r.job.nextRun = true, true, formatter.NextRun(v.service)
		return r
	}
	newest := v.newestOf(run)
	r.Total = uint64(len(newest))
	if job := v.service.GetService().GetSpec().GetReplicatedJob(); job != nil {
		r.Total = job.GetCompletions()
	}
	for _, key := range slices.SortedFunc(maps.Keys(newest), formatter.CompareNatural) {
		s := v.slot(newest[key], false) // the run has the result
		s.Name, s.done = key, s.State == taskstate.Complete
		switch {
		case s.done:
			r.Done++
		case !taskstate.Terminal(s.State):
			r.job.active++
		}
		r.Slots = append(r.Slots, s)
	}
	v.addFailures(&r, func(key string, t *modelv1.Task) bool {
		return t.GetRun() == run.GetNumber() && newest[key].GetTask().GetStatus().GetState() != taskstate.Complete
	})
	v.number(&r)
	if r.Done == 0 {
		r.Fault = v.missingImage(min(r.Total, max(r.job.limit, 1)), func(t *modelv1.Task) bool { return t.GetRun() == run.GetNumber() })
	}
	switch state := run.GetState(); state {
	case modelv1.JobRunState_JOB_RUN_STATE_RUNNING:
		if r.Fault == nil && !slices.ContainsFunc(r.Slots, func(s Slot) bool { return s.State == taskstate.Running }) {
			r.Fault = r.registryFailure()
		}
	case modelv1.JobRunState_JOB_RUN_STATE_COMPLETED:
		// After a change of the completions, the run continues.
		r.Converged = r.Done >= r.Total
		r.Monitored = r.Converged
	case modelv1.JobRunState_JOB_RUN_STATE_FAILED, modelv1.JobRunState_JOB_RUN_STATE_STOPPED, modelv1.JobRunState_JOB_RUN_STATE_TIMED_OUT:
		r.Fault = &RunError{run.GetNumber(), cmp.Or(r.firstError(), run.GetMessage())}
	}
	return r
}

// newestOf returns the newest task of each slot or node in a run.
func (v *View) newestOf(run *modelv1.JobRun) map[string]*controlv1.TaskView {
	out := map[string]*controlv1.TaskView{}
	for _, t := range v.tasks {
		if t.GetTask().GetRun() != run.GetNumber() {
			continue
		}
		key := slotKey(t)
		if have := out[key]; have == nil || t.GetTask().GetCreatedIndex() > have.GetTask().GetCreatedIndex() {
			out[key] = t
		}
	}
	return out
}

// firstError returns the error of the first failed slot.
func (r Report) firstError() string {
	for _, s := range r.Slots {
		if taskstate.Terminal(s.State) && !s.done {
			return "task " + s.Name + ": " + formatter.Cut(strings.Join(strings.Fields(cmp.Or(s.Error, taskstate.Name(s.State))), " "), maxErrorWidth)
		}
	}
	return ""
}

// head returns the lines above those of the slots.
func (j *jobProgress) head(r Report) []Line {
	if r.Converged && j.nextRun != "" {
		return []Line{{Text: "next run: " + j.nextRun}}
	}
	return []Line{
		{Text: fmt.Sprintf("job progress: %d out of %d complete", r.Done, r.Total)},
		{Text: fmt.Sprintf("active tasks: %d out of %d tasks", j.active, j.limit)},
	}
}

// successLine returns the last line after the service has converged.
func (r Report) successLine() []Line {
	if r.promotion != "" {
		return []Line{{Text: "verify: The " + r.promotion}}
	}
	switch {
	case r.job == nil:
		return []Line{{Text: "verify: Service converged"}}
	case r.job.nextRun != "":
		return nil
	case r.job.leftOut != "":
		return []Line{{Text: "the run has " + r.job.leftOut}, {Text: "job complete"}}
	}
	return []Line{{Text: "job complete"}}
}
