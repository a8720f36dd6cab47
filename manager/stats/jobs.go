package stats

import (
	"time"

	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxMissedRuns is the number at which the count of missed runs ends.
const maxMissedRuns = 100

// A ScheduledJob has the results of a job with a schedule.
type ScheduledJob struct {
	// LastSuccess is the end of the last completed run, or the Unix epoch.
	LastSuccess time.Time
	// MissedRuns counts the scheduled times since then. The last one does not count while its run is in progress.
	MissedRuns int
}

// scheduledJobs returns the jobs with a schedule, by name.
func scheduledJobs(snap *store.Snapshot, now time.Time) map[string]ScheduledJob {
	jobs := map[string]ScheduledJob{}
	for svc := range snap.Services() {
		if svc.GetSpec().GetSchedule() != nil && !svc.GetRemoving() {
			jobs[svc.GetSpec().GetName()] = ScheduledJob{time.Unix(0, servicemode.LastCompleted(svc).GetEndedAt()), missedRuns(svc, now)}
		}
	}
	return jobs
}

// missedRuns counts times and not runs, so it also counts while a run hangs or none starts.
func missedRuns(job *modelv1.Service, now time.Time) (missed int) {
	c, err := calendar.Parse(job.GetSpec().GetSchedule())
	if err != nil { // this schedule starts no runs
		return maxMissedRuns
	}
	since := time.Unix(0, max(job.GetMeta().GetCreatedAt(), job.GetJob().GetScheduledSince(), servicemode.LastCompleted(job).GetEndedAt()))
	due := c.Latest(since, now)
	if run := servicemode.LastRun(job); run.GetEndedAt() == 0 && due.Equal(time.Unix(0, run.GetScheduledAt())) {
		due = c.Latest(since, due.Add(-time.Second))
	}
	for ; !due.IsZero() && missed < maxMissedRuns; missed++ {
		due = c.Latest(since, due.Add(-time.Second))
	}
	return missed
}
