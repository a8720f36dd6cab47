package state

import (
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ListTasks shows a task that has ended by itself with the desired state SHUTDOWN, but with the DesiredAt of its creation.
func TestASlotShowsTheEndOfATaskThatStartedFirst(t *testing.T) {
	t.Parallel()
	for _, role := range []modelv1.TaskRole{modelv1.TaskRole_TASK_ROLE_INCUMBENT, modelv1.TaskRole_TASK_ROLE_UNSPECIFIED} {
		listed := func(revision uint64, state taskstate.State, created, desired, ended int64) *controlv1.TaskView {
			return &controlv1.TaskView{Task: &modelv1.Task{
				Slot: 1, Revision: revision, CreatedIndex: revision, Role: role, Desired: taskstate.Shutdown,
				CreatedAt: created, DesiredAt: desired, Status: &modelv1.TaskStatus{State: state, At: ended},
			}}
		}
		old, crashed := listed(1, taskstate.Shutdown, 1, 20, 21), listed(2, taskstate.Failed, 10, 10, 500)
		s := &Slot{Service: &Service{}, Tasks: []*controlv1.TaskView{crashed, old}}
		if s.chooseTask(&Swarm{}); s.Task != crashed || s.phase(600) != Failing {
			t.Errorf("%v: got a task in the state %v and the phase %d, want the failed one and Failing", role, s.State(), s.phase(600))
		}
	}
}
