package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAReplacementWaitsForTheLostTaskOfANodeThatReturns(t *testing.T) {
	runCluster(t, 1, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Update = &modelv1.UpdateConfig{NoPrepare: true} // otherwise the task is kept
		})
		f.settle(synctest.Wait)
		f.loseNode(0)
		f.settleFor(time.Minute)
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_READY)
		f.settleFor(10 * time.Second) // the old container uses its grace period
		tc.wantTasks(0, "assigned beside the old one", tc.tasks(1, onNode(0, wanted)))
		tc.wantPending(1, awaitsPredecessor)
		f.up[0] = true
		f.settle(synctest.Wait)
		tc.wantTasks(1, "running", tc.tasks(1, running))
	})
}

func TestASlotThatAllNodesHaveRejectedTriesTheFullerOneAgain(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createOnFirstNode(f, 2, nil)
		f.settleFor(time.Minute)
		f.reject = func(*store.Task) bool { return true }
		tc.scale(1, 3)
		f.settleFor(time.Minute)
		f.reject = func(t *store.Task) bool { return t.Node == nodeID(1) }
		f.settleFor(15 * time.Second)
		tc.wantTasks(3, "on the node that was repaired", tc.tasks(1, onNode(0, running)))
	})
}

func TestAReplacementDoesNotWaitForANodeThatReturnsWithoutARuntime(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.setAvailability(1, modelv1.Availability_AVAILABILITY_DRAIN)
		tc.createLike(1, nil)
		f.settleFor(time.Minute)
		f.loseNode(0)
		f.settleFor(time.Minute)
		tc.loseRuntime(0)
		f.settleFor(time.Minute)
		tc.setAvailability(1, modelv1.Availability_AVAILABILITY_ACTIVE)
		tc.drainFor(0, 0)
		f.settleFor(time.Minute)
		tc.loseRuntime(0) // the stop is stuck
		f.settleFor(time.Hour)
		tc.wantTasks(1, "on the healthy node after an hour", tc.tasks(1, onNode(1, running)))
	})
}

func TestTheReplacementInAJobWaitsForTheLostTaskOfANodeThatReturns(t *testing.T) {
	runCluster(t, 1, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createJob(&modelv1.ReplicatedJob{Completions: 1, MaxConcurrent: 1}, nil)
		f.settleFor(time.Minute)
		tc.wantTasks(1, "running", tc.tasks(1, running))
		f.loseNode(0)
		f.settleFor(time.Minute)
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_READY)
		f.settleFor(10 * time.Second) // the old container uses its grace period
		tc.wantTasks(0, "assigned beside the old one", tc.tasks(1, onNode(0, wanted)))
	})
}

func TestAnUpdateKeepsTheSpreadAfterAnOutageOfTheRegistry(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(3, nil)
		f.settleFor(time.Minute)
		f.reject = func(*store.Task) bool { return true }
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, func(s *modelv1.Service) {
			s.Spec.Update.FailureAction = modelv1.FailureAction_FAILURE_ACTION_CONTINUE
		})
		f.settleFor(time.Minute)
		f.reject = nil
		f.settleFor(time.Hour)
		for n := range 3 {
			tc.wantTasks(1, "on a node", tc.tasks(1, onNode(n, runsRevision(2))))
		}
	})
}

func TestAStartFirstUpdateKeepsTheSpread(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(3, nil)
		tc.create(2, 1, nil) // makes one node the last choice among equals
		f.settleFor(time.Minute)
		for number := uint64(2); number < 5; number++ {
			tc.edit(1, &modelv1.TaskTemplate{Force: number}, func(s *modelv1.Service) {
				s.Spec.Update.Order = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST
			})
			f.settleFor(time.Minute)
			for n := range 3 {
				tc.wantTasks(1, "on a node", tc.tasks(1, onNode(n, runsRevision(number))))
			}
		}
	})
}

func TestAContinuedUpdateKeepsTheSpreadAfterTheImageIsPushed(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(4, nil)
		f.settleFor(time.Minute)
		f.reject = func(*store.Task) bool { return true }
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		f.settleFor(time.Minute)
		f.reject = nil
		tc.edit(1, nil, func(s *modelv1.Service) { orchestrate.Resume(s, time.Now().UnixNano()) })
		f.settleFor(time.Hour)
		for n := range 2 {
			tc.wantTasks(2, "on a node", tc.tasks(1, onNode(n, runsRevision(2))))
		}
	})
}
