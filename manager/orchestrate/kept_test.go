package orchestrate

import "testing"

func isKept(t *Task) { t.Kept = true }

func TestAKeptTaskHasItsSlotUntilAnotherNodeHasABetterOne(t *testing.T) {
	t.Parallel()
	kept, other := newTask(1, 1, isKept), newTask(2, 2, on(2))
	lost, drained := nodes(down), nodes(func(n *Node) { down(n); drainFor(60)(n) })
	for _, tt := range []handoverCase{
		{name: "it stays", svc: svc(1), tasks: []Task{kept}},
		{name: "also while it starts", svc: svc(1), tasks: []Task{newTask(1, 1, isKept, isStarting)}},
		{name: "a successor does not", svc: svc(1, updating(), startsFirst), target: NoRoom, want: "1: overlap r2, stop 3",
			tasks: []Task{kept, newTask(3, 1, overlapping, isStarting, isKept)}},
		{name: "a drain ends it at once", svc: svc(1), nodes: drained, tasks: []Task{kept}, want: "1: make r1, stop 1"},
		{name: "a scale down removes it first", svc: svc(1), tasks: []Task{kept, other}, want: "1: remove 1"},
		{name: "a scale up leaves it", svc: svc(2), tasks: []Task{kept}, want: "2: make r1"},
		{name: "an update begins with the other slots", svc: svc(2, updating()), tasks: []Task{kept, other}, want: "2: hold r2"},
		{name: "and stops their tasks", svc: svc(2, updating()), tasks: []Task{kept, other, newTask(3, 2, heldSuccessor, on(2))}, want: "2: stop 2"},
		{name: "its successor takes no turn from them", svc: svc(2, updating()), tasks: []Task{kept, other, newTask(3, 1, heldSuccessor, nowhere)}, want: "2: hold r2"},
		{name: "the update waits for it", svc: svc(2, updating()), tasks: []Task{kept, newTask(2, 2, on(2), updated), newTask(3, 1, heldSuccessor, nowhere)}},
		{name: "also if it has the new revision", svc: svc(2, updating()), tasks: []Task{newTask(1, 1, isKept, updated), newTask(2, 2, on(2), updated)}},
		{name: "a drain does not end it while the minimum may need it", svc: twoOfThree(), nodes: drained, prospect: NoNode,
			tasks: []Task{kept, other, newTask(3, 3, on(3), isWithdrawn)}, want: "1: hold r1"},
		{name: "but when the other tasks are enough", svc: twoOfThree(), nodes: drained, prospect: NoNode,
			tasks: []Task{kept, other, newTask(3, 3, on(3))}, want: "1: stop 1"},
		{name: "a prepared successor on another node takes over at once", svc: svc(1, updating()), tasks: []Task{kept, newTask(3, 1, heldSuccessor, on(2))}, want: "1: take 3, stop 1"},
		{name: "so does one that runs", svc: svc(1, updating(), startsFirst), tasks: []Task{kept, newTask(3, 1, overlapping, on(2))}, want: "1: take 3, stop 1"},
		{name: "without preparation, it stays while the target has no node", svc: svc(1, updating(), noPreparation), target: NoRoom, tasks: []Task{kept}},
		{name: "and no longer", svc: svc(1, updating(), noPreparation), prospect: NoRoom, tasks: []Task{kept}, want: "1: make r2, stop 1"},
	} {
		if tt.nodes == nil {
			tt.nodes = lost
		}
		checkHandover(t, tt)
	}
}
