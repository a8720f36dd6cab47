package control

import (
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkNewZone returns an error if spec, which replaces old, gets a time zone that not every leader has. A stored one stays.
func checkNewZone(old, spec *modelv1.ServiceSpec) error {
	zone := spec.GetSchedule().GetTimezone()
	if err := calendar.CheckNewZone(zone); err != nil && zone != old.GetSchedule().GetTimezone() {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: schedule: %v", spec.GetName(), err)
	}
	return nil
}

// updateJob prepares svc, a job whose spec replaces old, for its next runs. A new schedule counts
// from now. forced requests a run; without a schedule, each new template does.
func updateJob(snap *store.Snapshot, svc *modelv1.Service, old *modelv1.ServiceSpec, newTemplate, forced bool) {
	if !servicemode.IsJob(svc.GetSpec()) {
		return
	}
	is, was := svc.GetSpec().GetSchedule(), old.GetSchedule()
	if is.GetCron() != was.GetCron() || is.GetTimezone() != was.GetTimezone() {
		if svc.Job == nil {
			svc.Job = &modelv1.JobStatus{}
		}
		svc.Job.ScheduledUntil = time.Now().UnixNano() // schedules follow the clock, and log time can be ahead of it
		svc.Job.ScheduledSince = svc.Job.GetScheduledUntil()
	}
	// A scheduled run does not continue with more completions, so more of them need a new run.
	last := servicemode.LastRun(svc)
	more := svc.GetSpec().GetReplicatedJob().GetCompletions() > old.GetReplicatedJob().GetCompletions()
	ended := last == nil || last.GetScheduledAt() != 0 && last.GetEndedAt() != 0
	if forced || is == nil && (newTemplate || more && ended) {
		orchestrate.StartRun(svc, 0, now(snap))
	}
}

// oldRunWarnings returns a warning if a run of a job is in progress with another revision than the target.
func oldRunWarnings(svc *modelv1.Service) []string {
	run, name := servicemode.LastRun(svc), svc.GetSpec().GetName()
	if run == nil || run.GetEndedAt() != 0 || run.GetRevision() == svc.GetTarget() {
		return nil
	}
	return []string{fmt.Sprintf(`run %d of job %s has not ended, and still uses the old version; "ctl service update --force %s" replaces it with a new run`,
		run.GetNumber(), name, name)}
}

// countRun sets the counts of view for the last run of its job.
func countRun(view *controlv1.ServiceView) {
	spec := view.GetService().GetSpec()
	if !servicemode.IsJob(spec) {
		return
	}
	view.Completed = view.GetStatus().GetCompleted()
	if job := spec.GetReplicatedJob(); job != nil {
		view.Completions, view.Desired = job.GetCompletions(), job.GetCompletions()
		if most := job.GetMaxConcurrent(); most > 0 {
			view.Desired = min(view.GetDesired(), most)
		}
	} else {
		view.Completions, view.Desired = view.GetDesired(), view.GetStatus().GetActive()
	}
	if schedule := spec.GetSchedule(); schedule != nil {
		if c, err := calendar.Parse(schedule); err == nil {
			if next := c.Next(time.Now()); !next.IsZero() { // log time can be ahead
				view.NextRun = next.UnixNano()
			}
		}
	}
}
