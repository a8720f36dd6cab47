// Package convergencetest builds the statuses of services, for the tests of their judgment and of its presentation.
package convergencetest

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Monitor is the monitoring time of a [Service].
const Monitor = 5 * time.Second

// Service returns a replicated service with n replicas and the given revisions.
func Service(n, current, target uint64, state modelv1.UpdateState) *controlv1.ServiceView {
	return &controlv1.ServiceView{Service: &modelv1.Service{
		Meta: &modelv1.Meta{Version: 7}, Current: current, Target: target,
		Spec: &modelv1.ServiceSpec{Name: "ping", Update: &modelv1.UpdateConfig{Monitor: int64(Monitor)},
			Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: n}}},
		Update: &modelv1.UpdateStatus{State: state, Message: "because"},
	}}
}

// Task returns a task on node 1 whose id depends on its slot, revision and state.
func Task(slot, revision uint64, desired, state modelv1.TaskState, problem string) *controlv1.TaskView {
	t := &modelv1.Task{
		Id: id.ID{byte(slot), byte(revision), byte(state / 32), 1}.Bytes(), Slot: slot, Revision: revision, Desired: desired, Node: id.ID{1}.Bytes(),
		CreatedIndex: revision*100 + slot, Status: &modelv1.TaskStatus{State: state, Error: problem, At: 11}, CreatedAt: 10, DesiredAt: 10,
	}
	if desired > taskstate.Running {
		t.CreatedAt, t.Status.At, t.DesiredAt, t.CreatedIndex = 0, 1, 2, t.GetCreatedIndex()-50
	}
	if state == taskstate.Pending {
		t.Node, t.Reason, t.Status.Error = nil, problem, ""
	}
	return &controlv1.TaskView{Task: t}
}

// Message returns the state of the service "1" an hour after its tasks began.
func Message(v *controlv1.ServiceView, tasks ...*controlv1.TaskView) *controlv1.WatchServiceStatusResponse {
	v = proto.CloneOf(v)
	v.Status = servicestatus.FromViews(v, tasks, func(id.ID) *modelv1.Node { return nil }, int64(time.Hour))
	return &controlv1.WatchServiceStatusResponse{Id: []byte("1"), Service: v, Tasks: tasks}
}

// WithoutRegistry makes t the second task of its slot whose registry is unreachable.
func WithoutRegistry(t *controlv1.TaskView) *controlv1.TaskView {
	t.Task.Status.RegistryUnreachable, t.Task.Role = true, modelv1.TaskRole_TASK_ROLE_INCUMBENT
	t.Task.Memory = &modelv1.SlotMemory{Failures: []*modelv1.TaskFailures{{Count: 1, Rejected: true}}}
	return t
}
