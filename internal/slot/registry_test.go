package slot

import (
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAClientCountsNoAttemptForAnUnreachableRegistry(t *testing.T) {
	t.Parallel()
	task := FromWatch(&controlv1.TaskView{Task: &modelv1.Task{
		Desired: taskstate.Running, Role: modelv1.TaskRole_TASK_ROLE_INCUMBENT, Memory: &modelv1.SlotMemory{Ends: 1},
		Status: &modelv1.TaskStatus{State: taskstate.Rejected, RegistryUnreachable: true},
	}})
	if r := (Reader{Policy: &modelv1.RestartPolicy{MaxAttempts: 1}}); r.Exhausted(&task) {
		t.Error("the attempts are used up, want another task, as the managers create one")
	}
}
