package health

import (
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestACheckThatPassesAndFailsInTurnsChangesTheReadinessRarely(t *testing.T) {
	t.Parallel()
	m := newMonitor(exec.Health{
		Check: &modelv1.HealthCheck{Retries: 1, Action: modelv1.HealthAction_HEALTH_ACTION_WITHDRAW}, State: exec.HealthState{Healthy: true},
	})
	now, changes := time.Now(), 0
	check := func(success bool) (available bool) {
		before := m.state
		now = now.Add(time.Second)
		if m.record(result{success: success, reason: now.String()}, now); m.state != before {
			changes++
		}
		return m.state.Withdrawn == ""
	}
	for i := range 3600 {
		check(i%2 == 1)
	}
	if changes < 100 || changes > 130 {
		t.Errorf("%d changes in an hour, want about two a minute", changes)
	}
	for range (holds.Max + calmTime) / time.Second {
		check(true)
	}
	if check(false) || !check(true) {
		t.Errorf("after a calm time: state %+v, want a withdrawal and a return at once", m.state)
	}
}

func TestAWithdrawnContainerIsCheckedAtTheStartInterval(t *testing.T) {
	t.Parallel()
	m := newMonitor(exec.Health{
		Check: &modelv1.HealthCheck{Interval: int64(time.Minute), StartInterval: int64(time.Second)}, State: exec.HealthState{Healthy: true, Withdrawn: "lags"},
	})
	if m.firstPause() != time.Second || m.pause() != time.Second {
		t.Errorf("pauses %v and %v, want 1s", m.firstPause(), m.pause())
	}
}
