package netstate

import (
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAHeldTaskGetsItsNamesAndHostPortsAtItsRelease(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 1, 1, 1)
	revision, create := putAliases(50, 1), clustertest.CreateTask(101, 50, 1, 70)
	revision.GetPutRevision().Template.Container = &modelv1.ContainerSpec{Hostname: "db"}
	revision.GetPutRevision().Template.HostPorts = clustertest.PublishedPorts(8080)
	create.GetCreateTask().Role, create.GetCreateTask().Desired = modelv1.TaskRole_TASK_ROLE_HELD, taskstate.Ready
	c.Must(revision, create)
	v, agent := (&Networks{store: c.Store}).Open(clustertest.ID(1), make(chan struct{}, 1)), receivedNetworks{}
	received := func() *dispatchv1.NetworkTask {
		agent.receive(t.Fatalf, v, false)
		task, _ := agent[keyOfMessage(&dispatchv1.NetworkTask{Task: clustertest.ID(101).Bytes()})].(*dispatchv1.NetworkTask)
		return task
	}
	if got := received(); len(got.GetAttachments()) != 1 || !got.GetStopping() || got.GetReady() || got.GetHostname() != "" || len(got.GetHostPorts()) > 0 {
		t.Errorf("held task %v, want a stopping one that has only its address", got)
	}
	c.Must(&logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: clustertest.ID(101).Bytes(), Desired: taskstate.Running}}})
	if got := received(); got.GetStopping() || got.GetHostname() != "db" || len(got.GetHostPorts()) != 1 {
		t.Errorf("released task %v, want a starting one with its host name and port", got)
	}
}
