package netstate

import (
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestATaskOnANodeThatIsDownGetsConnectionsOnlyIfItsServiceHasNoOther(t *testing.T) {
	t.Parallel()
	nodeIs := func(state modelv1.NodeState) *logv1.Operation {
		return &logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: clustertest.ID(2).Bytes(), Status: &modelv1.NodeStatus{State: state},
		}}}
	}
	c := clustertest.New(t.Fatalf, 2, 1, 1)
	c.Must(clustertest.CreateTask(101, 50, 1, 70), clustertest.CreateTask(102, 50, 2, 70), report(102, 2, taskstate.Running))
	c.Must(clustertest.CreateTask(103, 50, 1, 70)) // it keeps node 1 in the network
	v, agent := (&Networks{store: c.Store}).Open(clustertest.ID(1), make(chan struct{}, 1)), receivedNetworks{}
	for _, step := range []struct {
		name  string
		op    *logv1.Operation
		ready bool
	}{
		{"its node is down", nodeIs(modelv1.NodeState_NODE_STATE_DOWN), true},
		{"the other task runs", report(101, 1, taskstate.Running), false},
		{"its node returns", nodeIs(modelv1.NodeState_NODE_STATE_READY), true},
		{"its node is down again", nodeIs(modelv1.NodeState_NODE_STATE_DOWN), false},
		{"the other task fails", report(101, 1, taskstate.Failed), true},
	} {
		c.Must(step.op)
		agent.receive(t.Fatalf, v, false)
		got, _ := agent[keyOfMessage(&dispatchv1.NetworkTask{Task: clustertest.ID(102).Bytes()})].(*dispatchv1.NetworkTask)
		if got == nil || got.GetReady() != step.ready || got.GetStopping() { // a stopping task would lose its host name
			t.Errorf("%s: got %v, want ready: %t, and not stopping", step.name, got, step.ready)
		}
	}
}
