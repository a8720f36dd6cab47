package display

import (
	"testing"
	"time"

	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestARebootCountsUntilTheAgentCanHaveReportedItsTasks(t *testing.T) {
	t.Parallel()
	w := swarmtest.New(t)
	w.Init(1, nil, false)
	long := w.Snapshot().Now().Add(-rebootReportTimeout - time.Minute).UnixNano()
	w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, RebootedAt: long})
	if got := LastReboot(w.Snapshot(), w.Snapshot().Node(swarmtest.Num(1))); got != 0 {
		t.Errorf("an old reboot = %d, want 0", got)
	}
	silent := []*modelv1.NodeCondition{{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE}}
	w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, RebootedAt: long, Conditions: silent})
	if got := LastReboot(w.Snapshot(), w.Snapshot().Node(swarmtest.Num(1))); got != long {
		t.Errorf("the reboot while the container runtime does not answer = %d, want %d", got, long)
	}
}

func TestATaskThatAPowerCutHasEndedSaysSo(t *testing.T) {
	t.Parallel()
	const reported = "the agent's error"
	snap := swarmtest.New(t).Snapshot()
	for task, want := range map[*store.Task]string{
		{HostLost: true, RanAt: 1}: "task: its host restarted",
		{HostLost: true}:           reported, // its start after the reboot has failed
		{RanAt: 1}:                 reported,
	} {
		task.Detail = &modelv1.TaskStatus{Error: reported}
		if got := Task(snap, task).GetTask().GetStatus().GetError(); got != want || task.Detail.GetError() != reported {
			t.Errorf("%+v is shown with %q, want %q and an unchanged record", task, got, want)
		}
	}
}
