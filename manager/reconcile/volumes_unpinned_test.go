package reconcile

import (
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createUnpinned creates service 1, whose task has a volume without a pin on the last of three nodes.
func (tc *testCluster) createUnpinned(f *fakeAgents) {
	pause := func(a modelv1.Availability) {
		for n := range 2 {
			tc.node(n, func(node *modelv1.Node) { node.Spec.Availability = a })
		}
	}
	pause(modelv1.Availability_AVAILABILITY_PAUSE)
	tc.create(1, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
		proto.Merge(t, pinnedTemplate(0, "db"))
		t.Container.Mounts[0].VolumeOptions = nil
	})
	f.settle(synctest.Wait)
	pause(modelv1.Availability_AVAILABILITY_ACTIVE)
}

// TestAnUpdatePinsAVolumeWhereItsDataIs also adds a replica, which starts before the first task is replaced.
func TestAnUpdatePinsAVolumeWhereItsDataIs(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createUnpinned(f)
		tc.edit(1, pinnedTemplate(0, "db"), func(s *modelv1.Service) { s.GetSpec().GetReplicated().Replicas = 2 })
		tc.settleUpdate(f)
		got := tc.tasks(1, running)
		tc.wantTasks(2, "running", got)
		for _, task := range got {
			if task.Node != nodeID(2) || task.Revision != 2 || len(task.Volumes) != 1 {
				t.Errorf("revision %d runs on node %v with volumes %v, want revision 2 on dev02 with its pinned volume", task.Revision, task.Node, task.Volumes)
			}
		}

		// The task that has the volume now was created with the pin, so the data is given up.
		tc.unpin("db")
		tc.node(2, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN })
		f.settle(synctest.Wait)
		tc.wantTasks(2, "running elsewhere after the pin has ended", tc.tasks(1, running))
	})
}

func TestANewPinWaitsForTheNodeWithTheData(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createUnpinned(f)
		f.up[2] = false
		tc.edit(1, pinnedTemplate(0, "db"), nil)
		tc.setNodeState(2, modelv1.NodeState_NODE_STATE_DOWN)
		synctest.Wait()
		if got := tc.tasks(1, wanted); len(got) != 2 || !running(got[0]) || got[1].Reason != "volume db is on dev02, which is down" {
			t.Errorf("tasks %v, want the kept one, and a successor that waits for dev02", got)
		}
		tc.setNodeState(2, modelv1.NodeState_NODE_STATE_READY)
		f.up[2] = true
		f.settle(synctest.Wait)
		if got := tc.tasks(1, running); len(got) != 1 || got[0].Node != nodeID(2) || len(got[0].Volumes) != 1 {
			t.Errorf("tasks %v, want one on dev02 with the pinned volume", got)
		}
	})
}

// TestANewPinWaitsForTheTaskOfARemovedService: that task has the data without a pin, and may still write to it.
func TestANewPinWaitsForTheTaskOfARemovedService(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createUnpinned(f)
		f.up[2] = false
		tc.edit(1, nil, func(s *modelv1.Service) { s.Removing = true })
		synctest.Wait()
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: idN(9, 0).Bytes(), Name: "db", Node: nodeID(2).Bytes()}}})
		tc.createPinned(2, 1, "db")
		tc.wantPending(2, "volume db is still in use by task ")
		f.up[2] = true
		f.settle(synctest.Wait)
		if got := tc.tasks(2, running); len(got) != 1 || got[0].Node != nodeID(2) {
			t.Errorf("tasks %v, want one on dev02", got)
		}
	})
}
