package reconcile

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// restore begins a new history with the current state.
func (tc *testCluster) restore() {
	for _, history := range []string{"former", "restored"} { // the test cluster has no history yet
		c := proto.CloneOf(tc.store.Snapshot().Cluster())
		c.History = []byte(history)
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	}
}

// listVolumes reports the pinned volumes of a node, as its agent does in each session.
func (tc *testCluster) listVolumes(n int, volumes map[string]id.ID) {
	d := proto.CloneOf(tc.store.Snapshot().Node(nodeID(n)).GetDescription())
	d.Volumes = make(map[string][]byte)
	for name, x := range volumes {
		d.Volumes[name] = x.Bytes()
	}
	tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Description: d}}})
}

// wantPending fails the test unless the service has one task, which waits with a reason that contains want.
func (tc *testCluster) wantPending(service int, want string) {
	tc.t.Helper()
	synctest.Wait()
	if got := tc.tasks(service, wanted); len(got) != 1 || !got[0].Node.IsZero() || !strings.Contains(got[0].Reason, want) {
		tc.t.Errorf("tasks %v, want one that waits: %s", got, want)
	}
}

func TestAfterARestoreATaskReturnsToTheNodeWithItsVolume(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.restore()
		tc.createPinned(1, 1, "db")
		tc.wantPending(1, "since the swarm was restored: dev00, dev01, dev02")
		tc.listVolumes(0, nil)
		tc.listVolumes(2, map[string]id.ID{"db": idN(9, 1)})
		tc.wantPending(1, "since the swarm was restored: dev01")
		tc.listVolumes(1, nil)
		f.settle(synctest.Wait)
		if got := tc.tasks(1, running); len(got) != 1 || got[0].Node != nodeID(2) || got[0].Volumes[0] != idN(9, 1) {
			t.Errorf("tasks %v, want one on dev02 with its volume", got)
		}
		tc.createPinned(2, 1, "log")
		f.settle(synctest.Wait)
		tc.wantTasks(1, "with a new volume", tc.tasks(2, running))
	})
}

// TestAfterARestoreNoNodeIsOfferedThatHasLostItsVolume: the volume has moved again since the backup. The node that has it now can
// also have kept an old copy, so an operator must decide.
func TestAfterARestoreNoNodeIsOfferedThatHasLostItsVolume(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, _ *fakeAgents) {
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: idN(9, 1).Bytes(), Name: "db", Node: nodeID(0).Bytes(), Used: true, Moved: true}}})
		tc.restore()
		tc.listVolumes(0, nil)
		tc.listVolumes(1, map[string]id.ID{"db": idN(9, 1)})
		tc.createPinned(1, 1, "db")
		tc.wantPending(1, "volume db has data on dev01; choose the node with: ctl volume create --opt pin=true --node NODE db")
	})
}

func TestAfterARestoreAnOperatorChoosesBetweenTwoVolumes(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.restore()
		for n := range 3 {
			tc.listVolumes(n, map[string]id.ID{"db": idN(9, n)})
		}
		tc.createPinned(1, 1, "db")
		tc.wantPending(1, "volume db has data on dev00 and dev01 and dev02; choose the node with: ctl volume create --opt pin=true --node NODE db")
		tc.write(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindVolume, Key: idN(9, 0).Bytes()}}},
			&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: idN(9, 1).Bytes(), Name: "db", Node: nodeID(1).Bytes(), Used: true}}})
		f.settle(synctest.Wait)
		if got := tc.tasks(1, running); len(got) != 1 || got[0].Node != nodeID(1) {
			t.Errorf("tasks %v, want one on the chosen node dev01", got)
		}
	})
}

// TestAfterARestoreOnlyOlderServicesWaitForLostNodes: a newer service cannot have data there that it needs,
// unless it replaces one that the restored state does not know.
func TestAfterARestoreOnlyOlderServicesWaitForLostNodes(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createPinned(1, 0, "older")
		f.up[2] = false
		tc.setNodeState(2, modelv1.NodeState_NODE_STATE_DOWN)
		time.Sleep(time.Hour) // it was down long before the restore, and may have returned after the backup
		tc.restore()
		tc.createPinned(2, 1, "newer")
		tc.scale(1, 1)
		tc.listVolumes(0, nil)
		tc.listVolumes(1, nil)
		tc.wantPending(2, "since the swarm was restored: dev02")
		time.Sleep(clusterspec.DefaultLease)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "of the newer service running after one lease", tc.tasks(2, running))
		tc.wantPending(1, "volume older is unknown since the swarm was restored, and may be on a node that has been down since then: dev02; start the node, or start empty with: ctl volume create --opt pin=true --node NODE older")

		tc.write(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindNode, Key: nodeID(2).Bytes()}}})
		tc.wantPending(1, mayHaveJoinedLater)
	})
}

// mayHaveJoinedLater is part of the reason for a task whose data no known node has.
const mayHaveJoinedLater = "is unknown since the swarm was restored, and may be on a host that joined after the backup; let that host join again, or start empty with: ctl volume create --opt pin=true --node NODE"

// restoreOlder creates services that need a pinned volume only after the swarm was restored. All nodes then report that
// they have no volumes.
func (tc *testCluster) restoreOlder(volumes ...string) {
	for n, name := range volumes {
		tc.createPinned(n+1, 0, name)
	}
	tc.restore()
	for n := range 3 {
		tc.listVolumes(n, nil)
	}
}

// TestAfterARestoreAnOlderServiceWaitsForAHostThatJoinedAfterTheBackup: the restored state knows neither the host nor
// the volume.
func TestAfterARestoreAnOlderServiceWaitsForAHostThatJoinedAfterTheBackup(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.restoreOlder("db", "log")
		tc.scale(1, 1)
		tc.scale(2, 1)
		tc.wantPending(1, "volume db "+mayHaveJoinedLater+" db")
		time.Sleep(searchTime + time.Hour)
		tc.edit(1, pinnedTemplate(1, "db"), nil) // a new task, too, must not start empty
		f.settle(synctest.Wait)
		tc.wantPending(1, "volume db "+mayHaveJoinedLater+" db")

		tc.node(3, nil)
		f.up[3] = true
		tc.listVolumes(3, map[string]id.ID{"db": idN(9, 1)})
		f.settle(synctest.Wait)
		if got := tc.tasks(1, running); len(got) != 1 || got[0].Node != nodeID(3) {
			t.Errorf("tasks %v, want one on the host that has joined again with the data", got)
		}
		tc.wantPending(2, "volume log "+mayHaveJoinedLater+" log")
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: idN(9, 2).Bytes(), Name: "log", Node: nodeID(1).Bytes()}}})
		f.settle(synctest.Wait)
		if got := tc.tasks(2, running); len(got) != 1 || got[0].Node != nodeID(1) {
			t.Errorf("tasks %v, want one on the node that an operator has chosen", got)
		}
	})
}

func TestAnOlderServiceGetsNewVolumesWhenTheRestoreIsLongAgo(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.restoreOlder("db")
		time.Sleep(searchTime)
		tc.scale(1, 1)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "with a new volume", tc.tasks(1, running))
	})
}

func TestAfterARestoreAServiceStartsEmptyIfItsDataWasGivenUp(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.restoreOlder("db")
		svc := proto.CloneOf(tc.store.Snapshot().Service(serviceID(1)))
		svc.ReleasedVolumes = map[string]uint64{"db": tc.store.Snapshot().Cluster().GetHistoryIndex()}
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
		tc.scale(1, 1)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "with an empty volume", tc.tasks(1, running))
	})
}

// After the backup, another copy has replaced the volume, and an operator has deleted that copy.
func TestAfterARestoreATaskDoesNotStartEmptyWhereItsDefaultPinWasRenamed(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, func(svc *modelv1.Service, tpl *modelv1.TaskTemplate) {
			svc.DefaultPins = map[string]bool{"db": true}
			tpl.Container = &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db", Target: "/data"}}}
		})
		f.settle(synctest.Wait)
		task, data := tc.tasks(1, running)[0], id.Of(tc.store.Snapshot().VolumeByName("db").GetId())
		home := int(task.Node[15])
		tc.listVolumes(home, map[string]id.ID{"db": data})
		tc.restore()
		tc.listVolumes(1-home, nil)
		tc.listVolumes(home, map[string]id.ID{"db-before": data})
		tc.report(task, taskstate.Failed)
		f.settleFor(time.Minute)
		tc.wantPending(1, mayHaveJoinedLater)
	})
}
