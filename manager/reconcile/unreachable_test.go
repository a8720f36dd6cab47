package reconcile

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (tc *testCluster) setUnreachable(stuck bool, nodes ...int) {
	for _, n := range nodes {
		status := &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, DataPathFault: &modelv1.DataPathFault{Unreachable: true, Stuck: stuck}}
		tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Status: status}}})
	}
}

func TestAnUnreachableNodeIsTheLastChoiceOnlyForTasksThatNeedOtherNodes(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{
			Id: networkID(2).Bytes(), Spec: &modelv1.NetworkSpec{Name: "net2", Isolated: true}, Subnets: []string{"10.0.2.0/24"}}}})
		tc.setUnreachable(true, 0)
		tc.createIn(1, 3, 0, 1)
		tc.createIn(2, 3, 0, 2)
		tc.create(3, 3, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			s.Spec.Ports, t.Networks = []*modelv1.PublishedPort{{Published: 80, Target: 80}}, inNetworks(2).GetNetworks()
		})
		tc.create(4, 3, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			t.Networks, t.Placement = inNetworks(1).GetNetworks(), &modelv1.Placement{MaxReplicasPerNode: 1}
		})
		f.settleFor(time.Minute)
		tc.edit(1, inNetworks(1, 2), nil)
		f.settleFor(time.Minute)
		tc.wantTasks(0, "of a shared network there, also after an update", tc.tasks(1, onNode(0, anyTask)))
		tc.wantTasks(1, "of an isolated network there", tc.tasks(2, onNode(0, running)))
		tc.wantTasks(0, "with a published port there", tc.tasks(3, onNode(0, anyTask)))
		tc.wantTasks(1, "there that no other node can take", tc.tasks(4, onNode(0, running)))
		tc.wantTasks(3, "ever created for that service", tc.tasks(4, anyTask))
	})
}

func TestAnUpdateLeavesAnUnreachableNodeBeforeItsTasksAreStuck(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.network(2, "10.0.2.0/24")
		tc.createIn(1, 3, 0, 1)
		f.settleFor(time.Minute)
		tc.setUnreachable(false, 0)
		tc.edit(1, inNetworks(1, 2), nil)
		f.settleFor(5 * time.Minute)
		tc.wantTasks(0, "on the unreachable node", tc.tasks(1, onNode(0, wanted)))
		tc.wantTasks(3, "running", tc.tasks(1, running))
	})
}

func TestTheTaskOfAnUnreachableNodeStopsAfterItsReplacementRuns(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.createIn(1, 3, 0, 1)
		f.settleFor(time.Minute)
		tc.setUnreachable(false, 0)
		f.settleFor(time.Minute)
		tc.wantTasks(3, "before the node is stuck", tc.tasks(1, anyTask))
		f.hang = func(t *store.Task) bool { return t.Observed < taskstate.Running }
		tc.setUnreachable(true, 0)
		f.settleFor(time.Minute)
		tc.wantTasks(4, "while the replacement starts", tc.tasks(1, wanted))
		f.hang = nil
		f.settleFor(time.Minute)
		tc.wantTasks(0, "on the unreachable node", tc.tasks(1, onNode(0, wanted)))
		tc.wantTasks(3, "running", tc.tasks(1, running))
	})
}

func TestTasksThatStayOnAnUnreachableNodeCanStillBeUpdated(t *testing.T) {
	for name, tt := range map[string]struct {
		unreachable []int
		change      func(*modelv1.Service, *modelv1.TaskTemplate)
	}{
		"a bind mount": {[]int{0}, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			t.Container = &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/srv", Target: "/srv"}}}
		}},
		"an exclusive service": {[]int{0}, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { s.Spec.Exclusive = true }},
		"a global service": {[]int{0}, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		}},
		"most nodes are unreachable": {[]int{0, 1}, func(*modelv1.Service, *modelv1.TaskTemplate) {}},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
				tc.network(1, "10.0.1.0/24")
				tc.network(2, "10.0.2.0/24")
				tc.create(1, 3, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
					t.Networks = inNetworks(1).GetNetworks()
					tt.change(s, t)
				})
				f.settleFor(time.Minute)
				tc.setUnreachable(true, tt.unreachable...)
				f.settleFor(time.Minute)
				tc.wantTasks(3, "ever created", tc.tasks(1, anyTask))
				tc.wantTasks(1, "on the unreachable node", tc.tasks(1, onNode(0, running)))
				tc.edit(1, inNetworks(1, 2), nil)
				f.settleFor(5 * time.Minute)
				tc.wantTasks(3, "updated", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 2 }))
			})
		})
	}
}
