package stackspec

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// scheduleKey is the key of x-skep with the cron expression. The keys of its options begin with it.
const scheduleKey = "schedule"

// hasSchedule reports whether the value of x-skep has a schedule.
func hasSchedule(extension any) bool {
	own, _ := extension.(map[string]any)
	_, has := own[scheduleKey]
	return has
}

// setSchedule translates the keys of a schedule, which have the names and values of the flags of "ctl service create", and
// run-on-deploy.
func (t *translator) setSchedule(out *Service, texts map[string]string) {
	at, spec := out.Path.With(ownKey), out.Spec
	_, hasTimes := texts[scheduleKey]
	switch {
	case len(texts) == 0:
		return
	case !hasTimes:
		t.fault(at.With(slices.Min(slices.Collect(maps.Keys(texts)))), "it needs the key schedule")
		return
	case !servicemode.IsJob(spec):
		t.fault(at.With(scheduleKey), "only a job runs at certain times; want deploy.mode replicated-job or global-job")
		return
	}
	s := &modelv1.Schedule{Cron: strings.Join(strings.Fields(texts[scheduleKey]), " "), Timezone: strings.TrimSpace(texts["schedule-timezone"])}
	if _, err := calendar.Parse(&modelv1.Schedule{Cron: s.GetCron()}); err != nil { // also for an empty variable, with which the job would run at once
		t.fault(at.With(scheduleKey), "%v", err)
	} else if _, err := calendar.Parse(s); err != nil {
		t.fault(at.With("schedule-timezone"), "%v", err)
	}
	s.Overlap = choose(t, at.With("schedule-overlap"), texts["schedule-overlap"], map[string]modelv1.ScheduleOverlap{
		"skip":    modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_SKIP,
		"queue":   modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_QUEUE,
		"replace": modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_REPLACE,
	})
	if text, has := texts["schedule-deadline"]; has {
		deadline, err := time.ParseDuration(text)
		if s.Deadline = int64(deadline); err != nil || deadline < 0 {
			t.fault(at.With("schedule-deadline"), "%q: want a duration such as 10m or 1h30m", text)
		}
	}
	if text, has := texts["schedule-keep"]; has {
		n, err := strconv.ParseUint(text, 10, 32)
		if s.Keep = uint32(n); err != nil || n > servicemode.MaxKeptRuns {
			t.fault(at.With("schedule-keep"), "%q: want a number of runs, at most %d", text, servicemode.MaxKeptRuns)
		}
	}
	spec.Schedule = s
	if text, has := texts["run-on-deploy"]; has {
		out.RunOnDeploy = choose(t, at.With("run-on-deploy"), text, map[string]bool{"true": true, "false": false})
	}
}

func (t *translator) setMaxConcurrent(at Path, spec *modelv1.ServiceSpec, text string) {
	n, err := strconv.ParseUint(text, 10, 32)
	switch job := spec.GetReplicatedJob(); {
	case err != nil:
		t.fault(at, "%q: want a number of tasks", text)
	case job == nil:
		t.fault(at, "only a service in mode replicated-job has this limit")
	default:
		job.MaxConcurrent = n
	}
}
