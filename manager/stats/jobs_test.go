package stats_test

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/stats"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAScheduledJobMissesEachTimeSinceItsLastSuccess(t *testing.T) {
	t.Parallel()
	at := func(hour, minute int) int64 { return time.Date(2200, 1, 1, hour, minute, 0, 0, time.UTC).UnixNano() }
	running := func(hour int) *modelv1.JobRun {
		return &modelv1.JobRun{ScheduledAt: at(hour, 0), State: modelv1.JobRunState_JOB_RUN_STATE_RUNNING}
	}
	completed := func(hour int) *modelv1.JobRun {
		return &modelv1.JobRun{ScheduledAt: at(hour, 0), EndedAt: at(hour, 5), State: modelv1.JobRunState_JOB_RUN_STATE_COMPLETED}
	}
	failed := func(hour int) *modelv1.JobRun {
		return &modelv1.JobRun{ScheduledAt: at(hour, 0), EndedAt: at(hour, 5), State: modelv1.JobRunState_JOB_RUN_STATE_FAILED}
	}
	runs := func(all ...*modelv1.JobRun) *modelv1.JobStatus { return &modelv1.JobStatus{Runs: all} }
	for name, tt := range map[string]struct {
		job     *modelv1.JobStatus
		success int64
		missed  int
	}{
		"healthy":            {runs(failed(8), completed(9)), at(9, 5), 0},
		"running":            {runs(completed(8), running(9)), at(8, 5), 0},
		"failed once":        {runs(completed(7), failed(8), running(9)), at(7, 5), 1},
		"failing":            {runs(completed(7), failed(8), failed(9)), at(7, 5), 2},
		"hanging or pending": {runs(completed(7), running(8)), at(7, 5), 2},
		"not started":        {runs(completed(6)), at(6, 5), 3},
		"failing for long":   {&modelv1.JobStatus{LastCompleted: completed(1), Runs: []*modelv1.JobRun{failed(9)}}, at(1, 5), 8},
		"a new schedule":     {&modelv1.JobStatus{ScheduledSince: at(9, 10), Runs: []*modelv1.JobRun{completed(1)}}, at(1, 5), 0},
		"never completed":    {nil, 0, 100},
	} {
		s, _, log := storetest.New()
		job := &modelv1.Service{Id: id.New().Bytes(), Spec: &modelv1.ServiceSpec{Name: "backup", Schedule: &modelv1.Schedule{Cron: "@hourly"}}, Job: tt.job}
		if err := log.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: job}}); err != nil {
			t.Fatal(err)
		}
		got := stats.CountObjects(s.Snapshot(), time.Unix(0, at(9, 30))).ScheduledJobs["backup"]
		if want := time.Unix(0, tt.success); !got.LastSuccess.Equal(want) || got.MissedRuns != tt.missed {
			t.Errorf("%s: got %+v, want %v and %d missed runs", name, got, want, tt.missed)
		}
	}
}
