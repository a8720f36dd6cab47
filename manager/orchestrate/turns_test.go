package orchestrate

import (
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
)

func TestWhichSlotsDelayAnInterruption(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "the last task that serves waits for one that starts", svc: svc(2, updating()), want: "1: hold r2",
			tasks: []Task{newTask(1, 1, isStarting), newTask(2, 2), newTask(4, 2, heldSuccessor)}},
		{name: "and for one on a silent node", svc: svc(2, updating()), nodes: nodes(nil, unknown), want: "1: hold r2",
			tasks: []Task{newTask(1, 1, on(2)), newTask(2, 2), newTask(4, 2, heldSuccessor)}},
		{name: "and for a new slot", svc: svc(2, updating()), want: "2: make r2", tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor)}},
		{name: "one of two that serve does not wait", svc: svc(3, updating()), want: "2: stop 2",
			tasks: []Task{newTask(1, 1, isStarting), newTask(2, 2), newTask(3, 3), newTask(4, 2, heldSuccessor)}},
		{name: "except for an interrupted slot", svc: svc(3, updating()), want: "1: make r1",
			tasks: []Task{newTask(1, 1, shutDown, isInterrupted), newTask(2, 2), newTask(3, 3), newTask(4, 2, heldSuccessor)}},
		{name: "a paused node counts while its task stops", svc: svc(0, global, updating()), nodes: nodes(pause, nil, pause),
			tasks: []Task{newTask(1, 0, stoppedJustNow, isInterrupted), newTask(2, 0, on(2)), newTask(4, 0, heldSuccessor, on(2))}},
		{name: "but not afterwards", svc: svc(0, global, updating()), nodes: nodes(pause, nil, pause), want: "node 2: stop 2",
			tasks: []Task{newTask(1, 0, shutDown, isInterrupted), newTask(2, 0, on(2)), newTask(4, 0, heldSuccessor, on(2))}},
		{name: "unless it has a successor", svc: svc(0, global, updating()), nodes: nodes(pause), want: "node 1: take 5",
			tasks: []Task{newTask(1, 0, shutDown, isInterrupted), newTask(2, 0, on(2)), newTask(3, 0, on(3)), newTask(4, 0, heldSuccessor, on(2)), newTask(5, 0, heldSuccessor)}},
		{name: "a drain waits for a task without proof", svc: svc(2, updating(monitored(30))), nodes: nodes(drainFor(60)),
			tasks: []Task{newTask(1, 1, updated, on(2)), newTask(2, 2), newTask(4, 2, drainSuccessor)}},
		{name: "but not after the proof", svc: svc(2, updating(monitored(30)), proven), nodes: nodes(drainFor(60)), want: "2: stop 2",
			tasks: []Task{newTask(1, 1, updated, on(2), ranAgo(30)), newTask(2, 2), newTask(4, 2, drainSuccessor)}},
		{name: "nor when the update pauses", svc: svc(2, updating(monitored(30))), nodes: nodes(drainFor(60)), state: updatePaused, want: "2: stop 2",
			tasks: []Task{newTask(1, 1, failedAttempt, replaced), newTask(2, 2), newTask(3, 1, updated, on(2), ranAgo(30)), newTask(4, 2, drainSuccessor)}},
		{name: "nor if that task must leave itself", svc: svc(1, updating(monitored(30))), nodes: nodes(drainFor(60)), want: "1: stop 1",
			tasks: []Task{newTask(1, 1, updated), newTask(3, 1, heldSuccessor, on(2))}},
	} {
		checkHandover(t, tt)
	}
}

func TestWhenTheNextSlotOfAnUpdateGetsItsTurn(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "after an updated slot on the same faulty node", svc: svc(2, updating()), nodes: nodes(full), want: "2: hold r2",
			tasks: []Task{newTask(1, 1, updated), newTask(2, 2)}},
		{name: "during the monitoring time, unless the policy waits for it", svc: svc(2, updating(), monitorFor(30)), want: "2: hold r2",
			tasks: []Task{newTask(1, 1, updated), newTask(2, 2)}},
		{name: "in a rollback, no delay follows a slot that never changed", svc: svc(2, rollingBack, updateDelay(century)), want: "2: hold r2",
			tasks: []Task{newTask(1, 1, revision(2)), newTask(2, 2)}},
		{name: "nor does it wait for the node of such a slot", svc: svc(2, mayStopLast, rollingBack, noPreparation), want: "2: stop 2",
			tasks: []Task{newTask(1, 1, revision(2), nowhere), newTask(2, 2)}},
		{name: "after the update, no delay applies", svc: svc(2, afterUpdate, updateDelay(30)), want: "2: hold r2",
			tasks: []Task{newTask(1, 1, updated), newTask(2, 2)}},
		{name: "the delay follows a tolerated rejection", svc: svc(2, updating(), tolerant, updateDelay(15)),
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, heldSuccessor, isRejected, observedAgo(2))}},
		{name: "but only the first one", svc: svc(2, updating(), tolerant, updateDelay(15)), want: "2: hold r2",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, heldSuccessor, isRejected, replaced), newTask(4, 1, heldSuccessor, isRejected, observedAgo(2))}},
		{name: "and no restart after a tolerated failure", svc: svc(2, updating(), tolerant, updateDelay(15)), want: "2: hold r2",
			tasks: []Task{newTask(1, 1, failedAttempt, replaced), newTask(2, 2), newTask(3, 1, updated, ranAgo(2))}},
		{name: "not while a task starts after a rejected successor", svc: svc(2, updating(), tolerant),
			tasks: []Task{newTask(1, 1, heldSuccessor, isRejected, replaced), newTask(2, 2), newTask(3, 1, updated, isStarting)}},
		{name: "not while a successor takes over from a failed task", svc: svc(2, updating(), tolerant), want: "1: stop 1, take 3",
			tasks: []Task{newTask(1, 1, failedAttempt), newTask(2, 2), newTask(3, 1, heldSuccessor)}},
		{name: "not while the old task outlasts a new one that has completed", svc: svc(2, updating(), restartsOnFailure),
			tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(2, 2), newTask(3, 1, updated, hasCompleted)}},
		{name: "beside a slot that drains", svc: svc(2, updating()), nodes: nodes(drainFor(60)), want: "2: hold r2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 1, drainSuccessor, isPreparing)}},
		{name: "beside a new task that only lacks a node", svc: svc(2, updating()), want: "2: hold r2", tasks: []Task{newTask(1, 1, updated, nowhere), newTask(2, 2)}},
		{name: "but not if the successor of such a task has the last room", svc: svc(2, updating()), target: NoRoom,
			tasks: []Task{newTask(1, 1, nowhere), newTask(2, 2), newTask(3, 1, heldSuccessor, isPreparing)}},
	} {
		checkHandover(t, tt)
	}
}

func TestOnlyAFailedSuccessorOfTheTargetUsesUpTheAttempts(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "one that was given up", svc: svc(1, afterUpdate, neverRestart), want: "1: hold r2",
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, isRejected, replaced)}},
		{name: "one of a drain", svc: svc(1, afterUpdate, neverRestart), want: "1: hold r2, stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, isRejected)}},
		{name: "one from before the last rollout", svc: svc(1, afterUpdate, neverRestart),
			tasks: []Task{newTask(1, 1), newTask(3, 1, revision(2), isRejected, isHeld)}},
	} {
		checkHandover(t, tt)
	}
}

func isHeld(t *Task) { t.Role, t.Desired = roleHeld, taskstate.Ready }

func TestAPlanWakesOnlyForATimeThatMatters(t *testing.T) {
	t.Parallel()
	for want, all := range map[bool][]handoverCase{true: {
		{name: "the deadline of a drain", svc: svc(1), nodes: nodes(drainFor(60)), want: "1: hold r1", tasks: []Task{newTask(1, 1)}},
	}, false: {
		{name: "a drain without a deadline", svc: svc(1), nodes: nodes(drainForEver), want: "1: hold r1", tasks: []Task{newTask(1, 1)}},
		{name: "a delay without a limit for the parallelism", svc: svc(2, updating(), parallelism(0), updateDelay(30)), want: "2: hold r2",
			tasks: []Task{newTask(1, 1, updated), newTask(2, 2)}},
	}} {
		for _, tt := range all {
			r := checkHandover(t, tt)
			if got := !r.Wake.IsZero(); got != want {
				t.Errorf("%s: wakes: %v, want %v", tt.name, got, want)
			}
		}
	}
}

func TestASlotIsOnAFaultyNodeWhileATaskThereHasNotEnded(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "its handover delays no other slot", svc: svc(2, updating()), nodes: nodes(full), want: "2: hold r2",
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 1, heldSuccessor, on(2), isPreparing)}},
		{name: "its history does not count", svc: svc(2, updating()), nodes: nodes(full), want: "1: hold r2",
			tasks: []Task{newTask(1, 1, shutDown), newTask(2, 2, on(2)), newTask(3, 1, on(2))}},
	} {
		checkHandover(t, tt)
	}
}
