package reconcile

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// pinnedTemplate returns a template with a pinned volume.
func pinnedTemplate(force uint64, name string) *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Force: force, Container: &modelv1.ContainerSpec{Image: "postgres", Mounts: []*modelv1.Mount{{
		Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: name, Target: "/data", VolumeOptions: map[string]string{"pin": "true"},
	}}}}
}

func (tc *testCluster) createPinned(n int, replicas uint64, name string) {
	tc.create(n, replicas, func(_ *modelv1.Service, t *modelv1.TaskTemplate) { proto.Merge(t, pinnedTemplate(0, name)) })
}

func (tc *testCluster) unpin(volume string) {
	tc.write(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindVolume, Key: tc.store.Snapshot().VolumeByName(volume).GetId()}}})
}

// reportVolumes adds the pinned volumes of a task to the description of its node, as the agent does when it
// has created the container.
func (tc *testCluster) reportVolumes(t *store.Task) {
	snap := tc.store.Snapshot()
	d := proto.CloneOf(snap.Node(t.Node).GetDescription())
	for _, x := range t.Volumes {
		if v := snap.Volume(x); v != nil {
			if d.Volumes == nil {
				d.Volumes = make(map[string][]byte)
			}
			d.Volumes[v.GetName()] = v.GetId()
		}
	}
	tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: t.Node.Bytes(), Description: d}}})
}

func TestANewPinnedTaskWaitsForItsNodeAndForTheFormerTask(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createPinned(1, 1, "db")
		f.settle(synctest.Wait)
		first := tc.tasks(1, running)[0]
		home := int(first.Node[15])
		f.up[home] = false
		tc.setNodeState(home, modelv1.NodeState_NODE_STATE_DOWN)
		f.settle(synctest.Wait)
		tc.scale(1, 0)
		f.settle(synctest.Wait)
		tc.scale(1, 1)
		f.settle(synctest.Wait)
		pending := tc.tasks(1, wanted)
		tc.wantTasks(1, "wanted while the node is down", pending)
		if !pending[0].Node.IsZero() || !strings.HasSuffix(pending[0].Reason, ", which is down") {
			t.Errorf("task on node %v, reason %q; want it to wait for its node", pending[0].Node, pending[0].Reason)
		}

		// The host had lost contact, so the first container still runs when it is back.
		tc.setNodeState(home, modelv1.NodeState_NODE_STATE_READY)
		synctest.Wait()
		if next := tc.tasks(1, wanted)[0]; !next.Node.IsZero() || !strings.Contains(next.Reason, "volume db is still in use by task "+first.ID.Short()) {
			t.Errorf("task on node %v, reason %q; want it to wait for the first task", next.Node, next.Reason)
		}
		f.up[home] = true
		f.settle(synctest.Wait)
		if next := tc.tasks(1, running); len(next) != 1 || next[0].Node != first.Node {
			t.Errorf("%d tasks run, want one on the node with the data", len(next))
		}
	})
}

func TestADrainedNodeKeepsItsVolumes(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createPinned(1, 1, "db")
		f.settle(synctest.Wait)
		home := tc.tasks(1, running)[0].Node
		tc.node(int(home[15]), func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN })
		f.settle(synctest.Wait)
		tc.wantTasks(0, "running while the node is drained", tc.tasks(1, running))
		if left := tc.tasks(1, wanted); len(left) != 1 || !strings.HasSuffix(left[0].Reason, ", which is drained") {
			t.Errorf("tasks %v, want one that waits for the node", left)
		}
		// The end of the pin lets the task start elsewhere.
		tc.unpin("db")
		f.settle(synctest.Wait)
		if next := tc.tasks(1, running); len(next) != 1 || next[0].Node == home {
			t.Errorf("%d tasks run after the volume was unpinned, want one on the other node", len(next))
		}
	})
}

func TestATaskWaitsWhileItsVolumeIsMoved(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		x := idN(9, 0)
		tc.listVolumes(0, map[string]id.ID{"db": x})
		until := tc.store.Snapshot().Now().Add(30 * time.Second)
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{
			Id: x.Bytes(), Name: "db", Node: nodeID(0).Bytes(), Used: true, Move: &modelv1.VolumeMove{Id: x.Bytes(), To: nodeID(1).Bytes(), Until: until.UnixNano()},
		}}})
		tc.createPinned(1, 1, "db")
		tc.wantPending(1, "volume db is being moved to dev01")
		time.Sleep(31 * time.Second) // its command was lost
		f.settle(synctest.Wait)
		if got := tc.tasks(1, running); len(got) != 1 || got[0].Node != nodeID(0) {
			t.Errorf("tasks %v, want one on the node with the data", got)
		}
	})
}

func TestEachSlotHasItsOwnVolume(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createPinned(1, 3, "db-{{.Task.Slot}}")
		tc.createPinned(2, 3, "shared")
		f.settle(synctest.Wait)
		var names []string
		for v := range tc.store.Snapshot().Volumes() {
			names = append(names, v.GetName())
		}
		slices.Sort(names)
		if want := []string{"db-1", "db-2", "db-3", "shared"}; !slices.Equal(names, want) {
			t.Errorf("volumes %q, want %q", names, want)
		}
		nodes := map[string]bool{}
		for _, task := range tc.tasks(2, running) {
			nodes[task.Node.String()] = true
		}
		tc.wantTasks(3, "with the shared volume", tc.tasks(2, running))
		if len(nodes) != 1 {
			t.Errorf("the tasks with one volume run on %d nodes, want 1", len(nodes))
		}
	})
}

// TestARemovedServiceKeepsItsVolumeUntilItsTaskHasEnded: a container can still run on a node that is down.
func TestARemovedServiceKeepsItsVolumeUntilItsTaskHasEnded(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createPinned(1, 1, "db")
		f.settle(synctest.Wait)
		home := int(tc.tasks(1, running)[0].Node[15])
		f.up[home] = false
		tc.setNodeState(home, modelv1.NodeState_NODE_STATE_DOWN)
		tc.edit(1, nil, func(s *modelv1.Service) { s.Removing = true })
		tc.createPinned(2, 1, "db")
		f.settle(synctest.Wait)
		time.Sleep(25 * time.Hour) // longer than the time after which other tasks are orphaned
		tc.setNodeState(home, modelv1.NodeState_NODE_STATE_READY)
		synctest.Wait()
		if next := tc.tasks(2, wanted); len(next) != 1 || !next[0].Node.IsZero() {
			t.Errorf("tasks %v, want one that waits for the container of the removed service", next)
		}
		f.up[home] = true
		f.settle(synctest.Wait)
		tc.wantTasks(1, "of the next service running", tc.tasks(2, running))
		if tc.store.Snapshot().Service(serviceID(1)) != nil {
			t.Error("the removed service still exists after its task has ended")
		}
	})
}

func TestATaskFollowsItsHostThatJoinsAgain(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createPinned(1, 1, "db")
		f.settle(synctest.Wait)
		first := tc.tasks(1, running)[0]
		home := int(first.Node[15])
		f.up[home] = false
		tc.setNodeState(home, modelv1.NodeState_NODE_STATE_DOWN)
		f.settle(synctest.Wait)
		tc.node(2, nil)
		f.up[2] = true
		tc.listVolumes(2, map[string]id.ID{"db": first.Volumes[0]})
		f.settle(synctest.Wait)
		if next := tc.tasks(1, running); len(next) != 1 || next[0].Node != nodeID(2) || next[0].Volumes[0] != first.Volumes[0] {
			t.Errorf("tasks %v, want one on the new node with volume %s", next, first.Volumes[0])
		}
		tc.edit(1, nil, func(s *modelv1.Service) { s.Removing = true })
		f.settle(synctest.Wait)
		if tc.store.Snapshot().Service(serviceID(1)) != nil {
			t.Error("the removed service waits for the old node, which has no data any more")
		}
	})
}

// checkPinned verifies that no two tasks that may be running have one volume, and that all tasks are where
// their volumes are.
func (s *sim) checkPinned() {
	s.t.Helper()
	snap := s.store.Snapshot()
	users := make(map[string]*store.Task)
	for t := range snap.TasksByService(serviceID(simPinnedService)) {
		if t.Terminal() || t.Node.IsZero() {
			continue
		}
		for _, x := range t.Volumes {
			v := snap.Volume(x)
			if string(v.GetNode()) != string(t.Node[:]) {
				s.t.Fatalf("a task is on node %s and its volume %v is not: %+v", t.Node, v, t)
			}
			if t.Held() {
				continue
			}
			if other := users[v.GetName()]; other != nil {
				s.t.Fatalf("two tasks use volume %s: %+v and %+v", v.GetName(), t, other)
			}
			users[v.GetName()] = t
		}
		if len(t.Volumes) != 1 {
			s.t.Fatalf("a task has %d pinned volumes, want 1: %+v", len(t.Volumes), t)
		}
	}
}
