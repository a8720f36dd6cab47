package servicespec

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkHealth returns the faults of a service with a health check.
func checkHealth(h *modelv1.HealthCheck) error {
	return check(func(_ *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) { tpl.Container.Health = h })
}

func TestHealthCheckIsValidated(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		health *modelv1.HealthCheck
		want   string
	}{
		{&modelv1.HealthCheck{Test: []string{"exit 0"}}, `health check "exit 0": want CMD, CMD-SHELL or NONE first`},
		{&modelv1.HealthCheck{Test: []string{"CMD"}}, "health check CMD: the command is missing"},
		{&modelv1.HealthCheck{Test: []string{"CMD-SHELL", ""}}, "health check CMD-SHELL: the command is missing"},
		{&modelv1.HealthCheck{Test: []string{"NONE", "true"}}, "health check NONE: want no command"},
		{&modelv1.HealthCheck{Test: []string{"CMD", "a\x00b"}}, "cannot contain the character NUL"},
		{&modelv1.HealthCheck{Interval: -1}, "health check interval -1ns: want 0 to a year"},
		{&modelv1.HealthCheck{Timeout: 1000}, "health check timeout 1µs: at least 1ms"},
		{&modelv1.HealthCheck{StartPeriod: int64(10_000 * time.Hour)}, "health check start period 10000h0m0s: want 0 to a year"},
		{&modelv1.HealthCheck{StartInterval: 1}, "health check start interval 1ns: at least 1ms"},
		{&modelv1.HealthCheck{Retries: 1 << 30}, "health check retries 1073741824: at most 1048576"},
	} {
		if err := checkHealth(tt.health); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v: %v, want %q", tt.health, err, tt.want)
		}
	}
	for _, h := range []*modelv1.HealthCheck{
		{Test: []string{"CMD", "true"}, Interval: int64(time.Millisecond)}, {Test: []string{"CMD-SHELL", "exit 0"}}, {Test: []string{"NONE"}}, {Retries: 1},
	} {
		if err := checkHealth(h); err != nil {
			t.Errorf("%v: %v, want no error", h, err)
		}
	}
}
