package orchestrate

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
)

func TestMovesWithSuccessors(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "they last until the first has ended too", svc: svc(2, movingTasks1And2), want: "1: hold r1",
			tasks: []Task{newTask(1, 1), newTask(2, 2, shutDown), newTask(4, 2, createdDuringUpdate, on(3))}},
		{name: "and for the monitoring time", svc: svc(1, movingTask1),
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, createdDuringUpdate, on(3), ranAgo(2))}},
		{name: "one after the other", svc: svc(2, movingTasks1And2), tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(4, 2, drainSuccessor, isPreparing)}},
		{name: "a task that starts moves too", svc: svc(1, movingTask1), want: "1: hold r1", tasks: []Task{newTask(1, 1, isStarting)}},
		{name: "one that was scaled away does not", svc: svc(1, movingTask1), state: updateCompleted, want: "1: make r1",
			tasks: []Task{newTask(1, 1, shutDown, desired(taskstate.Remove))}},
		{name: "nor does a held one", svc: svc(1, movingTask1), state: updateCompleted, want: "1: take 1", tasks: []Task{newTask(1, 1, drainSuccessor)}},
		{name: "the successor has taken the last room", svc: svc(1, movingTask1), with: acceptsNone, want: "1: stop 1",
			tasks: []Task{newTask(1, 1), newTask(3, 1, drainSuccessor, on(3))}},
		{name: "a successor that runs takes over despite a pause", svc: svc(1, movingTask1, isPaused), want: "1: stop 1, take 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, overlapping, revision(1), on(3))}},
		{name: "a slot that stays empty delays none", svc: svc(2, movingTask1, neverRestart), want: "1: hold r1",
			tasks: []Task{newTask(1, 1), newTask(2, 2, hasFailed)}},
		{name: "nor does a failed move without attempts", svc: svc(2, movingTasks1And2, tolerant, neverRestart), want: "2: hold r1",
			tasks: []Task{newTask(1, 1, shutDown), newTask(2, 2), newTask(3, 1, createdDuringUpdate, on(3), hasFailed, replaced), newTask(4, 1, createdDuringUpdate, hasFailed)}},
		{name: "a failed move ends with the next task", svc: svc(1, movingTask1), state: updateCompleted,
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, createdDuringUpdate, on(3), hasFailed, replaced), newTask(4, 1, createdDuringUpdate, isStarting)}},
		{name: "also if that fails", svc: svc(1, movingTask1), state: updateCompleted,
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, createdDuringUpdate, on(3), hasFailed, replaced), newTask(4, 1, createdDuringUpdate, hasFailed, observedAgo(1))}},
	} {
		checkHandover(t, tt)
	}
}

func TestAFailureBeforeAMoveDoesNotChangeItsNode(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "of the task itself", svc: svc(1, movingTask1), want: "1: make r1, stop 1", tasks: []Task{newTask(1, 1, hasFailed)}},
		{name: "of a task from before its stop", svc: svc(1, movingTask1), want: "1: make r1, stop 3",
			tasks: []Task{newTask(1, 1, shutDown, stoppedJustNow), newTask(3, 1, hasFailed)}},
	} {
		if got := checkHandover(t, tt).Nodes[1]; got != nodeN(3) {
			t.Errorf("%s: node %d, want 3", tt.name, got[15])
		}
	}
}

func TestAMoveThatHasFailedDoesNotCount(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "although the next task has its node", svc: svc(1, movingTask1), state: updateCompleted,
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, createdDuringUpdate, on(3), hasFailed, replaced), newTask(4, 1, createdDuringUpdate, on(3), isStarting)}},
	} {
		if got := checkHandover(t, tt).Service.GetUpdate().GetMessage(); !strings.HasPrefix(got, "0 of 1") {
			t.Errorf("%s: message %q, want 0 of 1", tt.name, got)
		}
	}
}
