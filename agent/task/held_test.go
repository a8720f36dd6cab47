package task

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fixtureWithVolume has a task with a named volume, and an image whose pull takes a minute.
func fixtureWithVolume(volumeErr error) *fixture {
	f := newFixture()
	f.spec.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
	f.host.SetScript(func(exec.Spec) exectest.Script {
		return exectest.Script{PrepareDelay: time.Minute, VolumeErr: volumeErr}
	})
	return f
}

var errNoDisk = taskstate.Reject(errors.New("no such disk"))

func TestAHeldTaskPullsBeforeItsReleaseAndAttachesItsVolumesAfterIt(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		next      State
		volumeErr error
		want      string
	}{
		{taskstate.Running, nil, "accepted preparing ready starting running"},
		{taskstate.Running, errNoDisk, "accepted preparing ready rejected"},
		{taskstate.Shutdown, errNoDisk, "accepted preparing ready shutdown"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := fixtureWithVolume(tt.volumeErr)
			r := f.runner(taskstate.Ready, nil)
			go r.Run(t.Context())
			f.want(t, "accepted preparing")
			time.Sleep(time.Hour)
			f.want(t, "accepted preparing ready")
			r.SetDesired(tt.next)
			f.want(t, tt.want)
		})
	}
}

func TestATaskThatIsReleasedDuringItsPullIsReadyOnlyWithItsVolumes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := fixtureWithVolume(errNoDisk)
		r := f.runner(taskstate.Ready, nil)
		go r.Run(t.Context())
		time.Sleep(time.Minute / 2)
		r.SetDesired(taskstate.Running)
		time.Sleep(time.Minute / 2)
		f.want(t, "accepted preparing rejected")
	})
}

func TestTheNextAgentFinishesThePreparationOfAHeldTask(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := fixtureWithVolume(nil)
		if err := f.host.Runtime(f.spec.Cluster, f.spec.Node).Task(f.spec).PrepareHeld(t.Context()); err != nil {
			t.Fatal(err)
		}
		r := f.runner(taskstate.Ready, &modelv1.TaskStatus{State: taskstate.Ready})
		go r.Run(t.Context())
		f.want(t, "")
		r.SetDesired(taskstate.Running)
		f.want(t, "starting running")
	})
}
