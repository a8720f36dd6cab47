package volumes_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Restore begins a new history with the current state, which is that of the backup.
func (w pinWorld) Restore() {
	w.Helper()
	for _, history := range []string{"former", "restored"} {
		c := proto.CloneOf(w.Snapshot().Cluster())
		c.History = []byte(history)
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	}
}

// rejoin lets nodes report after a restore. They have the pinned volume data with the id x, or none if x is zero.
func (w pinWorld) rejoin(x id.ID, nodes ...byte) {
	w.Helper()
	for _, n := range nodes {
		d := proto.CloneOf(w.Snapshot().Node(num(n)).GetDescription())
		d.History, d.Volumes = w.Snapshot().Cluster().GetHistory(), nil
		if !x.IsZero() {
			d.Volumes = map[string][]byte{"data": x.Bytes()}
		}
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(n).Bytes(), Description: d,
			Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY}}}})
	}
}

func TestAfterARestoreAServiceFollowsAPinThatIsNewerThanTheBackup(t *testing.T) {
	t.Parallel()
	var none id.ID
	for name, run := range map[string]func(pinWorld){
		"a service in the network of its host waits for the nodes": func(w pinWorld) {
			w.Restore()
			w.Create(plainService("data", 1))
			w.rejoin(none, 1, 2)
			w.wantPlaces("pending")
			w.rejoin(num(90), 3)
			w.wantPlaces("dev03*")
		},
		"it does not wait for a lost node": func(w pinWorld) {
			w.Restore()
			w.Create(plainService("data", 1))
			w.rejoin(none, 1, 2)
			w.MarkDown(3, w.Snapshot().Now().UnixNano())
			w.Pass(clusterspec.DefaultLease + time.Second)
			w.wantPlaces("dev01")
		},
		"the volume was pinned and moved": func(w pinWorld) {
			w.Create(plainService("data", 1))
			w.wantPlaces("dev01")
			w.Restore()
			w.rejoin(none, 1, 2)
			w.rejoin(num(90), 3)
			w.restart()
			w.wantPlaces("dev03*")
		},
		"the volume was moved, and the task is older than the pin": func(w pinWorld) {
			w.runBeforePin()
			w.Restore()
			w.rejoin(swarmtest.ID(w.Snapshot().VolumeByName("data").GetId()), 2)
			w.rejoin(none, 1, 3)
			w.restart()
			w.wantPlaces("dev02*")
		},
		"a task that has started before the node returned keeps its new data": func(w pinWorld) {
			w.Create(plainService("data", 0))
			w.Restore()
			w.rejoin(none, 1, 2)
			w.MarkDown(3, w.Snapshot().Now().UnixNano())
			w.Pass(time.Minute)
			w.scale(1)
			w.rejoin(num(90), 3)
			w.wantPlaces("dev01")
			w.wantFinding("db: it has its own volume data, and does not use the one that is pinned to dev03", "ctl service scale db=0")
			w.restart()
			w.wantPlaces("dev01")
			w.scale(0)
			w.scale(1)
			w.wantPlaces("dev03*")
		},
		"the backup has the pin, and the service has its own data": func(w pinWorld) {
			w.Create(plainService("data", 1))
			w.wantPlaces("dev01")
			w.pin("data")
			w.Restore()
			w.rejoin(none, 1, 2)
			w.rejoin(swarmtest.ID(w.Snapshot().VolumeByName("data").GetId()), 3)
			w.restart()
			w.wantPlaces("dev01")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newPinWorld(t)
				run(w)
			})
		})
	}
}

// TestAfterARestoreAnOperatorChoosesBetweenTheOldPinAndANewOne: after the backup, the volume was unpinned and then pinned to dev02.
func TestAfterARestoreAnOperatorChoosesBetweenTheOldPinAndANewOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, swarmtest.NodeVolumes{2: {{Name: "data", Id: num(90).Bytes()}}})
		w.rejoin(id.ID{}, 1, 2)
		w.pin("data")
		w.Restore()
		w.rejoin(id.ID{}, 1)
		w.rejoin(swarmtest.ID(w.Snapshot().VolumeByName("data").GetId()), 3)
		w.rejoin(num(90), 2)
		w.Create(pinnedService("db", "data"))
		w.wantPlaces("pending")
		showsChoice := func() bool {
			resp, err := w.ListVolumes(w.Ctx(), &controlv1.ListVolumesRequest{})
			if err != nil {
				t.Fatal(err)
			}
			return slices.ContainsFunc(resp.GetVolumes(), func(v *controlv1.VolumeView) bool {
				return v.GetPinned() && strings.Contains(v.GetFault(), "choose a copy")
			})
		}
		if !showsChoice() {
			t.Error("the list shows the volume as in use, want the open choice")
		}
		if err := w.createPin("dev02"); err != nil {
			t.Fatal(err)
		}
		w.wantPlaces("dev02*")
		if showsChoice() {
			t.Error("the list still shows the choice")
		}
	})
}
