package swarmtest

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TaskWithRole creates task x of the target revision on node n, and reports its state. A held task gets the desired state READY.
func (w *World) TaskWithRole(x byte, service id.ID, slot uint64, n byte, role modelv1.TaskRole, state modelv1.TaskState) {
	w.Helper()
	t := &modelv1.Task{
		Id: Num(x).Bytes(), Service: service.Bytes(), Revision: w.Snapshot().Service(service).GetTarget(), Slot: slot, Node: Num(n).Bytes(),
		Desired: taskstate.Running, Role: role,
	}
	if role == modelv1.TaskRole_TASK_ROLE_HELD {
		t.Desired = taskstate.Ready
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: t}},
		&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: t.GetId(), Node: t.GetNode(), Status: &modelv1.TaskStatus{State: state}}}})
}
