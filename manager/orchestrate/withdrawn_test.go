package orchestrate

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withdrawnAgo makes t fail its check since that many seconds.
func withdrawnAgo(seconds int64) func(*Task) {
	return func(t *Task) {
		t.Readiness = &modelv1.Readiness{Sequence: 1, Withdrawn: true, At: epoch.UnixNano() - seconds*second}
	}
}

func isWithdrawn(t *Task) { withdrawnAgo(10)(t) }

// neverReady makes t a task that was withdrawn before its first success.
func neverReady(t *Task) {
	isStarting(t)
	isWithdrawn(t)
}

func TestAWithdrawnTaskKeepsItsSlotButDoesNotServe(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "it is not replaced", svc: svc(2), tasks: []Task{newTask(1, 1, isWithdrawn), newTask(2, 2, neverReady)}},
		{name: "a scale down removes it first", svc: svc(1), want: "1: remove 1", tasks: []Task{newTask(1, 1, isWithdrawn), newTask(2, 2)}},
		{name: "an update begins with it", svc: svc(2, updating()), want: "2: hold r2", tasks: []Task{newTask(1, 1), newTask(2, 2, isWithdrawn)}},
		{name: "it stops beside an interrupted slot", svc: svc(2, updating()), want: "2: stop 2",
			tasks: []Task{newTask(1, 1, updated, justReleased), newTask(2, 2, isWithdrawn), newTask(4, 2, heldSuccessor)}},
		{name: "but not on a silent node", svc: svc(1, updating()), nodes: nodes(unknown),
			tasks: []Task{newTask(1, 1, isWithdrawn), newTask(4, 1, heldSuccessor, on(2))}},
		{name: "the last available task waits for its replacement", svc: svc(2, updating(), parallelism(2)),
			tasks: []Task{newTask(1, 1, isWithdrawn), newTask(2, 2), newTask(3, 1, heldSuccessor, isPreparing), newTask(4, 2, heldSuccessor)}},
		{name: "and leaves its turn to the withdrawn task", svc: svc(2, updating()), want: "1: hold r2",
			tasks: []Task{newTask(1, 1, isWithdrawn), newTask(2, 2), newTask(4, 2, heldSuccessor)}},
		{name: "it also waits for a replacement that is withdrawn too", svc: svc(2, updating(), tolerant),
			tasks: []Task{newTask(1, 1, isWithdrawn), newTask(2, 2), newTask(3, 1, overlapping, neverReady), newTask(4, 2, heldSuccessor)}},
		{name: "a drain keeps the last available task", svc: svc(2), nodes: nodes(drainFor(60)),
			tasks: []Task{newTask(1, 1, isWithdrawn, on(3)), newTask(2, 2), newTask(4, 2, drainSuccessor)}},
		{name: "a drain does not wait for a new task that is withdrawn", svc: svc(2), nodes: nodes(drainFor(60)), want: "2: hold r1",
			tasks: []Task{newTask(1, 1, isInterrupted, neverReady, on(3)), newTask(2, 2)}},
		{name: "a drain replaces a withdrawn task", svc: svc(2), nodes: nodes(drainFor(60)), want: "2: stop 2",
			tasks: []Task{newTask(1, 1, isWithdrawn, on(3)), newTask(2, 2, isWithdrawn), newTask(4, 2, drainSuccessor)}},
		{name: "also by a withdrawn successor", svc: svc(1, startsFirst), nodes: nodes(drainFor(60)), want: "1: stop 1, take 3",
			tasks: []Task{newTask(1, 1, isWithdrawn), newTask(3, 1, overlapping, revision(1), on(2), neverReady)}},
		{name: "which does not replace an available task", svc: svc(1, startsFirst), nodes: nodes(drainFor(60)),
			tasks: []Task{newTask(1, 1), newTask(3, 1, overlapping, revision(1), on(2), isWithdrawn)}},
		{name: "and does not hold up the drain of other slots", svc: svc(2, startsFirst), nodes: nodes(drainFor(60)), want: "2: overlap r1",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, overlapping, revision(1), on(2), neverReady)}},
		{name: "a withdrawn successor does not replace a withdrawn task in an update", svc: svc(1, afterUpdate, startsFirst),
			tasks: []Task{newTask(1, 1, isWithdrawn), newTask(3, 1, overlapping, neverReady)}},
		{name: "a starting successor does not replace it in a drain", svc: svc(1, startsFirst), nodes: nodes(drainFor(60)),
			tasks: []Task{newTask(1, 1, isWithdrawn), newTask(3, 1, overlapping, revision(1), on(2), isStarting)}},
	} {
		checkHandover(t, tt)
	}
}

func TestAnUpdateCountsAWithdrawnTaskAsAFailure(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "one that has never passed", svc: svc(2, updating()), state: updatePaused,
			tasks: []Task{newTask(1, 1, updated, isInterrupted, neverReady), newTask(2, 2)}},
		{name: "one that has passed", svc: svc(2, updating()), state: updatePaused, tasks: []Task{newTask(1, 1, updated, isWithdrawn), newTask(2, 2)}},
		{name: "a successor, which then stops", svc: svc(1, updating(startFirst)), state: updatePaused, want: "1: stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, overlapping, neverReady)}},
		{name: "not one that was withdrawn after its stop", svc: svc(1, updating()), state: updateCompleted,
			tasks: []Task{newTask(1, 1, updated, shutDown, withdrawnAgo(1)), newTask(3, 1, updated)}},
		{name: "a tolerated one lets the next slot go on", svc: svc(2, mayStopLast, updating(), tolerant), want: "2: stop 2",
			tasks: []Task{newTask(1, 1, updated, isInterrupted, neverReady), newTask(2, 2), newTask(4, 2, heldSuccessor)}},
		{name: "after the delay", svc: svc(2, updating(), tolerant, updateDelay(15)), tasks: []Task{newTask(1, 1, updated, neverReady), newTask(2, 2)}},
		{name: "which counts from the start of a task that has run", svc: svc(2, updating(), tolerant, updateDelay(15)), want: "2: hold r2",
			tasks: []Task{newTask(1, 1, updated, ranAgo(20), withdrawnAgo(1)), newTask(2, 2)}},
		{name: "a tolerated successor stays, and the update completes", svc: svc(2, updating(startFirst), tolerant), state: updateCompleted,
			tasks: []Task{newTask(1, 1), newTask(2, 2, updated), newTask(3, 1, overlapping, neverReady)}},
		{name: "but not before it has taken over from a task that has ended", svc: svc(2, updating(startFirst), tolerant), want: "1: stop 1, take 3",
			tasks: []Task{newTask(1, 1, hasFailed), newTask(2, 2, updated), newTask(3, 1, overlapping, neverReady)}},
		{name: "the successor of a drain is no attempt of the update", svc: svc(2, updating(startFirst)), nodes: nodes(drainFor(60)),
			tasks: []Task{newTask(1, 1), newTask(2, 2, updated, on(2)), newTask(3, 1, overlapping, revision(1), on(2), neverReady)}},
		{name: "an update pauses if no new task is available", svc: svc(2, updating(), tolerant), state: updatePaused,
			tasks: []Task{newTask(1, 1, updated, neverReady), newTask(2, 2, updated, isWithdrawn)}},
		{name: "a rollback does not wait for an older task", svc: svc(2, rollingBack), state: rollbackCompleted,
			tasks: []Task{newTask(1, 1, revision(2), neverReady), newTask(2, 2, updated)}},
	} {
		r := checkHandover(t, tt)
		if message := r.Service.GetUpdate().GetMessage(); tt.state == updatePaused && !strings.HasSuffix(message, "was withdrawn") {
			t.Errorf("%s: message %q, want it to name the withdrawal", tt.name, message)
		}
	}
}

func TestAMoveEndsIfItsNewTaskIsWithdrawn(t *testing.T) {
	t.Parallel()
	newOne := func(change ...func(*Task)) Task {
		return newTask(3, 1, append([]func(*Task){createdDuringUpdate, on(3)}, change...)...)
	}
	isSuccessor := func(t *Task) { t.Role = roleOverlapping }
	for _, tt := range []handoverCase{
		{name: "one that has taken over stays", svc: svc(2, movingTask1), state: updateCompleted,
			tasks: []Task{newTask(1, 1, shutDown), newTask(2, 2), newOne(neverReady)}},
		{name: "a successor stops", svc: svc(2, startsFirst, movingTask1), state: updateCompleted, want: "1: stop 3",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newOne(isSuccessor, isWithdrawn)}},
		{name: "also if the failure is tolerated", svc: svc(2, startsFirst, tolerant, movingTask1), state: updateCompleted, want: "1: stop 3",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newOne(isSuccessor, neverReady)}},
		{name: "the other moves end with it", svc: svc(2, startsFirst, movingTasks1And2), state: updateCompleted, want: "1: stop 3; 2: stop 4",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newOne(isSuccessor, neverReady), newTask(4, 2, createdDuringUpdate, on(3), isSuccessor, isStarting)}},
		{name: "a tolerated one delays no other move", svc: svc(2, tolerant, movingTasks1And2), want: "2: hold r1",
			tasks: []Task{newTask(1, 1, shutDown), newTask(2, 2), newOne(neverReady)}},
		{name: "nor does a slot without a move", svc: svc(2, movingTask1), want: "1: hold r1", tasks: []Task{newTask(1, 1), newTask(2, 2, neverReady)}},
	} {
		r := checkHandover(t, tt)
		if message := r.Service.GetUpdate().GetMessage(); tt.state != 0 && !strings.Contains(message, "was withdrawn") {
			t.Errorf("%s: message %q, want it to name the withdrawal", tt.name, message)
		}
	}
}

func TestAWithdrawnTaskDoesNotCountAsStartingOnItsNode(t *testing.T) {
	t.Parallel()
	p := newPlanner(Situation{Service: svc(2), Nodes: nodes(), Now: epoch, Tasks: []Task{newTask(1, 1, neverReady), newTask(2, 2, observed(taskstate.Starting))}})
	if got := p.startingTasks(1)[nodeN(1)]; got != 1 {
		t.Errorf("%d starting tasks, want 1", got)
	}
}
