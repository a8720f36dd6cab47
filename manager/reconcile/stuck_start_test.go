package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// loseAsStuck lets node n list its task of service 1 as stuck, and stop it. The node then lists nothing, and has no condition.
func (tc *testCluster) loseAsStuck(n int) {
	t := tc.tasks(1, onNode(n, (*store.Task).HoldsReplica))[0]
	tc.setUnresponsive(n, &modelv1.UnresponsiveTask{Task: t.ID.Bytes(), Cause: sickness.Container, Stuck: true, ProgramEnded: running(t)})
	synctest.Wait()
	tc.report(t, taskstate.Shutdown)
	tc.setUnresponsive(n)
	synctest.Wait()
}

func TestANodeWithAStuckStartIsTheLastChoiceOfAllServicesForFiveMinutes(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		f.hang = onNode(0, anyTask)
		tc.create(1, 1, nil)
		f.settleFor(time.Minute)
		tc.loseAsStuck(0)
		f.settleFor(time.Minute)
		tc.wantTasks(1, "replaced on the other node", tc.tasks(1, onNode(1, running)))
		tc.create(2, 2, nil)
		f.settleFor(slot.FailureWindow)
		tc.wantTasks(2, "of the next service on the other node", tc.tasks(2, onNode(1, running)))
		tc.scale(2, 3)
		synctest.Wait()
		tc.wantTasks(1, "on the node after five minutes", tc.tasks(2, onNode(0, wanted)))
	})
}

func (tc *testCluster) setUnresponsive(n int, tasks ...*modelv1.UnresponsiveTask) {
	status := &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, UnresponsiveTasks: tasks}
	tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Status: status}}})
}
