package netstate

import (
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnUnresponsiveTaskIsReadyUntilItsProgramHasEnded(t *testing.T) {
	t.Parallel()
	c, task := clustertest.New(t.Fatalf, 2, 1, 1), clustertest.ID(101).Bytes()
	c.Must(clustertest.CreateTask(100, 50, 1, 70), clustertest.CreateTask(101, 50, 2, 70), report(101, 2, taskstate.Running))
	v, agent := (&Networks{store: c.Store}).Open(clustertest.ID(1), make(chan struct{}, 1)), receivedNetworks{}
	for _, ended := range []bool{false, true} {
		c.Must(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node:   clustertest.ID(2).Bytes(),
			Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, UnresponsiveTasks: []*modelv1.UnresponsiveTask{{Task: task, Stuck: true, ProgramEnded: ended}}},
		}}})
		agent.receive(t.Fatalf, v, false)
		got, _ := agent[keyOfMessage(&dispatchv1.NetworkTask{Task: task})].(*dispatchv1.NetworkTask)
		if got.GetReady() == ended || got.GetStopping() != ended {
			t.Errorf("another node receives %v, want ready %v and stopping %v", got, !ended, ended)
		}
	}
}
