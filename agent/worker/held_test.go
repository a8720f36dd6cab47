package worker

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withVolume adds a named volume to the template of a message.
func withVolume(a *dispatchv1.Assignments) *dispatchv1.Assignments {
	a.Templates[0].Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
	return a
}

func TestAHeldTaskOutlivesTheAgentAndLeavesNothingWhenItIsDropped(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		released, dropped := id.New(), id.New()
		f.apply(withVolume(f.complete(5, f.put(released, 4, taskstate.Ready), f.put(dropped, 4, taskstate.Ready))))
		f.wantLast("held", released, taskstate.Ready)
		f.halt()
		f.start()
		waitForSweep()
		f.wantContainers("after a restart", released, dropped)
		if running := f.host.Running(); len(running) > 0 {
			t.Errorf("the held tasks %v run", running)
		}
		f.apply(withVolume(f.complete(6, f.put(released, 4, taskstate.Running))))
		f.wantLast("released", released, taskstate.Running)
		waitForSweep()
		f.wantContainers("after the release", released)
	})
}

func TestAHeldTaskOfARestoredStateCreatesNoContainer(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		held := id.New()
		a := f.put(held, 4, taskstate.Ready)
		a.OnlyContinue = true
		f.apply(f.complete(5, a))
		f.wantLast("held", held, taskstate.Orphaned)
		f.wantContainers("after the restore")
	})
}
