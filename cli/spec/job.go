package spec

import (
	"cmp"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// jobFlags returns the flags for jobs. Those of the schedule share a prefix, as those of updates
// and restarts do, so that --help lists them together. "--timezone" could also be that of the
// containers, and "--deadline" that of the command.
func jobFlags() []cli.Flag {
	return []cli.Flag{
		text("max-concurrent", "run at most `NUMBER` tasks of a job at the same time (0: no limit)"),
		text("schedule", `run the job at the times of the cron expression `+"`TIMES`"+`, such as "0 3 * * *" for each day at 3:00, or @hourly`),
		text("schedule-timezone", "the time zone `ZONE` of --schedule, such as Europe/Berlin (default: UTC)"),
		text("schedule-overlap", "skip, queue or replace: what to do if the previous run has not ended (default: skip)"),
		text("schedule-deadline", "stop a run `TIME` after its scheduled time, and start none after that (0: no limit)"),
		text("schedule-keep", "keep the tasks of the last `NUMBER` runs (default: 5)"),
	}
}

// job applies the flags for jobs.
func (p *parser) job(svc *modelv1.ServiceSpec) {
	if p.f.IsSet("max-concurrent") {
		n := p.count("max-concurrent")
		if job := svc.GetReplicatedJob(); job != nil {
			job.MaxConcurrent = n
		} else {
			p.check(false, "--max-concurrent: only a service in mode replicated-job has this limit")
		}
	}
	if !p.any("schedule", "schedule-timezone", "schedule-overlap", "schedule-deadline", "schedule-keep") {
		return
	}
	if p.f.IsSet("schedule") && strings.TrimSpace(p.f.String("schedule")) == "" {
		svc.Schedule = nil
		return
	}
	switch {
	case !servicemode.IsJob(svc):
		p.check(false, "--schedule: only a job runs at certain times; want --mode replicated-job or global-job")
	case !p.f.IsSet("schedule") && svc.GetSchedule() == nil:
		p.check(false, "--schedule is missing: the other schedule flags need it")
	default:
		p.schedule(svc)
	}
}

func (p *parser) schedule(svc *modelv1.ServiceSpec) {
	svc.Schedule = cmp.Or(svc.Schedule, &modelv1.Schedule{})
	s := svc.Schedule
	if p.f.IsSet("schedule") {
		s.Cron = strings.Join(strings.Fields(p.f.String("schedule")), " ")
	}
	if p.f.IsSet("schedule-timezone") {
		s.Timezone = strings.TrimSpace(p.f.String("schedule-timezone"))
	}
	setEnum(p, &s.Overlap, "schedule-overlap", map[string]modelv1.ScheduleOverlap{
		"skip":    modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_SKIP,
		"queue":   modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_QUEUE,
		"replace": modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_REPLACE,
	}, "skip, queue or replace")
	set(p, &s.Deadline, "schedule-deadline", p.duration)
	if p.f.IsSet("schedule-keep") {
		s.Keep = uint32(p.between("schedule-keep", 0, servicemode.MaxKeptRuns)) //nolint:gosec // in this range, or an error
	}
	if _, err := calendar.Parse(s); err != nil {
		p.check(false, "--schedule "+err.Error())
	}
}

// refuseUpdateFlags adds an error if a flag sets how the tasks of a job are updated.
func (p *parser) refuseUpdateFlags() {
	for _, prefix := range []string{"update-", "rollback-"} {
		for _, name := range []string{"parallelism", "delay", "failure-action", "monitor", "max-failure-ratio", "order", "wait", "prepare"} {
			p.check(!p.f.IsSet(prefix+name), "--"+prefix+name+": the tasks of a job are not updated; its next run uses the new settings")
		}
	}
}

// jobRestart adapts a restart policy to a job, whose completed tasks are never restarted.
func (p *parser) jobRestart(r *modelv1.RestartPolicy) {
	if r.GetCondition() == modelv1.RestartCondition_RESTART_CONDITION_ANY {
		r.Condition = modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE
		p.check(!p.f.IsSet("restart-condition"), "--restart-condition any: a completed task of a job is not restarted; want none or on-failure")
	}
}

// IsJobMode reports whether a value of --mode is that of a job.
func IsJobMode(mode string) bool { return mode == "replicated-job" || mode == "global-job" }
