package worker

import (
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// TestAfterARestoreATaskStartsNoNewContainer: another container may have the addresses of the task by now.
func TestAfterARestoreATaskStartsNoNewContainer(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		runs, ended, prepared, removed := id.New(), id.New(), id.New(), id.New()
		f.apply(f.complete(5, f.put(runs, 4, taskstate.Running), f.put(ended, 4, taskstate.Running), f.put(prepared, 4, taskstate.Ready)))
		f.wantLast("before the restore", prepared, taskstate.Ready)
		f.host.Exit(ended, exec.Exit{Code: 1, At: time.Now()})

		f.history = id.New()
		var put []*dispatchv1.Assignment
		for _, x := range []id.ID{runs, ended, prepared, removed} {
			a := f.put(x, 4, taskstate.Running)
			a.OnlyContinue = true
			put = append(put, a)
		}
		restored := f.complete(9, put...)
		restored.Confirmed = true
		f.apply(restored)
		f.wantLast("whose container runs", runs, taskstate.Running)
		f.wantLast("whose container has ended", ended, taskstate.Failed)
		f.wantLast("whose container was never started", prepared, taskstate.Orphaned)
		f.wantLast("without a container", removed, taskstate.Orphaned)
		f.wantContainers("after the restore", runs, ended, prepared)
		f.crash()
		f.start()
		f.wantLast("whose container runs, after a crash of the agent", runs, taskstate.Running)
	})
}

// TestATaskThatWaitsForItsSecretEndsIfItHasAlreadyRun uses a journal from before the start of the task.
func TestATaskThatWaitsForItsSecretEndsIfItHasAlreadyRun(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		task, secret := id.New(), id.New()
		f.apply(withSecret(f.complete(5, f.put(task, 4, taskstate.Running)), secret, ""))
		ran := f.put(task, 4, taskstate.Running)
		ran.OnlyContinue = true
		f.apply(withSecret(f.complete(9, ran), secret, ""))
		f.wantLast("that the managers have as running", task, taskstate.Orphaned)
	})
}
