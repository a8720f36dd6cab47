package reconcile

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/orchestrate"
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

func TestAHostPortNeedsOtherNodesIfAFloatingAddressForwardsIt(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{
			Id: networkID(2).Bytes(), Spec: &modelv1.NetworkSpec{Name: "net2", Isolated: true}, Subnets: []string{"10.0.2.0/24"}}}})
		tc.create(1, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			t.HostPorts, t.Networks = []*modelv1.PublishedPort{{Published: 80, Target: 80}}, inNetworks(2).GetNetworks()
		})
		f.settleFor(time.Minute)
		needs := func() bool { return NeedsDataPath(tc.store.Snapshot(), tc.tasks(1, running)[0]) }
		if needs() {
			tc.t.Error("the task needs other nodes without a floating address")
		}
		cluster := proto.CloneOf(tc.store.Snapshot().Cluster())
		cluster.FloatingAddresses = []*modelv1.FloatingAddress{{Address: "192.0.2.10"}}
		tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: nodeID(1).Bytes(), Description: &modelv1.NodeDescription{Subnets: []string{"192.0.2.0/24"}}}}})
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
		if !needs() {
			tc.t.Error("the task does not need other nodes, although they forward its port")
		}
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

func TestBalanceMovesNoTaskToAnUnreachableNode(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.setUnreachable(true, 0)
		tc.createIn(1, 3, 0, 1)
		for n := 2; n <= 9; n++ { // these are balanced, but the nodes are not
			tc.createIn(n, 1, 0, 1)
		}
		f.settleFor(time.Minute)
		for n := 1; n <= 9; n++ {
			if moves := tc.balance(n); moves != 0 {
				t.Errorf("service %d: %d moves, want none", n, moves)
			}
		}
		// The node can also become unreachable after a move was planned.
		move := &modelv1.TaskMove{Task: tc.tasks(2, running)[0].ID.Bytes(), Node: nodeID(0).Bytes()}
		tc.edit(2, nil, func(s *modelv1.Service) { orchestrate.MoveTasks(s, []*modelv1.TaskMove{move}, time.Now().UnixNano()) })
		f.settleFor(time.Minute)
		tc.wantTasks(1, "ever created after a planned move", tc.tasks(2, anyTask))
	})
}

// runWithRoomOnlyOnAnUnreachableNode runs test with the only task of service 1 on node 1. It fills that node, and node 0 is unreachable.
func runWithRoomOnlyOnAnUnreachableNode(t *testing.T, test func(tc *testCluster, f *fakeAgents, template *modelv1.TaskTemplate)) {
	t.Helper()
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		template := inNetworks(1)
		template.Reservations = &modelv1.Resources{MemoryBytes: 1 << 30}
		tc.network(1, "10.0.1.0/24")
		tc.giveMemory(2, 1<<30)
		tc.setUnreachable(true, 0)
		tc.create(1, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			t.Networks, t.Reservations = template.GetNetworks(), template.GetReservations()
		})
		f.settleFor(time.Minute)
		tc.wantTasks(1, "on the reachable node", tc.tasks(1, onNode(1, running)))
		test(tc, f, template)
	})
}

func TestASuccessorWaitsInsteadOfGoingToAnUnreachableNode(t *testing.T) {
	for name, replace := range map[string]func(*testCluster, *modelv1.TaskTemplate){
		"an update": func(tc *testCluster, template *modelv1.TaskTemplate) {
			tc.edit(1, template, func(s *modelv1.Service) { s.Spec.Update.Order = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST })
		},
		"a drain": func(tc *testCluster, _ *modelv1.TaskTemplate) { tc.drainFor(1, time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			runWithRoomOnlyOnAnUnreachableNode(t, func(tc *testCluster, f *fakeAgents, template *modelv1.TaskTemplate) {
				replace(tc, template)
				f.settleFor(5 * time.Minute)
				tc.wantTasks(0, "on the unreachable node", tc.tasks(1, onNode(0, anyTask)))
				tc.wantTasks(1, "still running", tc.tasks(1, onNode(1, running)))
				want := "it would fit on " + tc.store.Snapshot().Node(nodeID(0)).GetDescription().GetHostname()
				tc.wantTasks(1, "whose reason names the node", tc.tasks(1, func(t *store.Task) bool { return strings.Contains(t.Reason, want) }))
				tc.setNodeState(0, modelv1.NodeState_NODE_STATE_READY)
				f.settleFor(time.Minute)
				tc.wantTasks(1, "on the repaired node", tc.tasks(1, onNode(0, running)))
			})
		})
	}
}

func TestAStopFirstUpdateStaysOnTheReachableNode(t *testing.T) {
	runWithRoomOnlyOnAnUnreachableNode(t, func(tc *testCluster, f *fakeAgents, template *modelv1.TaskTemplate) {
		tc.edit(1, template, func(s *modelv1.Service) { s.Spec.Update.Order = modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST })
		f.settleFor(5 * time.Minute)
		tc.wantTasks(1, "updated there", tc.tasks(1, onNode(1, func(t *store.Task) bool { return running(t) && t.Revision == 2 })))
	})
}

func TestADrainSendsATaskToAnUnreachableNodeOnlyAfterItsDeadline(t *testing.T) {
	runWithRoomOnlyOnAnUnreachableNode(t, func(tc *testCluster, f *fakeAgents, _ *modelv1.TaskTemplate) {
		tc.drainFor(1, 10*time.Minute)
		f.settleFor(time.Minute)
		tc.wantTasks(0, "on the unreachable node before the deadline", tc.tasks(1, onNode(0, anyTask)))
		f.settleFor(15 * time.Minute)
		tc.wantTasks(1, "on the unreachable node after it", tc.tasks(1, onNode(0, running)))
	})
}
