package orchestrate

import "testing"

func TestOnlyAnOverlapNeedsMoreRoomOnTheNodeOfAGlobalTask(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "stop-first", svc: svc(0, global, updating()), nodes: nodes(nil, pause, pause), with: roomForOne, want: "node 1: hold r2", tasks: []Task{newTask(1, 0)}},
		{name: "start-first", svc: svc(0, global, updating(), startsFirst), nodes: nodes(nil, pause, pause), with: roomForOne, tasks: []Task{newTask(1, 0)}},
		{name: "with the room of a task that stops", svc: svc(0, global, updating(), startsFirst), nodes: nodes(nil, pause, pause), with: roomForOne, want: "node 1: overlap r2",
			tasks: []Task{newTask(1, 0, stoppedJustNow), newTask(2, 0)}},
		{name: "a restart", svc: svc(0, global, startsFirst), nodes: nodes(nil, pause, pause), with: roomForOne, want: "node 1: make r1, stop 1",
			tasks: []Task{newTask(1, 0, hasFailed)}},
		{name: "a successor has its room, so the next node waits", svc: svc(0, global, updating(), startsFirst), nodes: nodes(nil, nil, pause), with: roomForOne,
			tasks: []Task{newTask(1, 0), newTask(2, 0, on(2)), newTask(3, 0, overlapping, isStarting)}},
		{name: "so has an updated task", svc: svc(0, global, updating(), startsFirst), nodes: nodes(nil, nil, pause), with: roomForOne,
			tasks: []Task{newTask(1, 0, updated, isStarting), newTask(2, 0, on(2))}},
	} {
		checkHandover(t, tt)
	}
}

func TestWhichNodesHaveAGlobalSlot(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "no new one with a condition", svc: svc(0, global), nodes: nodes(full, pause, pause), with: targetRefused},
		{name: "a paused one that the update does not exclude", svc: svc(0, global, updating()), nodes: nodes(pause, pause, pause), with: excludesNone,
			tasks: []Task{newTask(1, 0)}},
		{name: "no paused one without a task", svc: svc(0, global, updating()), nodes: nodes(pause, pause, pause), state: updateCompleted},
		{name: "a new one that accepts only the target", svc: svc(0, global, updating()), nodes: nodes(nil, pause, pause), with: onlyTargetFits, want: "node 1: make r2"},
		{name: "no removed one", svc: svc(0, global), nodes: nodes(pause, pause, pause), want: "node 7: remove 1", tasks: []Task{newTask(1, 0, on(7))}},
	} {
		checkHandover(t, tt)
	}
}
