package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAReplacementWaitsForTheLostTaskOfANodeThatReturns(t *testing.T) {
	runCluster(t, 1, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, nil)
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
