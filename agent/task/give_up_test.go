package task

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// countedShutdowns is a controller that counts the calls of Shutdown.
type countedShutdowns struct {
	exec.Controller
	calls int
}

func (c *countedShutdowns) Shutdown(ctx context.Context) error {
	c.calls++
	return c.Controller.Shutdown(ctx)
}

// TestATaskThatCannotStartIsShutDownBeforeItsEndIsReported: that unmounts its volumes, which the next task can mount on another host.
func TestATaskThatCannotStartIsShutDownBeforeItsEndIsReported(t *testing.T) {
	t.Parallel()
	refused := errors.New("connection refused")
	for name, script := range map[string]exectest.Script{
		"no preparation succeeds": {PrepareErr: refused},
		"no start succeeds":       {StartErr: refused},
		"the start is rejected":   {StartErr: taskstate.Reject(refused)},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture()
			f.host.SetScript(func(exec.Spec) exectest.Script { return script })
			c, calls := &countedShutdowns{Controller: f.host.Runtime(f.spec.Cluster, f.spec.Node).Task(f.spec)}, 0
			report := func(_ context.Context, status *modelv1.TaskStatus) {
				if taskstate.Terminal(status.GetState()) {
					calls = c.calls
				}
			}
			r := NewRunner(Config{Name: f.spec.Name(), Controller: c, Desired: taskstate.Running, Report: report, Log: slog.New(slog.DiscardHandler)})
			if err := r.Run(t.Context()); err != nil || calls != 1 {
				t.Errorf("%s: %v, %d shutdowns before the report; want 1", name, err, calls)
			}
		})
	}
}
