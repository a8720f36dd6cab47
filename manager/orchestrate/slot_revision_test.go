package orchestrate

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func afterRejection(t *Task) {
	t.Memory = &modelv1.SlotMemory{Failures: []*modelv1.TaskFailures{{Node: nodeN(3).Bytes(), Count: 1, At: t.CreatedAt, Rejected: true}}}
}

func TestTheRevisionOfATaskOutsideTheTurnsOfAnUpdate(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "a new service", svc: svc(1), want: "1: make r1"},
		{name: "a new slot in a paused update", svc: svc(2, pausedUpdate), want: "2: make r1", tasks: []Task{newTask(1, 1)}},
		{name: "a move of a task that an update has left behind", svc: svc(1, afterUpdate, movingTask1), want: "1: hold r1", tasks: []Task{newTask(1, 1)}},
		{name: "the loss of such a task", svc: svc(2, afterUpdate), nodes: nodes(nil, down), want: "2: make r2, stop 2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 1, heldSuccessor, nowhere)}},
		{name: "a loss while the target pins no other volume", svc: svc(2, updating()), nodes: nodes(nil, down), with: targetPins(false), want: "2: make r1, stop 2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 1, heldSuccessor, nowhere)}},
		{name: "a target that pins the data, even without room", svc: svc(2, updating()), nodes: nodes(nil, down), with: targetPins(true), target: NoRoom, want: "2: make r2, stop 2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 1, heldSuccessor, nowhere)}},
		{name: "a proven target that has failed in this slot", svc: svc(1, updating(), proven), nodes: nodes(down), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, nowhere, afterRejection)}},
		{name: "a drain whose own revision was rejected", svc: svc(1, updating()), nodes: nodes(drainFor(60)), want: "1: hold r2, stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, isRejected)}},
		{name: "a global service whose target has no room", svc: svc(0, global, updating()), nodes: nodes(nil, pause, pause), with: targetRefused, want: "node 1: make r1"},
	} {
		checkHandover(t, tt)
	}
}
