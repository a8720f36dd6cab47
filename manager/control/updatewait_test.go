package control

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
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
	x := w.Create(named("old", nil))
	old := proto.CloneOf(w.snapshot().Service(x))
	old.Spec.Update.Wait, old.Spec.Rollback.Wait = unspecified, unspecified // as the first release has stored it
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: old}})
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

func TestAnUnknownWaitModeIsRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	_, err := w.CreateService(w.Ctx(), named("bogus", &modelv1.UpdateConfig{Wait: 9}))
	if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "update wait: want running or monitored") {
		t.Errorf("unknown wait mode: got error %v, want InvalidArgument", err)
	}
}

func TestAServiceStoresThatItsUserHasAskedForTheDefaultMonitoringTime(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	isStored := func(name string, monitor time.Duration) bool {
		req := named(name, &modelv1.UpdateConfig{Parallelism: 1, Monitor: int64(monitor)})
		req.Spec.MonitorsEachStep = true
		x := w.Create(req)
		return w.snapshot().Service(x).GetSpec().GetMonitorsEachStep()
	}
	if isStored("early", 5*time.Second) {
		t.Error("stored below level 7, where older managers would drop it")
	}
	w.raiseToSeventh()
	if !isStored("usual", 5*time.Second) || isStored("long", time.Minute) {
		t.Error("want it stored for 5s, and not for 1m, which says the same")
	}
}
