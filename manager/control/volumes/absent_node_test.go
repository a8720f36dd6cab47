package volumes_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withAbsentData returns a swarm in which db ran on dev04 with an ordinary volume, and dev04 does not answer. dev03 has an
// old copy.
func withAbsentData(t *testing.T) searchWorld {
	w := newSearchWorld(t, swarmtest.NodeVolumes{3: {{Name: "data"}}})
	w.Node(4, modelv1.Role_ROLE_WORKER)
	w.Observe(4, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	others := func(a modelv1.Availability) {
		for _, name := range []string{"dev01", "dev02", "dev03"} {
			w.SetAvailability(name, a)
		}
	}
	others(modelv1.Availability_AVAILABILITY_PAUSE)
	w.Create(plainService("data", 1))
	w.wantPlaces("dev04")
	others(modelv1.Availability_AVAILABILITY_ACTIVE)
	return w
}

// pinAndLose adds the pin just before the managers give dev04 up. The copy on dev03 appears only afterwards, because it would
// prevent the pin.
func (w searchWorld) pinAndLose() {
	w.Helper()
	other := w.nodes[3]
	w.nodes[3] = nil
	if err := w.Update("db", addPin); err != nil {
		w.Fatal(err)
	}
	w.nodes[3] = other
	w.MarkDown(4, w.Snapshot().Now().UnixNano())
	w.wantPlaces("dev04? pending") // the successor waits for the same node
}

func TestAPinThatIsAddedWhileItsNodeIsLostWaitsForIt(t *testing.T) {
	for name, meanwhile := range map[string]func(searchWorld){
		"the node is not removed": func(w searchWorld) {
			if _, err := w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: "dev04"}); !errdefs.IsFailedPrecondition(err) {
				w.Errorf("node rm: got %v, want a refusal", err)
			}
		},
		"the pin is not created elsewhere": func(w searchWorld) {
			if err := w.createPin(lookup.Self); !errdefs.IsAlreadyExists(err) {
				w.Errorf("volume create: got %v, want a refusal", err)
			}
		},
		"another service pins the name": func(w searchWorld) { w.Create(pinnedService("backup", "data")) },
		"it is scaled down and up":      func(w searchWorld) { w.scale(0); w.Pass(time.Minute); w.scale(1) },
		"a day passes":                  func(w searchWorld) { w.Pass(25 * time.Hour); w.Node(5, modelv1.Role_ROLE_WORKER) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := withAbsentData(t)
				w.pinAndLose()
				meanwhile(w)
				if name == "it is scaled down and up" {
					w.wantPlaces("pending")
				} else {
					w.wantPlaces("dev04? pending")
				}
				w.Observe(4, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, RebootedAt: w.Snapshot().Now().UnixNano()})
				w.Pass(time.Minute)
				w.Settle(nil)
				w.reportData(4) // the task of another service can be the first to have the pin
				w.wantPlaces("dev04*")
			})
		})
	}
}

func TestAPinThatWaitsGoesToItsHostAfterItHasJoinedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := withAbsentData(t)
		w.pinAndLose()
		w.nodes[5] = []*modelv1.NodeVolume{{Name: "data"}}
		w.joinAs(5, "dev04", id.ID{})
		if got, want := w.FormatAnswer("db"), "ctl volume create --opt pin=true --node dev04 data"; !strings.Contains(got, want) {
			t.Errorf("the explanation lacks %q:\n%s", want, got)
		}
		if err := w.removeVolume("dev04/data"); err == nil {
			t.Fatal("volume rm has deleted the data for which the service waits")
		}
		if err := w.createPin("dev04"); err != nil || swarmtest.ID(w.Snapshot().VolumeByName("data").GetNode()) != num(5) {
			t.Errorf("got %v and the pin %v, want it on the new node", err, w.Snapshot().VolumeByName("data"))
		}
	})
}

func TestAPinIsRefusedIfOnlyASilentNodeCanHaveTheDataOfTheService(t *testing.T) {
	for name, pin := range map[string]func(searchWorld) error{
		"other constraints, and an old copy elsewhere": func(w searchWorld) error {
			return w.Update("db", func(req *controlv1.UpdateServiceRequest) {
				addPin(req)
				req.Template.Placement.Constraints = []string{"node.hostname!=dev01"}
			})
		},
		"volume create": func(w searchWorld) error { return w.createPin(lookup.Self) },
		"another service": func(w searchWorld) error {
			_, err := w.CreateService(w.Ctx(), pinnedService("backup", "data"))
			return err
		},
		"no task, and a host that has left": func(w searchWorld) error {
			w.nodes[3] = nil
			w.scale(0)
			w.Observe(4, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, Farewell: modelv1.Farewell_FAREWELL_LEAVING})
			return w.Update("db", addPin)
		},
		"no task, and no other copy": func(w searchWorld) error {
			w.nodes[3] = nil
			w.scale(0)
			return w.Update("db", addPin)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := withAbsentData(t)
				err, hint := pin(w), "ctl volume create"
				if w.nodes[3] != nil { // the operator chooses between two copies
					hint = "ctl volume use"
				}
				if !strings.Contains(rpc.HintOf(err), hint) || w.Snapshot().VolumeByName("data") != nil {
					t.Errorf("got %v, want a refusal that leaves no pin", err)
				}
			})
		})
	}
}

func TestAMoveFromANodeThatIsDownLeavesNoMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.pin("data")
		w.MarkDown(3, w.Snapshot().Now().UnixNano())
		if err := w.moveData(); !errdefs.IsFailedPrecondition(err) || w.Snapshot().VolumeByName("data").GetMoved() {
			t.Errorf("got %v and the pin %v, want a refusal before the move begins", err, w.Snapshot().VolumeByName("data"))
		}
	})
}

func TestANewPinWarnsOfAHostThatHasLeft(t *testing.T) {
	t.Parallel()
	w := newSearchWorld(t, nil)
	w.Observe(3, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, Farewell: modelv1.Farewell_FAREWELL_LEAVING})
	resp, err := w.CreateService(w.Ctx(), pinnedService("db", "data"))
	if got := strings.Join(resp.GetWarnings(), "\n"); err != nil || !strings.Contains(got, "node dev03 has left the swarm") {
		t.Errorf("got the warnings %q, %v; want one that names dev03", got, err)
	}
}

func TestTheDataOfAPinExistsBeforeItsFirstTask(t *testing.T) {
	t.Parallel()
	w := newSearchWorld(t, swarmtest.NodeVolumes{3: {{Name: "data"}}})
	for _, used := range []bool{false, true} {
		if exists, _ := w.NodeHasData(t.Context(), &modelv1.Volume{Id: num(90).Bytes(), Name: "data", Node: num(3).Bytes(), Used: used}); exists == used {
			t.Errorf("used: %v: got %v for data without an id", used, exists)
		}
	}
}
