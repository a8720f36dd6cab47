package orchestrate

import (
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
)

func TestWhichEndsAreNoFailuresOfARollout(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "a task that never changed, in a rollback", svc: svc(1, rollingBack), tasks: []Task{newTask(1, 1, revision(2), hasFailed, observedAgo(1))}},
		{name: "the same from before it, which is not restarted", svc: svc(1, rollingBack, neverRestart), state: rollbackCompleted,
			tasks: []Task{newTask(1, 1, revision(2), hasFailed)}},
		{name: "a task of a slot that was scaled away", svc: svc(1, updating()), want: "1: make r2",
			tasks: []Task{newTask(1, 1, failedAttempt, replaced, desired(taskstate.Remove))}},
		{name: "a new task that may complete", svc: svc(1, updating(), restartsOnFailure), state: updateCompleted, tasks: []Task{newTask(1, 1, updated, hasCompleted)}},
		{name: "a task that completes before its move", svc: svc(1, movingTask1, restartsOnFailure), state: updateCompleted,
			tasks: []Task{newTask(1, 1, hasCompleted, observedAgo(1))}},
	} {
		checkHandover(t, tt)
	}
}

func TestWhenARolloutEnds(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "without a task to monitor, at once", svc: svc(0, updating(), monitorFor(century)), state: updateCompleted},
		{name: "not in the monitoring time of its last task", svc: svc(1, updating(), proven), tasks: []Task{newTask(1, 1, updated, ranAgo(2))}},
		{name: "without proof, not before the next attempt", svc: svc(1, updating(), tolerant, monitorFor(1)),
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, isRejected, observedAgo(2))}},
		{name: "with proof, despite a tolerated failure", svc: svc(1, updating(), tolerant, monitorFor(1), proven), state: updateCompleted,
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, isRejected, observedAgo(2))}},
		{name: "during the drain of an updated slot", svc: svc(1, updating()), nodes: nodes(drainFor(60)), state: updateCompleted,
			tasks: []Task{newTask(1, 1, updated), newTask(3, 1, heldSuccessor, on(2), isPreparing)}},
		{name: "and of one that it has given up", svc: svc(1, updating(), tolerant, neverRestart, proven), nodes: nodes(drainFor(60)), state: updateCompleted, want: "1: stop 3",
			tasks: []Task{newTask(1, 1), newTask(3, 1, heldSuccessor, isRejected), newTask(4, 1, drainSuccessor, isPreparing)}},
		{name: "a move, not before its task has the slot", svc: svc(1, movingTask1), want: "1: take 1", tasks: []Task{newTask(1, 1, overlapping, revision(1))}},
	} {
		checkHandover(t, tt)
	}
}

func TestWhatProvesARevision(t *testing.T) {
	t.Parallel()
	for want, all := range map[bool][]handoverCase{true: {
		{name: "a task that has run for the monitoring time", svc: svc(2, updating()), want: "2: hold r2", tasks: []Task{newTask(1, 1, updated), newTask(2, 2)}},
		{name: "also if it fails later", svc: svc(2, updating(), tolerant), want: "2: hold r2",
			tasks: []Task{newTask(1, 1, failedAttempt, ranAgo(6), observedAgo(1)), newTask(2, 2)}},
		{name: "a successor that has completed, and may", svc: svc(2, updating(startFirst), restartsOnFailure), want: "2: overlap r2",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, overlapping, hasCompleted)}},
	}, false: {
		{name: "a task that starts", svc: svc(1, updating()), tasks: []Task{newTask(1, 1, updated, isStarting)}},
		{name: "one on a silent node", svc: svc(1, updating()), nodes: nodes(unknown), tasks: []Task{newTask(1, 1, updated)}},
		{name: "one that has failed early", svc: svc(1, updating(), tolerant), tasks: []Task{newTask(1, 1, failedAttempt, ranAgo(5), observedAgo(1))}},
		{name: "a second proof", svc: svc(2, updating(), proven), want: "2: hold r2", tasks: []Task{newTask(1, 1, updated), newTask(2, 2)}},
	}} {
		for _, tt := range all {
			r := checkHandover(t, tt)
			if got := r.Service.GetUpdate().GetProvenAt() == epoch.UnixNano(); got != want {
				t.Errorf("%s: the plan records a proof: %v, want %v", tt.name, got, want)
			}
		}
	}
}
