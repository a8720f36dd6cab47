package stats

import (
	"time"

	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/store"
)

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
			jobs[svc.GetSpec().GetName()] = ScheduledJob{time.Unix(0, servicemode.LastCompleted(svc).GetEndedAt()), servicespec.MissedRuns(svc, now)}
		}
	}
	return jobs
}
