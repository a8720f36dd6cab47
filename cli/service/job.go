package service

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/servicemode"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type replicatedJob struct{ MaxConcurrent, TotalCompletions uint64 }

type schedule struct {
	Cron     string
	Timezone string        `json:",omitempty"`
	Overlap  string        `json:",omitempty"`
	Deadline time.Duration `json:",omitempty"`
	Keep     uint32        `json:",omitempty"`
}

// jobStatus contains Docker's fields, and then those of schedules.
type jobStatus struct {
	JobIteration  version
	LastExecution *time.Time    `json:",omitempty"`
	NextRun       *time.Time    `json:",omitempty"`
	Runs          []run         `json:",omitempty"`
	SkippedAt     *time.Time    `json:",omitempty"`
	SkippedReason string        `json:",omitempty"`
	OneOff        *oneOffStatus `json:",omitempty"`
}

type oneOffStatus struct {
	Source      string
	Deadline    *time.Time
	Interactive bool
}

type run struct {
	Number         uint64
	State          string
	ScheduledAt    *time.Time `json:",omitempty"`
	StartedAt      *time.Time `json:",omitempty"`
	EndedAt        *time.Time `json:",omitempty"`
	Late           bool       `json:",omitempty"`
	Message        string     `json:",omitempty"`
	LeftOut        uint64     `json:",omitempty"`
	LeftOutReasons []string   `json:",omitempty"`
}

// newReplicatedJob returns the mode as Docker shows it, where the limit is never 0.
func newReplicatedJob(j *modelv1.ReplicatedJob) *replicatedJob {
	return &replicatedJob{cmp.Or(j.GetMaxConcurrent(), j.GetCompletions()), j.GetCompletions()}
}

func newSchedule(s *modelv1.Schedule) *schedule {
	if s == nil {
		return nil
	}
	return &schedule{s.GetCron(), s.GetTimezone(), overlap(s), time.Duration(s.GetDeadline()), s.GetKeep()}
}

func overlap(s *modelv1.Schedule) string {
	return enumText(s.GetOverlap().String(), "SCHEDULE_OVERLAP_", "skip")
}

func newJobStatus(v *controlv1.ServiceView) *jobStatus {
	if !servicemode.IsJob(v.GetService().GetSpec()) {
		return nil
	}
	job, last := v.GetService().GetJob(), servicemode.LastRun(v.GetService())
	out := &jobStatus{JobIteration: version{last.GetNumber()}, LastExecution: formatter.Time(last.GetStartedAt()),
		NextRun: formatter.Time(v.GetNextRun()), SkippedAt: formatter.Time(job.GetSkippedAt()), SkippedReason: job.GetSkippedReason()}
	if o := v.GetService().GetOneOff(); o != nil {
		out.OneOff = &oneOffStatus{o.GetSourceName(), formatter.Time(o.GetDeadlineAt()), o.GetInteractive()}
	}
	for _, r := range job.GetRuns() {
		out.Runs = append(out.Runs, run{Number: r.GetNumber(), State: runState(r), ScheduledAt: formatter.Time(r.GetScheduledAt()),
			StartedAt: formatter.Time(r.GetStartedAt()), EndedAt: formatter.Time(r.GetEndedAt()), Late: r.GetLate(), Message: r.GetMessage(),
			LeftOut: r.GetLeftOut(), LeftOutReasons: r.GetLeftOutReasons()})
	}
	return out
}

func runState(r *modelv1.JobRun) string { return enumText(r.GetState().String(), "JOB_RUN_STATE_", "") }

// prettyJob writes the settings and the runs of a job.
func prettyJob(d *formatter.Details, v *controlv1.ServiceView) {
	svc := v.GetService()
	if j := svc.GetSpec().GetReplicatedJob(); j != nil {
		d.Field(" Max Concurrent", strconv.FormatUint(newReplicatedJob(j).MaxConcurrent, 10))
		d.Field(" Total Completions", strconv.FormatUint(j.GetCompletions(), 10))
	}
	if o := svc.GetOneOff(); o != nil {
		d.Field(" One-off job of", o.GetSourceName())
		d.Field(" Deadline", formatter.ScheduleTime(o.GetDeadlineAt(), nil))
	}
	if c := svc.GetSpec().GetSchedule(); c != nil {
		d.Block("Schedule", func(det *formatter.Details) {
			det.Field("Times", c.GetCron())
			det.Field("Time zone", cmp.Or(c.GetTimezone(), "UTC"))
			det.Field("Overlap", overlap(c))
			det.Field("Deadline", duration(c.GetDeadline()))
			det.Field("Keep", number(int64(c.GetKeep())))
			det.Field("Next run", formatter.NextRun(v))
			if at := svc.GetJob().GetSkippedAt(); at != 0 {
				det.Field("Last skipped", formatter.ScheduleTime(at, c)+": "+svc.GetJob().GetSkippedReason())
			}
		})
	}
	d.Block("Runs", func(det *formatter.Details) {
		for _, r := range slices.Backward(svc.GetJob().GetRuns()) {
			det.Field(strconv.FormatUint(r.GetNumber(), 10), describeRun(r, svc.GetSpec().GetSchedule()))
		}
	})
}

// describeRun formats a run, for example "completed, started 2026-12-21 03:00 CET, took 2 minutes".
func describeRun(r *modelv1.JobRun, s *modelv1.Schedule) string {
	text := runState(r) + ", started " + formatter.ScheduleTime(r.GetStartedAt(), s)
	if r.GetLate() {
		text += ", late for " + formatter.ScheduleTime(r.GetScheduledAt(), s)
	}
	if end := r.GetEndedAt(); end != 0 {
		text += ", took " + formatter.FormatDuration(time.Duration(end-r.GetStartedAt()))
	}
	if r.GetLeftOut() > 0 {
		text += ", " + formatter.LeftOut(r)
	}
	if r.GetMessage() != "" {
		text += ": " + r.GetMessage()
	}
	return text
}
