package reconcile

import (
	"testing"
	"time"

	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// breakPairs stores that each of the nodes has lost all others of them.
func (tc *testCluster) breakPairs(nodes ...int) {
	for _, n := range nodes {
		fault := &modelv1.DataPathFault{}
		for _, peer := range nodes {
			if peer != n {
				fault.LostPeers = append(fault.LostPeers, &modelv1.DataPathFault_Peer{Node: nodeID(peer).Bytes()})
			}
		}
		status := &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, DataPathFault: fault}
		tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Status: status}}})
	}
}

func inBrokenPair(t *store.Task) bool { return t.Node == nodeID(0) || t.Node == nodeID(1) }

func TestABrokenPairGetsOnlyTasksThatNeedNoOtherNodeOrFitNowhereElse(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.breakPairs(0, 1)
		tc.createIn(1, 3, 0, 1)
		tc.create(2, 3, func(*modelv1.Service, *modelv1.TaskTemplate) {})
		tc.create(3, 2, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			t.Networks, t.Placement = inNetworks(1).GetNetworks(), &modelv1.Placement{MaxReplicasPerNode: 1}
		})
		f.settleFor(time.Minute)
		tc.wantTasks(3, "of a shared network outside the pair", tc.tasks(1, onNode(2, running)))
		tc.wantTasks(2, "without a network in the pair", tc.tasks(2, inBrokenPair))
		tc.wantTasks(1, "in the pair because of the limit per node", tc.tasks(3, inBrokenPair))
		tc.wantTasks(2, "running with that limit", tc.tasks(3, running))
	})
}

func TestASuccessorDoesNotGoToABrokenPair(t *testing.T) {
	update := func(order modelv1.UpdateOrder) func(*testCluster, *modelv1.TaskTemplate) {
		return func(tc *testCluster, template *modelv1.TaskTemplate) {
			tc.edit(1, template, func(s *modelv1.Service) { s.Spec.Update.Order = order })
		}
	}
	for name, tt := range map[string]struct {
		nodes      int
		maxPerNode uint64
		replace    func(*testCluster, *modelv1.TaskTemplate)
	}{
		"stop-first":                        {3, 0, update(modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST)},
		"start-first":                       {3, 0, update(modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST)},
		"stop-first with a limit per node":  {3, 1, update(modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST)},
		"start-first with a limit per node": {3, 1, update(modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST)},
		"a drain":                           {4, 0, func(tc *testCluster, _ *modelv1.TaskTemplate) { tc.drainFor(2, time.Hour) }},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, tt.nodes, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
				template := inNetworks(1)
				template.Placement = &modelv1.Placement{MaxReplicasPerNode: tt.maxPerNode}
				tc.network(1, "10.0.1.0/24")
				tc.breakPairs(0, 1)
				tc.create(1, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
					t.Networks, t.Placement = template.GetNetworks(), template.GetPlacement()
				})
				f.settleFor(time.Minute)
				tc.wantTasks(1, "on the first node outside the pair", tc.tasks(1, onNode(2, running)))
				tt.replace(tc, template)
				f.settleFor(5 * time.Minute)
				tc.wantTasks(2, "ever created", tc.tasks(1, anyTask))
				tc.wantTasks(1, "running", tc.tasks(1, running))
				tc.wantTasks(0, "in the pair", tc.tasks(1, inBrokenPair))
			})
		})
	}
}

func TestAReplacementStaysOnItsNodeIfAllNodesAreInBrokenPairs(t *testing.T) {
	const stopFirst, startFirst = modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST
	for name, tt := range map[string]struct {
		nodes      []int
		order      modelv1.UpdateOrder
		maxPerNode uint64
	}{
		"stop-first":                        {[]int{0, 1}, stopFirst, 0},
		"start-first":                       {[]int{0, 1}, startFirst, 0},
		"stop-first with a limit per node":  {[]int{0, 1}, stopFirst, 1},
		"start-first with a limit per node": {[]int{0, 1}, startFirst, 1},
		"a general outage":                  {[]int{0, 1, 2}, stopFirst, 0},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, len(tt.nodes), func(_ *testing.T, tc *testCluster, f *fakeAgents) {
				template := inNetworks(1)
				template.Placement = &modelv1.Placement{MaxReplicasPerNode: tt.maxPerNode}
				tc.network(1, "10.0.1.0/24")
				tc.create(1, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
					t.Networks, t.Placement = template.GetNetworks(), template.GetPlacement()
				})
				f.settleFor(time.Minute)
				for _, n := range tt.nodes[1:] {
					tc.drainFor(n, time.Hour)
				}
				tc.createIn(2, 1, 0, 1)
				f.settleFor(time.Minute)
				for _, n := range tt.nodes[1:] {
					tc.setAvailability(n, modelv1.Availability_AVAILABILITY_ACTIVE)
				}
				tc.breakPairs(tt.nodes...)
				tc.wantTasks(1, "of the other service on the first node", tc.tasks(2, onNode(0, running)))

				tc.edit(1, template, func(s *modelv1.Service) { s.Spec.Update.Order = tt.order })
				f.settleFor(5 * time.Minute)
				tc.wantTasks(2, "ever created", tc.tasks(1, anyTask))
				tc.wantTasks(2, "ever on the first node", tc.tasks(1, onNode(0, anyTask)))
				tc.wantTasks(1, "running", tc.tasks(1, running))

				tc.drainFor(0, time.Hour)
				f.settleFor(5 * time.Minute)
				tc.wantTasks(1, "on another node after a drain", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Node != nodeID(0) }))
			})
		})
	}
}

func TestBrokenPairsMoveNoRunningTask(t *testing.T) {
	for name, nodes := range map[string][]int{"one pair": {0, 1}, "a general outage": {0, 1, 2}} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.network(1, "10.0.1.0/24")
				tc.createIn(1, 6, 0, 1)
				f.settleFor(time.Minute)
				tc.breakPairs(nodes...)
				f.settleFor(10 * time.Minute)
				if moves := tc.balance(1); moves != 0 {
					t.Errorf("balance: %d moves, want none", moves)
				}
				tc.wantTasks(6, "ever created", tc.tasks(1, anyTask))
			})
		})
	}
}

func TestNewTasksSpreadAsUsualInAGeneralOutage(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.breakPairs(0, 1, 2)
		tc.createIn(1, 3, 0, 1)
		f.settleFor(time.Minute)
		for n := range 3 {
			tc.wantTasks(1, "on each node", tc.tasks(1, onNode(n, running)))
		}
	})
}

func TestBalanceMovesNoTaskToABrokenPair(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.breakPairs(0, 1)
		tc.createIn(1, 3, 0, 1)
		for n := 2; n <= 5; n++ { // these are balanced, but the nodes are not
			tc.createIn(n, 1, 0, 1)
		}
		f.settleFor(time.Minute)
		for n := 1; n <= 5; n++ {
			if moves := tc.balance(n); moves != 0 {
				t.Errorf("service %d: %d moves, want none", n, moves)
			}
		}
		// The pair can also break after a move was planned.
		move := &modelv1.TaskMove{Task: tc.tasks(2, running)[0].ID.Bytes(), Node: nodeID(0).Bytes()}
		tc.edit(2, nil, func(s *modelv1.Service) { orchestrate.MoveTasks(s, []*modelv1.TaskMove{move}, time.Now().UnixNano()) })
		f.settleFor(time.Minute)
		tc.wantTasks(1, "ever created after a planned move", tc.tasks(2, anyTask))
	})
}
