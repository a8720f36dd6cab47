package volumes_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The node with the data joins later than one lease after the restore, and another node has got a copy meanwhile.
func TestARepeatedPinDoesNotTakeTheCopyOfAnotherNodeAfterARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := withAbsentData(t)
		w.nodes[3] = nil
		w.Restore()
		w.rejoin(id.ID{}, 1, 2, 3)
		w.MarkDown(4, w.Snapshot().Now().UnixNano())
		w.Pass(time.Minute)
		w.wantPlaces("pending")
		w.nodes[1] = []*modelv1.NodeVolume{{Name: "data"}}
		refusal := w.Update("db", addPin)
		w.Settle(nil)
		w.nodes[4] = []*modelv1.NodeVolume{{Name: "data", Id: num(90).Bytes()}}
		w.rejoin(num(90), 4)
		if refusal != nil {
			w.change(addPin)
		}
		if w.wantPlaces("dev04*"); t.Failed() {
			t.Log(w.FormatAnswer("db"))
		}
	})
}

// withUnmarkedData returns a swarm in which the data of db is pinned to dev04, which is back, and no task has written the id beside it.
func withUnmarkedData(t *testing.T) searchWorld {
	w := withAbsentData(t)
	w.pinAndLose()
	w.scale(0)
	w.nodes[3], w.nodes[4] = nil, []*modelv1.NodeVolume{{Name: "data"}}
	w.Observe(4, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, RebootedAt: w.Snapshot().Now().UnixNano()})
	w.Pass(time.Minute)
	w.Settle(nil)
	return w
}

func TestAPinThatNoTaskHasUsedCanBeMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := withUnmarkedData(t)
		if _, err := w.MoveVolume(w.Ctx(), &controlv1.MoveVolumeRequest{RequestId: newRequestID(), Ref: "data", Node: "dev02"}); err != nil {
			t.Error(err)
		}
	})
}

func TestAPinThatNoTaskHasUsedIsOneVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := withUnmarkedData(t)
		list, err := w.ListVolumes(w.Ctx(), &controlv1.ListVolumesRequest{})
		if got := list.GetVolumes(); err != nil || len(got) != 1 || !got[0].GetPinned() {
			t.Errorf("got %v, %v; want one pinned volume", got, err)
		}
		if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "db"}); err != nil {
			t.Fatal(err)
		}
		w.Settle(nil)
		if err := w.removeVolume("data"); err != nil || w.Snapshot().VolumeByName("data") != nil {
			t.Errorf("volume rm: %v, and the pin is %v", err, w.Snapshot().VolumeByName("data"))
		}
	})
}
