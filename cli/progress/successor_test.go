package progress_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// held returns a held successor of revision 2 in slot 1, on dev01.
func held(state taskstate.State, problem string) *controlv1.TaskView {
	t := task(1, 2, taskstate.Ready, state, problem)
	t.Task.Role, t.Task.Node, t.NodeName = modelv1.TaskRole_TASK_ROLE_HELD, id.ID{1}.Bytes(), "dev01"
	return t
}

func TestTheProgressCountsTheTaskThatServesBesideItsSuccessor(t *testing.T) {
	t.Parallel()
	old := task(1, 1, taskstate.Running, taskstate.Running, "")
	updating := service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_UPDATING)
	r := reportOf(convergence.Goal{Update: true}, updating, old, held(taskstate.Preparing, ""))
	if got, want := r.Missing(), "1 of 1 tasks run, 0 updated; ping.1: dev01 prepares its successor"; got != want || r.Converged {
		t.Errorf("got %q, converged %v; want %q", got, r.Converged, want)
	}
	if got, want := r.Frame()[1].Text, "1/1: dev01 prepares its successor"; got != want {
		t.Errorf("got the line %q, want %q", got, want)
	}
	paused := service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_PAUSED)
	rejected := held(taskstate.Rejected, "no such image ping:2")
	if err := reportOf(convergence.Goal{Update: true}, paused, old, rejected).Fault; err == nil || !strings.Contains(err.Error(), "update paused") {
		t.Errorf("a paused update: got %v, want its end", err)
	}
	for _, next := range []*controlv1.TaskView{rejected, held(taskstate.Preparing, "")} {
		if r := reportOf(convergence.Goal{}, paused, old, next); !r.Converged || r.Fault != nil {
			t.Errorf("a change without an update, beside %v: got %q, %v; want convergence", next, r.Missing(), r.Fault)
		}
	}
}

func TestANodeThatIsLeftOutDoesNotProlongTheWait(t *testing.T) {
	t.Parallel()
	of := service(0, 1, 1, modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED)
	of.Service.Spec.Mode, of.Desired, of.LeftOut = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}, 1, 1
	if r := reportOf(convergence.Goal{}, of, task(0, 1, taskstate.Running, taskstate.Running, "")); !r.Converged {
		t.Errorf("got %q, want convergence", r.Missing())
	}
}

func TestAnUpdateThatHasLeftANodeOutEndsTheWaitAndNamesIt(t *testing.T) {
	t.Parallel()
	of := service(0, 2, 2, modelv1.UpdateState_UPDATE_STATE_COMPLETED)
	of.Service.Spec.Mode, of.Desired = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}, 2
	of.Service.Refusal = "dev02 gets no new task: it has no room"
	updated, old := task(0, 2, taskstate.Running, taskstate.Running, ""), task(0, 1, taskstate.Running, taskstate.Running, "")
	updated.NodeName, old.NodeName, old.Task.Node = "dev01", "dev02", id.ID{2}.Bytes()
	r := reportOf(convergence.Goal{Update: true}, of, updated, old)
	if got, want := r.Frame()[2].Text, "dev02: not updated until the node accepts a new task"; got != want || !r.Converged {
		t.Errorf("got %q, converged %v; want %q and convergence", got, r.Converged, want)
	}
}
