package exectest

import (
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/wait"
)

func wantProcesses(t *testing.T, c exec.Controller, when string, want bool) {
	t.Helper()
	if got := c.HasProcesses(); got != want {
		t.Errorf("HasProcesses %s = %v, want %v", when, got, want)
	}
}

func hasProcesses(t *testing.T, r *conformanceRun) {
	wantProcesses(t, r.runtime().Task(r.spec(r.Forever)), "without a container", false)
	s, _ := r.started(t, r.Forever)
	wantProcesses(t, r.runtime().Task(s), "after a restart of the agent", true)
	_, c := r.started(t, r.Exits(0))
	_, err := c.Wait(r.ctx)
	must(t, "wait", err)
	wantProcesses(t, c, "after the exit", false)
}

func stopsByForce(t *testing.T, r *conformanceRun) {
	must(t, "force the stop of a missing container", r.runtime().Task(r.spec(r.Forever)).ForceStop(r.ctx))
	s, c := r.started(t, r.Forever)
	for range 2 {
		must(t, "force the stop", c.ForceStop(r.ctx))
		wantProcesses(t, c, "after a forced stop", false)
	}
	err := c.Shutdown(r.ctx)
	for err != nil && wait.Sleep(r.ctx, 50*time.Millisecond) { // it can fail until containerd has cleaned up after the killed shim
		err = c.Shutdown(r.ctx)
	}
	must(t, "shut down", err)
	l, _ := r.listed(t, s.Task)
	wantListed(t, l, true, false)
}

func probesWrite(t *testing.T, r *conformanceRun) {
	for range 2 {
		must(t, "probe", r.runtime().ProbeWrite(r.ctx))
	}
}
