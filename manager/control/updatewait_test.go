package control

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	unspecified   = modelv1.UpdateWait_UPDATE_WAIT_UNSPECIFIED
	waitRunning   = modelv1.UpdateWait_UPDATE_WAIT_RUNNING
	waitMonitored = modelv1.UpdateWait_UPDATE_WAIT_MONITORED
)

// wantWaitModes checks the wait modes for updates and rollbacks of a service.
func (w *world) wantWaitModes(ref string, update, rollback modelv1.UpdateWait) {
	w.Helper()
	spec := w.View(ref).GetService().GetSpec()
	if got := spec.GetUpdate().GetWait(); got != update {
		w.Errorf("updates of %s wait for %v, want %v", ref, got, update)
	}
	if got := spec.GetRollback().GetWait(); got != rollback {
		w.Errorf("rollbacks of %s wait for %v, want %v", ref, got, rollback)
	}
}

func named(name string, update *modelv1.UpdateConfig) *controlv1.CreateServiceRequest {
	req := web()
	req.Spec.Name, req.Spec.Update = name, update
	return req
}

func TestUpdatesOfNewServicesMonitorTasksByDefault(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(named("old", nil))
	w.wantWaitModes("old", unspecified, unspecified)
	w.RaiseToLevelTwo()
	w.Create(named("new", nil))
	w.wantWaitModes("new", waitMonitored, waitRunning)
	w.Create(named("partly", &modelv1.UpdateConfig{Parallelism: 2}))
	w.wantWaitModes("partly", waitMonitored, waitRunning)
	w.Create(named("quick", &modelv1.UpdateConfig{Parallelism: 1, Wait: waitRunning}))
	w.wantWaitModes("quick", waitRunning, waitRunning)
}

func TestAnUpdateByAnOldClientKeepsTheWaitMode(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(named("old", nil))
	w.RaiseToLevelTwo()
	w.Create(named("new", nil))
	change := func(ref string, wait modelv1.UpdateWait) {
		t.Helper()
		if err := w.Update(ref, func(req *controlv1.UpdateServiceRequest) {
			req.Spec = proto.CloneOf(req.GetSpec())
			req.Spec.Labels = map[string]string{"wait": wait.String()}
			req.Spec.Update.Wait, req.Spec.Rollback = wait, nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	change("old", unspecified)
	w.wantWaitModes("old", unspecified, unspecified)
	change("new", unspecified)
	w.wantWaitModes("new", waitMonitored, waitRunning)
	change("new", waitRunning)
	w.wantWaitModes("new", waitRunning, waitRunning)
	change("old", waitMonitored)
	w.wantWaitModes("old", waitMonitored, unspecified)
}

func TestWaitModesNeedFeatureLevelTwo(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	_, err := w.CreateService(w.Ctx(), named("early", &modelv1.UpdateConfig{Wait: waitMonitored}))
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "the setting update.wait needs feature level 2", "--feature-level latest")
	w.RaiseToLevelTwo()
	_, err = w.CreateService(w.Ctx(), named("bogus", &modelv1.UpdateConfig{Wait: 9}))
	if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "update wait: want running or monitored") {
		t.Errorf("unknown wait mode: got error %v, want InvalidArgument", err)
	}
}
