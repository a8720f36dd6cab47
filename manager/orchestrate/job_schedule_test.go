package orchestrate

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestOverlap: the run of the first hour still runs in the second and third.
func TestOverlap(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		overlap       modelv1.ScheduleOverlap
		during, after string
		skipped       string
	}{
		{modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_SKIP, "1 running 0", "1 completed 1", "run 1 had not ended"},
		{modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_QUEUE, "1 running 0", "1 completed 1, 2 running 0 late", ""},
		{modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_REPLACE, "1 stopped 0, 2 stopped 0, 3 running 0", "1 stopped 0, 2 stopped 0, 3 completed 1", ""},
	} {
		t.Run(tt.overlap.String(), func(t *testing.T) {
			t.Parallel()
			j := newJob(1, 0, scheduled("0 * * * *", overlaps(tt.overlap)))
			j.settle(t)
			j.want(t, "before the first time", "", 0)
			for range 3 {
				j.Now = Plan(j.Situation).Wake
				j.settle(t)
				j.end(taskstate.Shutdown, stopped)
				j.settle(t)
			}
			j.want(t, "during the run", tt.during, 1)
			j.Now = j.Now.Add(10 * time.Minute)
			j.end(taskstate.Complete, anyTask)
			j.settle(t)
			if got := j.runs(); got != tt.after {
				t.Errorf("after the run: runs %q, want %q", got, tt.after)
			}
			if got := j.Service.GetJob().GetSkippedReason(); got != tt.skipped {
				t.Errorf("reason of the skipped time %q, want %q", got, tt.skipped)
			}
		})
	}
}

func TestMissedRunsStartOnceAndLate(t *testing.T) {
	t.Parallel()
	j := newJob(1, 0, scheduled("0 * * * *"))
	j.Now = j.Now.Add(100 * time.Hour)
	j.settle(t)
	j.want(t, "after the power failure", "1 running 0 late", 1)
	j.end(taskstate.Complete, anyTask)
	j.settle(t)
	j.Now = Plan(j.Situation).Wake
	j.settle(t)
	j.want(t, "at the next time", "1 completed 1 late, 2 running 0", 1)
}

// TestAClockThatWasADayAheadMovesNoSchedule advances log time as the managers do: it never goes back, and is slower than
// the clock until that has caught up.
func TestAClockThatWasADayAheadMovesNoSchedule(t *testing.T) {
	t.Parallel()
	j := newJob(1, 0, scheduled("0 * * * *"))
	next := Plan(j.Situation).Wake // a full hour
	j.Now = next.Add(24*time.Hour + 30*time.Minute)
	j.settle(t)
	j.want(t, "with the wrong clock", "1 running 0 late", 1)
	j.Clock = next.Add(30 * time.Minute)
	for range 3 {
		next = next.Add(time.Hour)
		j.end(taskstate.Complete, anyTask)
		j.settle(t)
		for j.Clock.Before(next) {
			wait := Plan(j.Situation).Wake.Sub(j.Now)
			j.Now, j.Clock = j.Now.Add(wait), j.Clock.Add(wait*10/9)
		}
		j.settle(t)
		run := servicemode.LastRun(j.Service)
		if at := time.Unix(0, run.GetScheduledAt()); !at.Equal(next) || run.GetLate() || j.Clock.Sub(next) > time.Second {
			t.Errorf("at %v a run started for %v, late %v; want one for %v in time", j.Clock, at, run.GetLate(), next)
		}
	}
}

// TestAClockThatWasBehindRepeatsNoRun: a host can start with a wrong clock, which is corrected minutes later.
func TestAClockThatWasBehindRepeatsNoRun(t *testing.T) {
	t.Parallel()
	j := newJob(1, 0, scheduled("0 * * * *"))
	j.Now = Plan(j.Situation).Wake
	j.settle(t)
	j.end(taskstate.Complete, anyTask)
	j.settle(t)
	j.Now = j.Now.Add(2 * time.Minute)
	j.Clock = j.Now.Add(-125 * time.Minute)
	j.settle(t)
	if wait := Plan(j.Situation).Wake.Sub(j.Now); wait > time.Minute {
		t.Errorf("with the wrong clock, the next plan is after %v, want at most a minute", wait)
	}
	j.Now = j.Now.Add(3 * time.Minute)
	j.Clock = j.Now
	j.settle(t)
	j.want(t, "after the correction", "1 completed 1", 0)
}

// TestARunOfAClockThatWasAheadReplacesNoLaterRun: the run for tomorrow has started today.
func TestARunOfAClockThatWasAheadReplacesNoLaterRun(t *testing.T) {
	t.Parallel()
	j := newJob(1, 0, scheduled("0 0 * * *"))
	today := Plan(j.Situation).Wake
	tomorrow := today.Add(24 * time.Hour)
	j.Now = tomorrow.Add(30 * time.Minute)
	j.settle(t)
	j.end(taskstate.Complete, anyTask)
	j.settle(t)
	j.Clock = today.Add(30 * time.Minute)
	j.settle(t)
	for j.Clock.Before(tomorrow) {
		wait := Plan(j.Situation).Wake.Sub(j.Now)
		j.Now, j.Clock = j.Now.Add(wait), j.Clock.Add(wait*10/9)
	}
	j.settle(t)
	if n := len(j.Service.GetJob().GetRuns()); n != 2 {
		t.Errorf("%d runs, want the wrong one and the one of tomorrow", n)
	}
}

func TestTheDeadlineStopsARunAndAMissedStart(t *testing.T) {
	t.Parallel()
	j := newJob(1, 0, scheduled("0 0 * * *", func(s *modelv1.Schedule) { s.Deadline = int64(2 * time.Hour) }))
	j.Now = Plan(j.Situation).Wake
	j.settle(t)
	j.want(t, "at midnight", "1 running 0", 1)
	j.Now = Plan(j.Situation).Wake
	j.settle(t)
	j.want(t, "at 2:00", "1 timed_out 0", 0)
	j.end(taskstate.Shutdown, stopped)
	j.Now = j.Now.Add(25 * time.Hour)
	j.settle(t)
	j.want(t, "at 3:00, after a power failure", "1 timed_out 0", 0)
	if got, want := j.Service.GetJob().GetSkippedReason(), "its deadline had passed"; got != want {
		t.Errorf("reason %q, want %q", got, want)
	}
}

func TestOnlyTheLastRunsAreKept(t *testing.T) {
	t.Parallel()
	j := newJob(1, 0, scheduled("0 * * * *", func(s *modelv1.Schedule) { s.Keep = 2 }))
	for range 5 {
		j.Now = Plan(j.Situation).Wake
		j.settle(t)
		j.end(taskstate.Complete, anyTask)
		j.settle(t)
	}
	j.want(t, "after five runs", "4 completed 1, 5 completed 1", 0)
}

func TestTheLastCompletedRunOutlivesTheKeptRuns(t *testing.T) {
	t.Parallel()
	j := newJob(1, 0, scheduled("0 * * * *", func(s *modelv1.Schedule) { s.Keep = 1 }))
	j.Service.Spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE}
	for _, end := range []taskstate.State{taskstate.Complete, taskstate.Failed, taskstate.Failed} {
		j.Now = Plan(j.Situation).Wake
		j.settle(t)
		j.end(end, anyTask)
		j.settle(t)
	}
	j.want(t, "after three runs", "3 failed 0", 0)
	if got := servicemode.LastCompleted(j.Service).GetNumber(); got != 1 {
		t.Errorf("the last completed run is %d, want 1", got)
	}
}

// TestARunThatOnlyRetriesFailsAtTheNextTime: the task of the first run always fails, and the operator corrects the job.
func TestARunThatOnlyRetriesFailsAtTheNextTime(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		overlap modelv1.ScheduleOverlap
		// retry is how a retry ends that runs at the next time, or 0 if the run waits for one.
		retry taskstate.State
		want  string
	}{
		{name: "it waits", overlap: modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_SKIP, want: "1 failed 0, 2 running 0"},
		{name: "it waits under queue", overlap: modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_QUEUE, want: "1 failed 0, 2 running 0"},
		{name: "a retry fails", overlap: modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_SKIP, retry: taskstate.Failed, want: "1 failed 0, 2 running 0"},
		{name: "a retry completes", overlap: modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_SKIP, retry: taskstate.Complete, want: "1 completed 1"},
	} {
		j := newJob(1, 0, scheduled("0 * * * *", overlaps(tt.overlap)))
		j.Now = Plan(j.Situation).Wake
		j.settle(t)
		next := j.Now.Add(time.Hour)
		j.end(taskstate.Failed, anyTask)
		Revise(j.Service, 2, j.Now.UnixNano())
		if tt.retry != 0 {
			j.Now = j.Now.Add(time.Minute)
			j.settle(t)
			j.Now = next
			j.settle(t)
			j.want(t, tt.name+", during the retry", "1 running 0", 1)
			j.end(tt.retry, anyTask)
		}
		j.Now = next
		j.settle(t)
		if got := j.runs(); got != tt.want || tt.retry != taskstate.Complete && servicemode.LastRun(j.Service).GetRevision() != 2 {
			t.Errorf("%s: runs %q with %v, want %q with the correction", tt.name, got, servicemode.LastRun(j.Service), tt.want)
		}
	}
}

// A run without tasks would complete at once, and count as a success in the metrics.
func TestAJobWithoutReplicasSkipsItsTimes(t *testing.T) {
	t.Parallel()
	j := newJob(0, 0, scheduled("0 * * * *"))
	j.Now = Plan(j.Situation).Wake
	j.settle(t)
	j.want(t, "without replicas", "", 0)
	if got, want := j.Service.GetJob().GetSkippedReason(), "the job had 0 replicas"; got != want {
		t.Errorf("reason of the skipped time %q, want %q", got, want)
	}
	j.Service.GetSpec().GetReplicatedJob().Completions = 1
	j.Now = Plan(j.Situation).Wake
	j.settle(t)
	j.want(t, "with a replica", "1 running 0", 1)
}
