package servicestatus_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// integration/commands has the table of situations. The tests here are about moments that it cannot hold.

const now = int64(time.Hour)

func service(replicas uint64) *controlv1.ServiceView {
	return &controlv1.ServiceView{Service: &modelv1.Service{Current: 1, Target: 1, Spec: &modelv1.ServiceSpec{
		Name: "web", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: replicas}},
	}}}
}

// task returns a task as ListTasks shows it. It was created at the time index, and has had its state since a moment later.
func task(index byte, slot uint64, state taskstate.State) *controlv1.TaskView {
	t := &modelv1.Task{
		Id: id.ID{index}.Bytes(), Node: id.ID{1}.Bytes(), Slot: slot, Revision: 1, CreatedIndex: uint64(index), Role: modelv1.TaskRole_TASK_ROLE_INCUMBENT,
		Desired: taskstate.Running, CreatedAt: int64(index), DesiredAt: int64(index), Status: &modelv1.TaskStatus{State: state, At: int64(index) + 1},
	}
	if taskstate.Terminal(state) {
		t.Desired = taskstate.Shutdown
	}
	return &controlv1.TaskView{Task: t, NodeName: "dev01"}
}

func statusOf(v *controlv1.ServiceView, node *modelv1.NodeStatus, tasks ...*controlv1.TaskView) *controlv1.ServiceStatus {
	return servicestatus.FromViews(v, tasks, func(id.ID) *modelv1.Node { return &modelv1.Node{Status: node} }, now)
}

func TestATaskCountsAccordingToWhatIsKnownOfItsNode(t *testing.T) {
	t.Parallel()
	unresponsive := func(ended bool) *modelv1.NodeStatus {
		return &modelv1.NodeStatus{UnresponsiveTasks: []*modelv1.UnresponsiveTask{{Task: id.ID{10}.Bytes(), ProgramEnded: ended}}}
	}
	for name, tt := range map[string]struct {
		node           *modelv1.NodeStatus
		phase          controlv1.SlotStatus_Phase
		running, ready uint64
	}{
		"ready":                     {nil, servicestatus.SlotRunning, 1, 1},
		"silent for a moment":       {&modelv1.NodeStatus{LostSince: now - int64(servicestatus.Patience) + 1}, servicestatus.SlotRunning, 1, 0},
		"silent":                    {&modelv1.NodeStatus{LostSince: now - int64(servicestatus.Patience)}, servicestatus.SlotLost, 0, 0},
		"down after a farewell":     {&modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: now}, servicestatus.SlotLost, 0, 0},
		"rebooted":                  {&modelv1.NodeStatus{RebootedAt: now}, servicestatus.SlotFailing, 0, 0},
		"cannot observe the task":   {unresponsive(false), servicestatus.SlotFailing, 1, 0},
		"has seen the program exit": {unresponsive(true), servicestatus.SlotFailing, 0, 0},
	} {
		running := task(10, 1, taskstate.Running)
		running.UnknownSince = tt.node.GetRebootedAt()
		got := statusOf(service(1), tt.node, running)
		if got.GetSlots()[0].GetPhase() != tt.phase || got.GetRunning() != tt.running || got.GetReady() != tt.ready || got.GetDown() != (tt.running == 0) {
			t.Errorf("%s: got %v, want %v with %d running and %d ready", name, got, tt.phase, tt.running, tt.ready)
		}
	}
}

func TestTheEndOfATaskThatStartedFirstIsAFailure(t *testing.T) {
	t.Parallel()
	for _, role := range []modelv1.TaskRole{modelv1.TaskRole_TASK_ROLE_INCUMBENT, modelv1.TaskRole_TASK_ROLE_UNSPECIFIED} {
		old, crashed := task(1, 1, taskstate.Shutdown), task(10, 1, taskstate.Failed)
		old.Task.Role, old.Task.DesiredAt, old.Task.Status.At = role, 20, 21
		crashed.Task.Role, crashed.Task.Revision, crashed.Task.Status.At = role, 2, 500
		if got := statusOf(service(1), nil, old, crashed).GetSlots()[0]; got.GetPhase() != servicestatus.SlotFailing || id.Of(got.GetTask()) != (id.ID{10}) {
			t.Errorf("%v: got %v, want the failed task", role, got)
		}
	}
}

func TestAFailedTaskIsNotFinalWhileAnUpdateIsDue(t *testing.T) {
	t.Parallel()
	for target, want := range map[uint64]controlv1.ServiceStatus_State{1: servicestatus.Failed, 2: servicestatus.Down} {
		v := service(1)
		v.Service.Target, v.Service.Spec.Restart = target, &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE}
		if got := statusOf(v, nil, task(10, 1, taskstate.Failed)); got.GetState() != want {
			t.Errorf("target %d: got %v, want %v", target, got, want)
		}
	}
}

func TestAServiceWithoutReplicasIsIdleOnlyAfterItsTasksHaveEnded(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		observed taskstate.State
		node     *modelv1.NodeStatus
		want     controlv1.ServiceStatus_State
	}{
		"stopping":       {taskstate.Running, nil, servicestatus.Progressing},
		"ended":          {taskstate.Shutdown, nil, servicestatus.Idle},
		"on a lost node": {taskstate.Running, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN}, servicestatus.Idle},
	} {
		removed := task(10, 1, tt.observed)
		removed.Task.Desired = taskstate.Remove
		if got := statusOf(service(0), tt.node, removed); got.GetState() != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestAShortenedStatusKeepsTheWorstSlotsInTheirOrder(t *testing.T) {
	t.Parallel()
	var tasks []*controlv1.TaskView
	for i, state := range []taskstate.State{taskstate.Running, taskstate.Starting, taskstate.Running, taskstate.Failed} {
		tasks = append(tasks, task(byte(i+1), uint64(i+1), state))
	}
	status, names := statusOf(service(4), nil, tasks...), ""
	servicestatus.Shorten(status, 2)
	for _, s := range status.GetSlots() {
		names += fmt.Sprint(s.GetName(), " ")
	}
	if names != "2 4 " || status.GetRunning() != 2 {
		t.Errorf("got the slots %q and %d running, want 2 and 4, and the count of all", names, status.GetRunning())
	}
}

func TestAPortOnLoopbackFailsAServiceWithoutAProbeOnlyAfterItsGracePeriods(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		ranFor, unchangedFor time.Duration
		state                controlv1.ServiceStatus_State
		ready                uint64
	}{
		"a new task":        {29 * time.Second, time.Minute, servicestatus.Degraded, 0},
		"a changed service": {time.Minute, time.Second, servicestatus.Degraded, 0},
		"neither":           {30 * time.Second, 3 * time.Second, servicestatus.Failed, 1},
	} {
		v, running := service(1), task(10, 1, taskstate.Running)
		v.Template, v.Service.Spec.Ports = &modelv1.TaskTemplate{}, []*modelv1.PublishedPort{{Published: 8080, Target: 80}}
		v.Service.Meta = &modelv1.Meta{UpdatedAt: now - int64(tt.unchangedFor)}
		running.Task.RanAt, running.Task.Status.ProbeAnswer = now-int64(tt.ranFor), modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
		if got := statusOf(v, nil, running); got.GetState() != tt.state || got.GetReady() != tt.ready || got.GetReason() != servicestatus.OnlyLoopback {
			t.Errorf("%s: got %v, want %v with %d ready, because of loopback", name, got, tt.state, tt.ready)
		}
	}
}
