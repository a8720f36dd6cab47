package sickness

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestANodeIsSickForItsMostBasicCause(t *testing.T) {
	t.Parallel()
	type conditions = []*modelv1.NodeCondition
	disk := &modelv1.NodeCondition{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE}
	runtime := &modelv1.NodeCondition{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE}
	behind := &modelv1.NodeCondition{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_ASSIGNMENTS_BEHIND}
	tasks := []*modelv1.UnresponsiveTask{{Cause: Container}, {Cause: Shim}, {Cause: Container}}
	for _, tt := range []struct {
		status *modelv1.NodeStatus
		want   modelv1.UnresponsiveTask_Cause
		shown  conditions
	}{
		{nil, 0, nil},
		{&modelv1.NodeStatus{Conditions: conditions{behind}}, 0, conditions{behind}},
		{&modelv1.NodeStatus{UnresponsiveTasks: tasks}, Shim, nil},
		{&modelv1.NodeStatus{UnresponsiveTasks: tasks, State: modelv1.NodeState_NODE_STATE_DOWN}, 0, nil},
		{&modelv1.NodeStatus{UnresponsiveTasks: tasks, Conditions: conditions{runtime, behind}}, Runtime, conditions{runtime, behind}},
		{&modelv1.NodeStatus{Conditions: conditions{runtime, behind, disk}}, Disk, conditions{runtime, disk}},
	} {
		if got, shown := OfNode(tt.status), Conditions(tt.status); got != tt.want || !slices.Equal(shown, tt.shown) {
			t.Errorf("%v: got %v and the conditions %v, want %v and %v", tt.status, got, shown, tt.want, tt.shown)
		}
		if slices.Contains(tt.status.GetConditions(), nil) {
			t.Errorf("Conditions has changed the status to %v", tt.status)
		}
	}
}

func TestOnlyAReportedTaskIsFound(t *testing.T) {
	t.Parallel()
	all := []*modelv1.UnresponsiveTask{{Task: id.ID{1}.Bytes()}, {Task: id.ID{3}.Bytes()}}
	for n, want := range []*modelv1.UnresponsiveTask{nil, all[0], nil, all[1], nil} {
		if got := OfTask(&modelv1.NodeStatus{UnresponsiveTasks: all}, id.ID{byte(n)}); got != want {
			t.Errorf("task %d: got %v, want %v", n, got, want)
		}
	}
}
