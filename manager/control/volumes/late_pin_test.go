package volumes_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func pinInsteadOfConstraint(req *controlv1.UpdateServiceRequest) {
	addPin(req)
	req.Template.Placement = nil
}

// The pin is newer than the backup, and the operator repeats it before the node with the data has joined.
func TestAPinThatIsRepeatedAfterARestoreGetsItsData(t *testing.T) {
	for name, tt := range map[string]struct {
		node   byte
		others []byte
		want   string
	}{"not moved": {1, []byte{2, 3}, "dev01*"}, "moved": {3, []byte{1, 2}, "dev03*"}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSearchWorld(t, nil)
				w.Create(plainService("data", 1))
				w.wantPlaces("dev01")
				w.Restore()
				delete(w.nodes, tt.node)
				w.rejoin(id.ID{}, tt.others...)
				refusal := w.Update("db", addPin)
				w.nodes[tt.node] = []*modelv1.NodeVolume{{Name: "data", Id: num(90).Bytes()}}
				w.rejoin(num(90), tt.node)
				if refusal != nil {
					w.change(addPin)
				}
				w.wantPlaces(tt.want)
			})
		})
	}
}

func TestAPinThatIsAddedAgainGetsTheDataOfTheEarlierOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		w.pin("data")
		w.Create(plainService("data", 1, "node.hostname==dev03"))
		w.wantPlaces("dev03*")
		w.unpin()
		w.change(addPin)
		w.wantPlaces("dev03*")
		if err := w.createPin("dev03"); err != nil {
			t.Error(err)
		}
	})
}

func TestAPinDoesNotForgetTheDataOnAHostThatHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		w.Node(4, modelv1.Role_ROLE_WORKER)
		w.Observe(4, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		w.Create(plainService("data", 1, "node.hostname==dev04"))
		w.wantPlaces("dev04")
		w.Observe(4, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, Farewell: modelv1.Farewell_FAREWELL_LEAVING, LostSince: w.Snapshot().Now().UnixNano()})
		w.wantPlaces("pending")
		refusal := w.Update("db", pinInsteadOfConstraint)
		w.wantPlaces("pending")
		w.nodes[5] = []*modelv1.NodeVolume{{Name: "data"}}
		w.joinAs(5, "dev04", id.ID{})
		if refusal != nil {
			w.change(pinInsteadOfConstraint)
		}
		_, _ = w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: num(4).String()})
		w.Pass(time.Minute)
		w.Settle(nil)
		if v := w.Snapshot().VolumeByName("data"); swarmtest.ID(v.GetNode()) != num(5) {
			t.Errorf("the volume is pinned to %s, want dev04, which has the data", display.NodeNameOf(w.Snapshot(), swarmtest.ID(v.GetNode())))
		}
	})
}

func TestADryRunRefusesAPinWhoseDataIsOnASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		w.Node(4, modelv1.Role_ROLE_WORKER)
		w.Observe(4, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		w.Create(plainService("data", 1, "node.hostname==dev04"))
		w.wantPlaces("dev04")
		changes := []*controlv1.TrialChange{w.Edit("db", pinInsteadOfConstraint)}
		w.WantDryRun(changes, fmt.Sprint("0 volumes: ", w.Update("db", pinInsteadOfConstraint)))
	})
}
