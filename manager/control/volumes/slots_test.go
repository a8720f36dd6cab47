package volumes_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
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

// twoSlots returns a swarm in which the service db runs with the volumes db-1 and db-2 of dev01. Its tasks do not stop until
// the test clears IgnoresStops. kind is "option pin", "pinned without the option" or "no pin".
func twoSlots(t *testing.T, kind string) pinWorld {
	w, req := newPinWorld(t), plainService("db-{{.Task.Slot}}", 2, "node.hostname==dev01")
	w.nodes[1] = []*modelv1.NodeVolume{{Name: "db-1"}, {Name: "db-2"}}
	places := "dev01 dev01"
	if kind != "no pin" {
		places = "dev01* dev01*"
		d := &modelv1.NodeDescription{Hostname: "dev01", FeatureLevel: featurelevel.Floor, WireguardKey: []byte{1}, Volumes: map[string][]byte{}}
		for i, v := range w.nodes[1] {
			v.Id = num(byte(91 + i)).Bytes()
			d.Volumes[v.GetName()] = v.GetId()
			w.PutVolume(byte(91+i), v.GetName(), 1, false)
		}
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(1).Bytes(), Description: d}}})
	}
	if kind == "option pin" {
		req.Template.Container.Mounts[0].VolumeOptions = map[string]string{"pin": "true"}
	}
	w.Create(req)
	w.wantPlaces(places)
	for task := range w.Snapshot().Tasks() {
		w.nodes[1][task.Slot-1].Tasks = [][]byte{task.ID.Bytes()}
	}
	w.IgnoresStops = true
	return w
}

// removeWhile requests the removal of a volume, and calls meanwhile when the request has waited for ten seconds.
func (w pinWorld) removeWhile(name string, meanwhile func()) error {
	w.Helper()
	result := make(chan error, 1)
	go func() { result <- w.removeVolume(name) }()
	w.Pass(10 * time.Second)
	synctest.Wait()
	if len(result) > 0 {
		w.Fatalf("the removal of %s has not waited: %v", name, <-result)
	}
	meanwhile()
	return <-result
}

func (w pinWorld) endStoppingTasks() {
	w.IgnoresStops = false
	w.Settle(nil)
}

func TestARemovalWaitsForTheStoppingTaskOfARemovedSlot(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"option pin", "pinned without the option", "no pin"} {
		synctest.Test(t, func(t *testing.T) {
			w := twoSlots(t, kind)
			w.scale(1)
			w.WantRefusal(w.removeVolume("db-1"), errdefs.IsFailedPrecondition, "in use by service db", "--mount-rm")

			ctx, stop := context.WithTimeout(w.Ctx(), 10*time.Second)
			defer stop()
			_, err := w.RemoveVolume(ctx, &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: "db-2"})
			w.WantRefusal(err, errdefs.IsFailedPrecondition, "have not ended yet", "ctl volume rm db-2")
			if ctx.Err() != nil {
				t.Errorf("%s: the refusal came after the deadline of the request", kind)
			}

			if err := w.removeWhile("db-2", w.endStoppingTasks); err != nil || len(w.nodes[1]) != 1 {
				t.Errorf("%s: got %v, and the node has %v; want only db-1", kind, err, w.nodes[1])
			}
		})
	}
}

// A rollback of that update would need the data.
func TestARemovalDoesNotWaitForAnUpdateThatRemovesTheMount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := twoSlots(t, "option pin")
		if err := w.Update("db", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts = nil }); err != nil {
			t.Fatal(err)
		}
		w.Settle(nil)
		began := time.Now()
		w.WantRefusal(w.removeVolume("db-1"), errdefs.IsFailedPrecondition, "have not ended yet", "ctl volume rm db-1")
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the removal has waited for %v", waited)
		}
	})
}

func TestARemovalThatHasWaitedDeletesNoOtherData(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := twoSlots(t, "no pin")
		w.scale(1)
		err := w.removeWhile("db-2", func() {
			w.nodes[1][1] = &modelv1.NodeVolume{Name: "db-2", Id: num(99).Bytes()}
			w.PutVolume(99, "db-2", 1, false)
		})
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "another command has changed it", "ctl volume ls")
	})
}

// Scripts for released versions delete the volumes of the higher slots in this way.
func TestAServiceWithZeroReplicasKeepsOnlyThePinnedVolumeOfItsFirstSlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := twoSlots(t, "option pin")
		w.scale(0)
		w.WantRefusal(w.removeVolume("db-1"), errdefs.IsFailedPrecondition, "in use by service db", "--mount-rm")
		if err := w.removeWhile("db-2", w.endStoppingTasks); err != nil {
			t.Error(err)
		}
	})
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
