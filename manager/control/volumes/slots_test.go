package volumes_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createWithGap creates a service whose two replicas have the slots 2 and 3. Their tasks have no node.
func (w *world) createWithGap(req *controlv1.CreateServiceRequest) {
	w.Helper()
	req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 2}}
	x := w.Create(req)
	for _, slot := range []byte{2, 3} {
		w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: num(70 + slot).Bytes(), Service: x.Bytes(), Revision: 1, Slot: uint64(slot), Desired: taskstate.Running,
		}}})
	}
}

func TestOnlyTheVolumesOfExistingSlotsAreInUse(t *testing.T) {
	t.Parallel()
	const source = "db-{{.Task.Slot}}"
	for kind, req := range map[string]*controlv1.CreateServiceRequest{"with the option pin": pinnedService("db", source), "without it": plainService(source, 2)} {
		w := volumeWorld(t, swarmtest.NodeVolumes{1: {{Name: "db-1", Id: num(91).Bytes()}, {Name: "db-3", Id: num(93).Bytes()}}, 2: nil, 3: nil})
		w.PutVolume(91, "db-1", 1, false)
		w.PutVolume(93, "db-3", 1, false)
		w.createWithGap(req)
		remove := func(name string) error {
			_, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: name})
			return err
		}
		if err := remove("db-3"); err == nil || !strings.Contains(err.Error(), "volume db-3 is in use by service db") {
			t.Errorf("%s: the removal of the volume of slot 3: %v, want refused", kind, err)
		}
		if err := remove("db-1"); err != nil {
			t.Errorf("%s: the removal of the volume that no slot has: %v", kind, err)
		}
	}
}

func TestANewPinFindsTheDataOfSlotsAfterAGap(t *testing.T) {
	t.Parallel()
	w := newSearchWorld(t, swarmtest.NodeVolumes{3: {{Name: "db-1"}, {Name: "db-2"}}, 2: {{Name: "db-3"}}})
	w.createWithGap(plainService("db-{{.Task.Slot}}", 2))
	if err := w.Update("db", addPin); err != nil {
		t.Fatal(err)
	}
	w.wantPin("db-1", "")
	w.wantPin("db-2", "dev03")
	w.wantPin("db-3", "dev02")
}

func TestAConstraintAgainstThePinOfASlotAfterAGapCausesAWarning(t *testing.T) {
	t.Parallel()
	w := volumeWorld(t, swarmtest.NodeVolumes{1: {{Name: "db-3", Id: num(93).Bytes()}}, 2: nil, 3: nil})
	w.PutVolume(93, "db-3", 1, false)
	w.createWithGap(pinnedService("db", "db-{{.Task.Slot}}"))
	v := w.View("db")
	template := pinnedService("db", "db-{{.Task.Slot}}").GetTemplate()
	template.Placement = &modelv1.Placement{Constraints: []string{"node.hostname==dev02"}}
	resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
		RequestId: newRequestID(), Ref: "db", Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(), Template: template,
	})
	if got := strings.Join(resp.GetWarnings(), "\n"); err != nil || !strings.Contains(got, "volume db-3 is pinned to node dev01") {
		t.Errorf("warnings %q, error %v; want a warning about db-3", got, err)
	}
}
