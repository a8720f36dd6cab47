package servicespec

import (
	"time"

	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxMissedRuns is the number at which the count of missed runs ends.
const maxMissedRuns = 100

// MissedRuns counts the scheduled times of a job since its last completed run, except one whose run is in progress.
// So it also counts while a run hangs or none starts.
func MissedRuns(job *modelv1.Service, now time.Time) (missed int) {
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
