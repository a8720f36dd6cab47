package orchestrate

import (
	"fmt"
	"time"

	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// lateAfter is the delay after which a run counts as late. A change of leader takes less.
	lateAfter = time.Minute
)

// StartRun starts a run of the job s, which the caller must own. It stops the run that is in
// progress. scheduledAt is the run's time in the schedule, or 0 if an operator starts it. now is log
// time. Both are in Unix nanoseconds.
func StartRun(s *modelv1.Service, scheduledAt, now int64) {
	if s.Job == nil {
		s.Job = &modelv1.JobStatus{}
	}
	number := uint64(1)
	if last := servicemode.LastRun(s); last != nil {
		number = last.GetNumber() + 1
		if last.GetEndedAt() == 0 {
			endRun(last, modelv1.JobRunState_JOB_RUN_STATE_STOPPED, fmt.Sprintf("run %d replaced it", number), now)
		}
	}
	s.Job.Runs = append(s.Job.Runs, &modelv1.JobRun{
		Number: number, Revision: s.GetTarget(), ScheduledAt: scheduledAt, StartedAt: now,
		State: modelv1.JobRunState_JOB_RUN_STATE_RUNNING,
	})
	s.Job.ScheduledUntil = max(s.Job.GetScheduledUntil(), scheduledAt)
}

func endRun(r *modelv1.JobRun, state modelv1.JobRunState, message string, now int64) {
	r.State, r.Message, r.EndedAt, r.LeftOut, r.LeftOutReasons = state, message, now, 0, nil
}

// resumable reports whether an ended run continues when the service needs more completions,
// for example after it was scaled.
func resumable(s *modelv1.Service, r *modelv1.JobRun) bool {
	switch r.GetState() {
	case modelv1.JobRunState_JOB_RUN_STATE_STOPPED, modelv1.JobRunState_JOB_RUN_STATE_TIMED_OUT:
		return false
	}
	return s.GetSpec().GetSchedule() == nil && r.GetScheduledAt() == 0
}
