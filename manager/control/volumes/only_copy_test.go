package volumes_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The host of a moved volume has joined again. The database waits for the data, which only the new node has.
func TestTheOnlyCopyOnARejoinedHostIsInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newRejoinWorld(t, true)
		w.MarkDown(3, w.Snapshot().Now().UnixNano())
		w.joinAs(4, "dev03", num(90))
		w.Pass(time.Minute)
		w.wantPlaces("dev03*?")
		list, err := w.ListVolumes(w.Ctx(), &controlv1.ListVolumesRequest{})
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range list.GetVolumes() {
			if len(v.GetServices()) == 0 {
				t.Errorf("%s/%s is dangling (pinned: %v)", v.GetNodeName(), v.GetVolume().GetName(), v.GetPinned())
			}
		}
		if err := w.removeVolume("dev03/data"); err == nil || len(w.nodes[4]) == 0 {
			t.Errorf("volume rm dev03/data: %v; copies left: %d", err, len(w.nodes[4]))
		}
	})
}

// dev02 has joined again while it had the volume, which then moved to dev01. Now it moves back.
func TestAMoveDoesNotAdviseToDeleteItsResult(t *testing.T) {
	w := newMoveWorld(t)
	w.Node(4, modelv1.Role_ROLE_WORKER)
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(4).Bytes(), Description: &modelv1.NodeDescription{
		Hostname: "dev02", FeatureLevel: featurelevel.Floor, Volumes: map[string][]byte{"db": num(90).Bytes()}}}}})
	w.MarkDown(4, 1)
	resp, err := w.move(newRequestID(), "dev02")
	if err != nil || !resp.GetDone() {
		t.Fatal(resp, err)
	}
	w.wantAt(2)
	for _, text := range resp.GetWarnings() {
		if _, ref, ok := strings.Cut(text, "ctl volume rm "); ok {
			if got, _ := w.GetVolume(w.Ctx(), &controlv1.GetVolumeRequest{Ref: ref}); got.GetVolume().GetPinned() {
				t.Errorf("the warning %q names the only copy", text)
			}
		}
	}
}

func TestAPinThatFoundDataIsNotCalledUnused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, swarmtest.NodeVolumes{3: {{Name: "data"}}})
		req := pinnedService("db", "data")
		req.Template.Placement = &modelv1.Placement{Constraints: []string{"node.hostname==dev02"}}
		resp, err := w.CreateService(w.Ctx(), req)
		if err != nil {
			t.Fatal(err)
		}
		w.wantPin("data", "dev03")
		if got := strings.Join(resp.GetWarnings(), "\n"); strings.Contains(got, "volume unpin") || !strings.Contains(got, "volume move") {
			t.Errorf("warnings:\n%s\nwant the move, not unpin", got)
		}
	})
}

// The host joins again, drained, so that its volume can be moved away.
func TestAMoveFromARejoinedHostLeavesNoServiceBehind(t *testing.T) {
	for _, scale := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newPinWorld(t)
			w.runBeforePin()
			w.MarkDown(3, w.Snapshot().Now().UnixNano())
			w.wantPlaces("dev03?")
			w.nodes[4] = slices.Clone(w.nodes[3])
			delete(w.nodes, 3)
			w.Node(4, modelv1.Role_ROLE_WORKER)
			w.SetAvailability("dev04", modelv1.Availability_AVAILABILITY_DRAIN)
			w.reportData(4)
			w.wantPlaces("pending")
			if scale {
				w.scale(0)
			}
			err := w.moveData()
			if (err == nil) != scale {
				t.Fatalf("scaled to 0: %v; got %v, want a refusal only without that", scale, err)
			}
			if err != nil {
				w.wantPlaces("pending")
				return
			}
			w.scale(1)
			w.wantPlaces("dev02*")
		})
	}
}

// The service ran before the pin, and its task was replaced since, for example after a reboot.
func TestAMoveAgainstAConstraintLetsTheServiceWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.Create(plainService("data", 1, "node.hostname==dev03"))
		w.wantPlaces("dev03")
		w.pin("data")
		for task := range w.Snapshot().Tasks() {
			w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: task.ID.Bytes(), Node: task.Node.Bytes(), Status: &modelv1.TaskStatus{State: taskstate.Failed}}}})
		}
		w.Settle(nil)
		w.Pass(time.Minute)
		w.wantPlaces("dev03*")
		w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_DRAIN)
		w.wantPlaces("pending")
		if err := w.moveData(); err != nil {
			t.Fatal(err)
		}
		w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_ACTIVE)
		w.wantPlaces("pending")
	})
}

// The steps are those of the manual for a lost node.
func TestAServiceThatIsOlderThanItsPinStartsAgainAfterItsNodeIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		w.runBeforePin()
		w.MarkDown(3, w.Snapshot().Now().UnixNano())
		w.wantPlaces("dev03?")
		w.scale(0)
		w.unpin()
		if err := w.createPin("dev02"); err != nil {
			t.Fatal(err)
		}
		w.reportVolumes(2)
		w.scale(1)
		w.wantPlaces("dev02*")
	})
}
