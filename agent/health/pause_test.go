package health

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// paused is a container that is paused for 30 s after its start.
type paused struct{ exec.Controller }

func (p paused) Health(ctx context.Context) (exec.Health, error) {
	h, err := p.Controller.Health(ctx)
	total := min(time.Since(h.StartedAt), 30*time.Second)
	h.Pauses = exec.Pauses{Total: total, Last: h.StartedAt.Add(total)}
	return h, err
}

func TestAPauseCountsNeitherAsAFailureNorForTheStartPeriod(t *testing.T) {
	for healthy, want := range map[bool]time.Duration{true: 30 * time.Second, false: 40 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			check := command(&modelv1.HealthCheck{Interval: int64(time.Second), StartPeriod: int64(10 * time.Second), Retries: 1})
			c, began := paused{newFixture(t, check, "exit 1").agent()}, time.Now()
			c.SaveHealth(t.Context(), exec.HealthState{Healthy: healthy})
			err := AwaitUnhealthy(t.Context(), c, discard)
			if got := time.Since(began); got < want || got > want+time.Second {
				t.Errorf("healthy before: %v: %v after %v, want it with the first check after %v", healthy, err, got, want)
			}
		})
	}
}
