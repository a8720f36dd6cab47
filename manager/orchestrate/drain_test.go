package orchestrate

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheTurnsOfADrain(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "a task that does not run yet stops at once", svc: svc(1), nodes: nodes(drainFor(60)), want: "1: stop 1", tasks: []Task{newTask(1, 1, isStarting)}},
		{name: "only the first slot must leave", svc: svc(2), nodes: nodes(drainFor(60)), want: "1: hold r1", tasks: []Task{newTask(1, 1), newTask(2, 2, on(2))}},
		{name: "an interrupted slot without a node delays nothing", svc: svc(2), nodes: nodes(drainFor(60)), want: "2: hold r1",
			tasks: []Task{newTask(2, 2), newTask(3, 1, nowhere, isInterrupted)}},
		{name: "nor does one that runs again", svc: svc(2), nodes: nodes(drainFor(60)), want: "2: hold r1", tasks: []Task{newTask(2, 2), newTask(3, 1, on(2), isInterrupted)}},
		{name: "the delay follows a task that has begun to run", svc: svc(2, updateDelay(30)), nodes: nodes(drainFor(60)), tasks: []Task{newTask(2, 2), newTask(3, 1, on(2), ranAgo(2))}},
		{name: "but not one that has failed since", svc: svc(2, updateDelay(30)), nodes: nodes(drainFor(60)), want: "2: hold r1",
			tasks: []Task{newTask(2, 2), newTask(3, 1, on(2), ranAgo(2), hasFailed, observedAgo(1))}},
		{name: "a successor waits for room", svc: svc(1), nodes: nodes(drainFor(60)), prospect: NoRoom, want: "1: hold r1", tasks: []Task{newTask(1, 1)}},
		{name: "without preparation, the task waits for room", svc: svc(1, noPreparation), nodes: nodes(drainFor(60)), prospect: NoRoom, tasks: []Task{newTask(1, 1)}},
		{name: "and then stops", svc: svc(1, noPreparation), nodes: nodes(drainFor(60)), want: "1: stop 1", tasks: []Task{newTask(1, 1)}},
		{name: "a slot whose successor has failed goes last", svc: svc(2), nodes: nodes(drainFor(60)), want: "2: hold r1",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, drainSuccessor, isRejected)}},
	} {
		checkHandover(t, tt)
	}
}

// A question for a prospect runs the scheduler.
func TestTheProspectOfTheTargetCountsOnlyWhereItCanHelp(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		svc       *modelv1.Service
		own, want Prospect
		questions int
	}{
		"an update":           {svc(1, updating()), NoNode, HasNode, 2},
		"the task has a node": {svc(1, updating()), HasNode, HasNode, 1},
		"a paused update":     {svc(1, pausedUpdate), NoNode, NoNode, 1},
		"no update":           {svc(1), NoNode, NoNode, 1},
	} {
		questions := 0
		got := BestProspect(tt.svc, 1, func(revision uint64) Prospect { questions++; return []Prospect{tt.own, HasNode}[revision-1] })
		if got != tt.want || questions != tt.questions {
			t.Errorf("%s: prospect %d after %d questions, want %d after %d", name, got, questions, tt.want, tt.questions)
		}
	}
}
