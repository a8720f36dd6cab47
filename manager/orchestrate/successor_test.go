package orchestrate

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

func TestWhenAnIncumbentStops(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "not on a silent node", svc: svc(1, updating()), nodes: nodes(unknown), tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, on(2))}},
		{name: "nor there without preparation", svc: svc(1, updating(), noPreparation), nodes: nodes(unknown), tasks: []Task{newTask(1, 1)}},
		{name: "but there for a successor that runs", svc: svc(1, updating(startFirst)), nodes: nodes(unknown), want: "1: stop 1, take 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, overlapping, on(2))}},
		{name: "under start-first, not for one that is only ready", svc: svc(1, updating(startFirst)),
			tasks: []Task{newTask(1, 1), newTask(3, 1, overlapping, observed(taskstate.Ready))}},
		{name: "not while unknown containers may hold the lease", svc: svc(1, exclusive, updating()), with: awaitsLeases,
			tasks: []Task{newTask(1, 1, mayRun), newTask(3, 1, mayRun, heldSuccessor)}},
		{name: "in a drain, for the prepared successor of an update", svc: svc(1, updating()), nodes: nodes(drainFor(60)), want: "1: stop 1",
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, on(2))}},
		{name: "for a successor from before its restart", svc: svc(1, updating()), want: "1: stop 4", tasks: []Task{newTask(3, 1, heldSuccessor), newTask(4, 1)}},
		{name: "not in a paused rollback", svc: svc(1, pausedRollback), tasks: []Task{newTask(1, 1)}},
		{name: "without a minimum, for any successor that runs", svc: svc(2, updating(startFirst)), nodes: nodes(nil, shutsDown), want: "1: stop 1, take 3",
			tasks: []Task{newTask(1, 1), newTask(2, 2, updated, justReleased), newTask(3, 1, overlapping, on(2))}},
		{name: "and also beside a task on a host that shuts down", svc: svc(2, updating(), parallelism(0)), nodes: nodes(shutsDown), want: "1: stop 1; 2: stop 2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 1, heldSuccessor, on(3)), newTask(4, 2, heldSuccessor, on(3))}},
	} {
		checkHandover(t, tt)
	}
}

func TestWhatAVacantSlotGets(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "the successor of its own revision, also unprepared", svc: svc(1), want: "1: take 3",
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, drainSuccessor, isPreparing)}},
		{name: "the same, although the target is proven", svc: svc(1, updating(), proven), want: "1: take 3",
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, drainSuccessor)}},
		{name: "a prepared successor on a paused node", svc: svc(1, updating()), nodes: nodes(pause), want: "1: take 3",
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, heldSuccessor)}},
		{name: "an exclusive successor without a known predecessor", svc: svc(1, exclusive, updating()), want: "1: take 3",
			tasks: []Task{newTask(3, 1, mayRun, heldSuccessor)}},
		{name: "after a loss, its own revision beside an unprepared successor", svc: svc(1, updating()), nodes: nodes(down), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, isStarting), newTask(3, 1, heldSuccessor, on(2), isPreparing)}},
		{name: "in a continued update, no successor for a new task that has failed", svc: svc(1, updating()), want: "1: make r2, stop 1",
			tasks: []Task{newTask(1, 1, revision(2), hasFailed)}},
		{name: "nothing while an older task stops", svc: svc(1, updating()), want: "1: stop 2", tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(2, 1, nowhere)}},
		{name: "after a pause, its own revision at once in place of a held successor", svc: svc(1, pausedUpdate), want: "1: make r1, stop 3",
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, heldSuccessor)}},
		{name: "or of one without a node", svc: svc(1, pausedUpdate), want: "1: make r1, stop 3",
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, overlapping, nowhere)}},
		{name: "but after the end of one that may run", svc: svc(1, pausedUpdate), want: "1: stop 3",
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, overlapping, isStarting)}},
		{name: "without a known predecessor, the current revision", svc: svc(1, pausedUpdate), want: "1: make r1, stop 3",
			tasks: []Task{newTask(3, 1, heldSuccessor)}},
		{name: "also in place of a failed successor", svc: svc(1), want: "1: make r1, stop 3", tasks: []Task{newTask(3, 1, drainSuccessor, isRejected)}},
	} {
		checkHandover(t, tt)
	}
}

func TestWhenASuccessorIsGivenUp(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "a lost one under start-first is replaced at once", svc: svc(1, updating(startFirst)), nodes: nodes(nil, down), want: "1: overlap r2, stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, overlapping, isStarting, on(2))}},
		{name: "a held one that stops delays no other", svc: svc(1, updating()), want: "1: hold r2",
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, stoppedJustNow)}},
		{name: "without a node, after the drain", svc: svc(1), want: "1: stop 3", tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, nowhere)}},
		{name: "not for a later task without a node, in an update", svc: svc(2, mayStopLast, updating()),
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, isPreparing), newTask(4, 2, updated, nowhere)}},
		{name: "after the drain, also in an update", svc: svc(1, updating()), want: "1: stop 3", tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor)}},
		{name: "after preparation was turned off", svc: svc(1, updating(), noPreparation), want: "1: stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, isPreparing)}},
		{name: "on a node that now refuses the target", svc: svc(0, global, updating()), nodes: nodes(full, pause, pause), want: "node 1: stop 3",
			tasks: []Task{newTask(1, 0), newTask(3, 0, heldSuccessor)}},
		{name: "an exclusive one of a drain, after a restart", svc: svc(1, exclusive), nodes: nodes(drainFor(60)), want: "1: stop 3",
			tasks: []Task{newTask(3, 1, mayRun, drainSuccessor, isPreparing), newTask(4, 1, mayRun)}},
		{name: "a failed one of a paused update, also in a drain", svc: svc(1, pausedUpdate), nodes: nodes(drainFor(60)), want: "1: stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, isRejected, observedAgo(1))}},
		{name: "a failed one of a former drain", svc: svc(2, updating()), want: "1: stop 3",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, drainSuccessor, isRejected), newTask(4, 2, heldSuccessor, isPreparing)}},
		{name: "one that a reboot has ended", svc: svc(2, updating()), want: "1: stop 3",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, heldSuccessor, hasFailed, hostLost), newTask(4, 2, heldSuccessor, isPreparing)}},
		{name: "a failed one beside that of a drain", svc: svc(1, afterUpdate), nodes: nodes(drainFor(60)), want: "1: stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, isRejected), newTask(4, 1, drainSuccessor, isPreparing)}},
	} {
		checkHandover(t, tt)
	}
}

func TestAnInterruptionLastsUntilATaskServesOrFails(t *testing.T) {
	t.Parallel()
	for want, all := range map[bool][]handoverCase{true: {
		{name: "the task after a planned stop", svc: svc(1), want: "1: make r1", tasks: []Task{newTask(1, 1, shutDown, isInterrupted)}},
	}, false: {
		{name: "the task after a loss", svc: svc(1), nodes: nodes(down), want: "1: make r1, stop 1", tasks: []Task{newTask(1, 1)}},
		{name: "the task after a failed start", svc: svc(1), want: "1: make r1, stop 1", tasks: []Task{newTask(1, 1, hasFailed, isInterrupted)}},
		{name: "a successor, before its release", svc: svc(1, pausedUpdate), want: "1: hold r1, stop 3",
			tasks: []Task{newTask(1, 1, stoppedJustNow, isInterrupted), newTask(3, 1, heldSuccessor)}},
	}} {
		for _, tt := range all {
			r := checkHandover(t, tt)
			if got := r.Slots[0].Interrupted; got != want {
				t.Errorf("%s: interrupted: %v, want %v", tt.name, got, want)
			}
		}
	}
}

func TestStartFirstStopsFirstIfBothTasksWriteOneVolume(t *testing.T) {
	t.Parallel()
	writes := func(s *Situation) { s.WritesSameVolume = func(id.ID) bool { return true } }
	service := svc(1, updating(), startsFirst)
	for _, tt := range []handoverCase{
		{name: "the task runs", svc: service, with: writes, tasks: []Task{newTask(1, 1)}, want: "1: hold r2"},
		{name: "they write different volumes", svc: service, with: func(s *Situation) { s.WritesSameVolume = func(id.ID) bool { return false } },
			tasks: []Task{newTask(1, 1)}, want: "1: overlap r2"},
		{name: "nodes hold no tasks", svc: service, with: func(s *Situation) { writes(s); s.Holds = false }, tasks: []Task{newTask(1, 1)}, want: "1: overlap r2"},
		{name: "the task has ended", svc: service, with: writes, tasks: []Task{newTask(1, 1, hasFailed)}, want: "1: hold r2"},
		{name: "another policy", svc: svc(1, updating(), noPreparation), with: writes, tasks: []Task{newTask(1, 1)}, want: "1: stop 1"},
	} {
		checkHandover(t, tt)
	}
}

func TestASlotWithoutAnIncumbentHasNoWriterToWaitFor(t *testing.T) {
	t.Parallel()
	p := newPlanner(Situation{Service: svc(1, updating(), startsFirst), Holds: true, WritesSameVolume: func(id.ID) bool { return true }})
	if got := p.successorRole(&plannedSlot{}); got != roleOverlapping {
		t.Errorf("the successor has the role %v, want %v", got, roleOverlapping)
	}
}
