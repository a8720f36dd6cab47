package orchestrate

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func exclusive(s *modelv1.Service) { s.Spec.Exclusive = true }
func mayRun(t *Task)               { t.MayRun = true }

func neverRestart(s *modelv1.Service) {
	s.Spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE}
}

// TestAnExclusiveSlotWaitsForTheEndOfItsContainer: task 1 has the only slot.
func TestAnExclusiveSlotWaitsForTheEndOfItsContainer(t *testing.T) {
	t.Parallel()
	stopped := desired(taskstate.Shutdown)
	for _, tt := range []struct {
		name  string
		svc   *modelv1.Service
		task  Task
		nodes map[id.ID]Node
		want  string
	}{
		{name: "it runs", task: newTask(1, 1, mayRun)},
		{name: "its node is unknown", task: newTask(1, 1, mayRun), nodes: nodes(unknown)},
		{name: "its node is down", task: newTask(1, 1, mayRun), nodes: nodes(down), want: "1: stop 1"},
		{name: "its node is down and it was told to stop", task: newTask(1, 1, mayRun, stopped), nodes: nodes(down)},
		{name: "the leases of its node ended", task: newTask(1, 1), nodes: nodes(down), want: "1: stop 1, make r1"},
		{name: "the leases ended and it was told to stop", task: newTask(1, 1, stopped), nodes: nodes(down), want: "1: make r1"},
		{name: "its node returned after the leases ended", task: newTask(1, 1, stopped), want: "1: make r1"},
		{name: "its node has a condition", task: newTask(1, 1, mayRun, isStuck, observed(taskstate.Preparing)), nodes: nodes(full), want: "1: stop 1"},
		{name: "after a restore, its agent has stopped it before the planner wanted that", svc: svc(1, exclusive, neverRestart),
			task: newTask(1, 1, observed(taskstate.Shutdown)), want: "1: stop 1, make r1"},
		{name: "it has ended", task: newTask(1, 1, stopped, observed(taskstate.Shutdown)), want: "1: make r1"},
		{name: "an update", svc: svc(1, exclusive, updating()), task: newTask(1, 1, mayRun), want: "1: stop 1"},
		{name: "a start-first update", svc: svc(1, exclusive, updating(startFirst)), task: newTask(1, 1, mayRun), want: "1: stop 1"},
	} {
		if tt.svc == nil {
			tt.svc = svc(1, exclusive)
		}
		if tt.nodes == nil {
			tt.nodes = nodes()
		}
		got := show(Plan(Situation{Service: tt.svc, Tasks: []Task{tt.task}, Nodes: tt.nodes, Now: epoch}))
		if sorted(got) != sorted(tt.want) {
			t.Errorf("%s: plan %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestTheReasonSaysWhatAnExclusiveSlotWaitsFor(t *testing.T) {
	t.Parallel()
	got := Plan(Situation{Service: svc(1, exclusive), Tasks: []Task{newTask(1, 1, mayRun)}, Nodes: nodes(down), Now: epoch})
	if why := got.Slots[0].Updates[0].Reason; !strings.Contains(why, "node dev1 is down: its successor starts when") {
		t.Errorf("reason %q, want the node and what the slot waits for", why)
	}
}

// TestACrashLoopCannotKeepAnExclusiveServiceFromItsUpdate: a successor that is older than the incumbent is never released.
func TestACrashLoopCannotKeepAnExclusiveServiceFromItsUpdate(t *testing.T) {
	t.Parallel()
	crashed := func(t *Task) { hasFailed(t); ranAgo(65)(t); observedAgo(60)(t) }
	crashedAgain := func(t *Task) {
		crashed(t)
		t.Memory = &modelv1.SlotMemory{Failures: []*modelv1.TaskFailures{{Node: t.Node.Bytes(), Count: 1, At: t.ObservedAt - 10*second}}}
	}
	service := svc(1, exclusive, updating())
	for _, tt := range []handoverCase{
		{name: "the slot waits for its successor", svc: service,
			tasks: []Task{newTask(1, 1, crashedAgain), newTask(3, 1, mayRun, heldSuccessor, isPreparing)}},
		{name: "which takes over when it is prepared", svc: service, want: "1: stop 1, take 3",
			tasks: []Task{newTask(1, 1, crashedAgain), newTask(3, 1, mayRun, heldSuccessor)}},
		{name: "after a single crash, the task restarts", svc: service, want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, crashed), newTask(3, 1, mayRun, heldSuccessor, isPreparing)}},
		{name: "also beside a successor that is already overtaken", svc: service, want: "1: make r1, stop 4",
			tasks: []Task{newTask(3, 1, mayRun, heldSuccessor, isPreparing), newTask(4, 1, crashedAgain)}},
		{name: "or that has no node", svc: service, want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, crashedAgain), newTask(3, 1, heldSuccessor, nowhere)}},
		{name: "and in a service that is not exclusive", svc: svc(1, updating()), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, crashedAgain), newTask(3, 1, heldSuccessor, isPreparing)}},
		{name: "and after the loss of its node", svc: service, nodes: nodes(down), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, crashedAgain, isStarting, func(t *Task) { t.Memory.Failures[0].Count = 2 }), newTask(3, 1, mayRun, heldSuccessor, on(2), isPreparing)}},
	} {
		checkHandover(t, tt)
	}
}
