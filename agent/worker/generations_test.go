package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func (f *fixture) putPinned(task, volume id.ID) *dispatchv1.Assignment {
	a := f.put(task, 4, taskstate.Running)
	a.Volumes = []*dispatchv1.AssignedVolume{{Id: volume.Bytes(), Name: "db", Used: true}}
	return a
}

func TestAPinnedTaskOfTheJournalStartsNoContainerBeforeTheManagersAnswer(t *testing.T) {
	for name, script := range map[string]exectest.Script{"preparing": {PrepareDelay: time.Minute}, "starting": {StartDelay: time.Minute}} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				pinned, other, volume := id.New(), id.New(), id.New()
				f.host.SetScript(func(exec.Spec) exectest.Script { return script })
				set := f.complete(5, f.putPinned(pinned, volume), f.put(other, 4, taskstate.Running))
				f.apply(set)
				waitForSweep()
				f.halt()
				f.start()
				time.Sleep(10 * time.Minute)
				f.wantLast("without a volume", other, taskstate.Running)
				if n := f.host.Starts(pinned); n > 0 {
					t.Errorf("the task with the volume was started %d times without managers", n)
				}
				f.apply(set)
				time.Sleep(10 * time.Minute)
				want := taskstate.Running
				if script.StartDelay > 0 {
					want = taskstate.Orphaned // it gets a successor
				}
				f.wantLast("with the volume", pinned, want)
			})
		})
	}
}

func TestOnlyTheUsersOfOlderDataAreStopped(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		user, other, older := id.New(), id.New(), id.New()
		f.apply(f.complete(5, f.putPinned(user, older), f.putPinned(other, id.New())))
		waitForSweep()
		f.StopUsersOf(older, "older data")
		synctest.Wait()
		f.wantLast("with the older data", user, taskstate.Orphaned)
		f.wantLast("with another volume", other, taskstate.Running)
		if status, _ := f.status(user); status.GetError() != "older data" {
			t.Errorf("the task has the error %q, want the reason", status.GetError())
		}
	})
}
