package volumes_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A copyWorld is a searchWorld with the service db, whose tasks leave a copy of the volume data on their nodes.
type copyWorld struct {
	searchWorld
	// disks has the volumes of each node, also while the node is down.
	disks swarmtest.NodeVolumes
}

func newCopyWorld(t *testing.T) copyWorld {
	w := copyWorld{newSearchWorld(t, nil), swarmtest.NodeVolumes{}}
	w.Create(cacheService("data"))
	w.run(taskstate.Running)
	return w
}

// run lets new tasks create their volume and reach a state.
func (w copyWorld) run(state taskstate.State) {
	for range 2 {
		w.Settle(func(t *store.Task) *modelv1.TaskStatus {
			if n := t.Node[15]; !t.Held() && w.disks[n] == nil {
				w.disks[n] = []*modelv1.NodeVolume{{Name: "data"}}
				w.nodes[n] = w.disks[n]
			}
			return &modelv1.TaskStatus{State: state}
		})
		w.Pass(time.Minute)
	}
}

func (w copyWorld) powerOff(n byte) {
	delete(w.nodes, n)
	w.MarkDown(n, w.Snapshot().Now().UnixNano())
}

func (w copyWorld) powerOn(n byte) {
	w.nodes[n] = w.disks[n]
	w.Observe(n, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
}

// loseFirstNode lets the tasks of db fail on dev02, while dev01 with the data is down.
func (w copyWorld) loseFirstNode() {
	w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_PAUSE)
	w.powerOff(1)
	for range 5 {
		w.run(taskstate.Failed)
	}
}

func TestAPinDoesNotTakeTheEmptyCopyOfAReplacement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCopyWorld(t)
		w.loseFirstNode()
		hint := volumes.UseCommand("NODE", "data")
		w.WantRefusal(w.Update("db", addPin), errdefs.IsFailedPrecondition, "2 nodes have data with this name: dev01 (does not answer), dev02", hint)
		w.powerOn(1)
		w.WantRefusal(w.Update("db", addPin), errdefs.IsFailedPrecondition, "2 nodes have data with this name: dev01, dev02", hint)
		if err := w.createPin("dev01"); err != nil {
			t.Fatal(err)
		}
		w.change(addPin)
		w.run(taskstate.Running)
		w.wantPlaces("dev01*")
	})
}

func TestAServiceWithoutTheOptionFollowsTheCopyThatAnOperatorChooses(t *testing.T) {
	t.Parallel()
	for _, node := range []string{"dev01", "dev02"} {
		synctest.Test(t, func(t *testing.T) {
			w := newCopyWorld(t)
			w.loseFirstNode()
			w.powerOn(1)
			if err := w.createPin(node); err != nil {
				t.Fatal(err)
			}
			w.run(taskstate.Running)
			w.wantPlaces(node + "*")
		})
	}
}

func TestACopyThatAnOperatorHasGivenUpDoesNotPreventAPin(t *testing.T) {
	t.Parallel()
	for name, giveUp := range map[string]func(copyWorld){
		"deleted": func(w copyWorld) { w.disks[1] = nil; w.powerOn(1) },
		"node removed": func(w copyWorld) {
			w.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindMember, Key: store.MemberKey(1)}}})
			w.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindNode, Key: num(1).Bytes()}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newCopyWorld(t)
				w.loseFirstNode()
				giveUp(w)
				w.change(addPin)
				w.wantPin("data", "dev02")
			})
		})
	}
}

// TestAPinNeverChoosesBetweenTwoCopies adds the pin after a random history. Only a copy on a node that is down can be missed,
// and only if the slot was removed meanwhile.
func TestAPinNeverChoosesBetweenTwoCopies(t *testing.T) {
	t.Parallel()
	for seed := range uint64(60) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, rng, remembers := newCopyWorld(t), rand.New(rand.NewPCG(seed, 0)), true
				for range rng.IntN(12) {
					switch n := byte(1 + rng.IntN(3)); rng.IntN(8) {
					case 0, 1, 2:
						w.powerOff(n)
					case 3, 4, 5:
						w.powerOn(n)
					case 6:
						w.scale(0)
						if err := w.Update("db", func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = 1 }); err != nil {
							t.Fatal(err)
						}
						remembers = false
					}
					w.run([]taskstate.State{taskstate.Running, taskstate.Failed}[rng.IntN(2)])
				}
				var copies, known []id.ID
				for n := range w.disks {
					copies = append(copies, num(n))
					if _, answers := w.nodes[n]; answers || remembers {
						known = append(known, num(n))
					}
				}
				err := w.Update("db", addPin)
				switch pin := w.Snapshot().VolumeByName("data"); {
				case err != nil && (pin != nil || len(copies) == 1 && remembers):
					t.Errorf("got %v and the pin %v, with copies on %v", err, pin, copies)
				case err == nil && (len(known) > 1 || !slices.Contains(copies, swarmtest.ID(pin.GetNode()))):
					t.Errorf("got the pin %v, with copies on %v", pin, copies)
				}
			})
		})
	}
}
