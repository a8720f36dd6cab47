package control

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checked returns a request that creates a service with a health check.
func checked(h *modelv1.HealthCheck) *controlv1.CreateServiceRequest {
	req := web()
	req.Template.Container.Health = h
	return req
}

func TestHealthCheckIsValidated(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.RaiseToLevelTwo()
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
		if _, err := w.CreateService(w.Ctx(), checked(tt.health)); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v: %v, want %q", tt.health, err, tt.want)
		}
	}
	for i, h := range []*modelv1.HealthCheck{
		{Test: []string{"CMD", "true"}, Interval: int64(time.Millisecond)}, {Test: []string{"CMD-SHELL", "exit 0"}}, {Test: []string{"NONE"}}, {Retries: 1},
	} {
		req := checked(h)
		req.Spec.Name = "valid-" + string(rune('a'+i))
		w.Create(req)
	}
}

func TestHealthCheckNeedsTheFeatureLevel(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	_, err := w.CreateService(w.Ctx(), checked(&modelv1.HealthCheck{Test: []string{"NONE"}}))
	if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "the service needs feature level 2, and the swarm is at level 1") || rpc.HintOf(err) != rpc.FeatureLevelHint {
		t.Errorf("at feature level 1: %v, want a refusal with a hint", err)
	}
}
