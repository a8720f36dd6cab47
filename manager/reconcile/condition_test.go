package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const noRuntime = modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE

// loseRuntime reports a runtime that does not answer, and the tasks that the node therefore cannot start or stop.
func (tc *testCluster) loseRuntime(n int) {
	tc.setCondition(n, noRuntime)
	status := proto.CloneOf(tc.store.Snapshot().Node(nodeID(n)).GetStatus())
	for t := range tc.store.Snapshot().TasksByNode(nodeID(n)) {
		if !t.Terminal() {
			isStuck := !running(t) || !wanted(t)
			status.UnresponsiveTasks = append(status.UnresponsiveTasks, &modelv1.UnresponsiveTask{Task: t.ID.Bytes(), Cause: sickness.Runtime, Stuck: isStuck})
		}
	}
	tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Status: status}}})
}

func onNode(n int, ok func(*store.Task) bool) func(*store.Task) bool {
	return func(t *store.Task) bool { return t.Node == nodeID(n) && ok(t) }
}

// A node with a condition keeps its running tasks. The loop replaces tasks that have not
// started there.
func TestConditionReplacesTasksThatHaveNotStarted(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 3, nil)
		tc.create(2, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		})
		f.settle(synctest.Wait)

		tc.scale(1, 6)
		synctest.Wait()
		tc.wantTasks(1, "assigned to the node, not started", tc.tasks(1, onNode(0, func(t *store.Task) bool { return wanted(t) && !running(t) })))
		tc.loseRuntime(0)
		f.up[0] = false // it does not act on its assignments
		f.settle(synctest.Wait)
		tc.wantTasks(6, "running", tc.tasks(1, running))
		tc.wantTasks(1, "running on the node with a condition", tc.tasks(1, onNode(0, running)))
		tc.wantTasks(1, "of the global service running on the node with a condition", tc.tasks(2, onNode(0, running)))
		for _, task := range tc.tasks(1, onNode(0, func(t *store.Task) bool { return t.Desired == taskstate.Shutdown })) {
			if want := "node dev00 has no container runtime"; task.Reason != want {
				t.Errorf("reason %q, want %q", task.Reason, want)
			}
		}

		f.up[0] = true
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_READY)
		f.settle(synctest.Wait)
		tc.wantTasks(6, "running after the condition ended", tc.tasks(1, running))
		tc.scale(1, 9)
		f.settle(synctest.Wait)
		tc.wantTasks(3, "running on the node after the condition ended", tc.tasks(1, onNode(0, running)))
	})
}

// The agent reports the condition some seconds before its tasks.
func TestAnUpdateStopsNoTaskOnANodeWhoseDiskHangs(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, nil)
		f.settle(synctest.Wait)
		tc.setCondition(0, modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		f.settleFor(5 * time.Second)
		tc.wantTasks(1, "serving on that node", tc.tasks(1, onNode(0, running)))
	})
}
