package stackspec_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAScheduleMakesAServiceAJob(t *testing.T) {
	t.Parallel()
	own := map[string]any{"schedule": " 0  3 * * *", "schedule-timezone": "Europe/Berlin", "schedule-overlap": "queue", "schedule-deadline": "4h", "schedule-keep": 7}
	want := &modelv1.Schedule{Cron: "0 3 * * *", Timezone: "Europe/Berlin", Overlap: modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_QUEUE, Deadline: int64(4 * time.Hour), Keep: 7}
	for _, mode := range []string{"", "replicated-job", "global-job"} {
		stack := extended(own, nil, mode)
		spec := stack.Services[0].Spec
		if len(stack.Faults) > 0 || !proto.Equal(spec.GetSchedule(), want) || (spec.GetReplicatedJob() == nil) != (mode == "global-job") {
			t.Errorf("mode %q: got %v, %v; want a job with the schedule %v", mode, spec, stack.Faults, want)
		}
	}
}

func TestEachFaultOfAJobNamesItsKey(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		key        string
		value      any
		mode, want string
	}{
		{"schedule", "", "", "want minute, hour"},
		{"schedule", nil, "", "want minute, hour"},
		{"schedule", "0 25 * * *", "", "want minute, hour"},
		{"schedule", "@daily", "replicated", "only a job runs at certain times"},
		{"schedule-timezone", "Mars/Olympus", "", "Mars/Olympus"},
		{"schedule-overlap", "wait", "", "want queue or replace or skip"},
		{"schedule-deadline", 60, "", "want a duration"},
		{"schedule-deadline", "-1h", "", "want a duration"},
		{"schedule-keep", 1 << 20, "", "want a number of runs"},
		{"run-on-deploy", "once", "", "want false or true"},
		{"max-concurrent", -1, "", "want a number of tasks"},
		{"max-concurrent", 2, "global-job", "only a service in mode replicated-job"},
	} {
		own := map[string]any{"schedule": "@daily"}
		own[c.key] = c.value
		faults := extended(own, nil, c.mode).Faults
		if len(faults) != 1 || faults[0].Path.String() != "services.web.x-skep."+c.key || !strings.Contains(faults[0].Text, c.want) {
			t.Errorf("%s: %v: got the faults %v, want one at that key with %q", c.key, c.value, faults, c.want)
		}
	}
	if faults := extended(map[string]any{"schedule-keep": 3}, nil, "replicated-job").Faults; len(faults) != 1 || faults[0].Text != "it needs the key schedule" {
		t.Errorf("an option without a schedule: got the faults %v, want one", faults)
	}
}
