package exectest

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func keepsHealth(t *testing.T, r *conformanceRun) {
	template := proto.CloneOf(r.Forever)
	template.Container.Health = &modelv1.HealthCheck{Test: []string{containerspec.TestShell, "exit 0"}, Retries: 7}
	began := time.Now()
	s, c := r.started(t, template)
	h, err := r.runtime().Task(s).Health(r.ctx)
	must(t, "read the health", err)
	if h.Check.GetRetries() != 7 || h.Check.GetInterval() == 0 || h.StartedAt.Before(began) || h.State != (exec.HealthState{}) {
		t.Errorf("health of a new container is %+v, want 7 retries, complete values, the time of its start and no state", h)
	}
	if c, _ := r.listed(t, s.Task); !c.AwaitsHealth {
		t.Errorf("a container without a successful check is listed as %+v, want that it waits for one", c)
	}
	want := exec.HealthState{Healthy: true, Failures: 2, Unhealthy: "unhealthy: no answer", Withdrawn: "unhealthy: lags", Answer: modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK}
	must(t, "store the health", c.SaveHealth(r.ctx, want))
	if h, err = r.runtime().Task(s).Health(r.ctx); err != nil || h.State != want {
		t.Errorf("health is %+v, %v; want state %+v", h, err, want)
	}
	if c, _ := r.listed(t, s.Task); c.AwaitsHealth {
		t.Errorf("a healthy container is listed as %+v, want that it does not wait for a check", c)
	}
	must(t, "shut down", c.Shutdown(r.ctx))
	exit, err := c.Wait(r.ctx)
	if err != nil || exit.Unhealthy != want.Unhealthy {
		t.Errorf("exit %+v, %v; want the reason why the container was unhealthy", exit, err)
	}
	if err := c.SaveHealth(r.ctx, exec.HealthState{}); !errors.Is(err, exec.ErrGone) {
		t.Errorf("store the health of an ended container: %v, want %v", err, exec.ErrGone)
	}
	if _, err := r.runtime().Task(r.spec(nil)).Health(r.ctx); !errors.Is(err, exec.ErrGone) {
		t.Errorf("health of a missing container: %v, want %v", err, exec.ErrGone)
	}
}
