package orchestrate

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
)

func isUnresponsive(t *Task)    { t.Unresponsive = true }
func isStuck(t *Task)           { t.Unresponsive, t.Stuck = true, true }
func isStranded(t *Task)        { t.Stranded = true }
func programEnded(t *Task)      { t.ProgramEnded = true }
func writesData(t *Task)        { t.WritesData = true }
func evacuation(t *Task)        { t.Role, t.Node = roleOverlapping, nodeN(2) }
func noOtherNode(s *Situation)  { s.Replaceable = func(id.ID) bool { return false } }
func hasOtherNode(s *Situation) { s.Replaceable = func(id.ID) bool { return true } }

func TestAStuckTaskIsLost(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "its program has ended", svc: svc(1), want: "1: make r1, stop 1", with: hasOtherNode,
			tasks: []Task{newTask(1, 1, isStuck, programEnded)}},
		{name: "not before the time limit", svc: svc(1),
			tasks: []Task{newTask(1, 1, isUnresponsive, programEnded)}},
		{name: "not without another node", svc: svc(1), with: noOtherNode,
			tasks: []Task{newTask(1, 1, isStuck, programEnded)}},
		{name: "nor before its start", svc: svc(1), with: noOtherNode,
			tasks: []Task{newTask(1, 1, isStuck, isPreparing)}},
		{name: "its start hangs", svc: svc(1), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, isStuck, isStarting)}},
		{name: "its stop hangs", svc: svc(1), want: "1: make r1", with: noOtherNode,
			tasks: []Task{newTask(1, 1, isStuck, stoppedJustNow)}},
		{name: "it belongs to a job", svc: svc(1, asJob), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, isStuck, inRun)}},
		{name: "a successor, also without another node", svc: svc(1, updating()), want: "1: stop 2", with: noOtherNode,
			tasks: []Task{newTask(1, 1), newTask(2, 1, heldSuccessor, on(2), isStuck)}},
		{name: "not in a global service", svc: svc(1, global),
			tasks: []Task{newTask(1, 0, isStuck, programEnded), newTask(2, 0, on(2), isStuck), newTask(3, 0, on(3))}},
		{name: "its node is down, so its data does not count", svc: svc(1), want: "1: make r1", nodes: nodes(down),
			tasks: []Task{newTask(1, 1, isStuck, writesData, stoppedJustNow)}},
	} {
		checkHandover(t, tt)
	}
}

func TestAStuckTaskWithDataIsReplacedOnlyAfterItsEnd(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "it runs", svc: svc(1),
			tasks: []Task{newTask(1, 1, isStuck, writesData)}},
		{name: "it belongs to a job", svc: svc(1, asJob),
			tasks: []Task{newTask(1, 1, isStuck, writesData, inRun)}},
		{name: "it may have started", svc: svc(1), want: "1: stop 1",
			tasks: []Task{newTask(1, 1, isStuck, writesData, isStarting)}},
		{name: "it may start", svc: svc(1), want: "1: stop 1",
			tasks: []Task{newTask(1, 1, isStuck, writesData, isPreparing)}},
		{name: "its stop hangs", svc: svc(1),
			tasks: []Task{newTask(1, 1, isStuck, writesData, stoppedJustNow)}},
		{name: "its program has ended", svc: svc(1), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, isStuck, writesData, programEnded)}},
		{name: "an exclusive one waits for its guard", svc: svc(1, exclusive), want: "1: stop 1",
			tasks: []Task{newTask(1, 1, isStuck, writesData, programEnded, mayRun)}},
	} {
		checkHandover(t, tt)
	}
}

func TestAStuckTaskServesUntilItsSuccessorDoes(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "all slots begin at once", svc: svc(2), want: "1: overlap r1; 2: overlap r1",
			tasks: []Task{newTask(1, 1, isStuck), newTask(2, 2, isStuck)}},
		{name: "not without another node", svc: svc(1), with: noOtherNode,
			tasks: []Task{newTask(1, 1, isStuck)}},
		{name: "the successor has taken the last room", svc: svc(1), with: noOtherNode,
			tasks: []Task{newTask(1, 1, isStuck), newTask(2, 1, evacuation, isStarting)}},
		{name: "the successor runs", svc: svc(1), want: "1: take 2, stop 1",
			tasks: []Task{newTask(1, 1, isStuck), newTask(2, 1, evacuation)}},
		{name: "the program ends meanwhile", svc: svc(1),
			tasks: []Task{newTask(1, 1, isUnresponsive, programEnded), newTask(2, 1, evacuation, isStarting)}},
		{name: "a held successor stays, or the update would create the next one at once", svc: svc(1, updating()), with: noOtherNode,
			tasks: []Task{newTask(1, 1, isStuck), newTask(2, 1, heldSuccessor, on(2))}},
		{name: "the node has recovered", svc: svc(1), want: "1: stop 2",
			tasks: []Task{newTask(1, 1), newTask(2, 1, evacuation, isStarting)}},
		{name: "an update does not stop it", svc: svc(1, updating()),
			tasks: []Task{newTask(1, 1, isUnresponsive), newTask(2, 1, heldSuccessor, on(2))}},
		{name: "unless its program has ended", svc: svc(1, updating()), want: "1: stop 1",
			tasks: []Task{newTask(1, 1, isUnresponsive, programEnded), newTask(2, 1, heldSuccessor, on(2))}},
		{name: "a held successor makes room", svc: svc(1, updating()), want: "1: stop 2",
			tasks: []Task{newTask(1, 1, isStuck), newTask(2, 1, heldSuccessor, on(2))}},
		{name: "no task stops for an unresponsive successor", svc: svc(1, updating()),
			tasks: []Task{newTask(1, 1), newTask(2, 1, heldSuccessor, on(2), isUnresponsive)}},
		{name: "an update begins with the other slots", svc: svc(2, mayStopLast, updating()), want: "2: hold r2",
			tasks: []Task{newTask(1, 1, isUnresponsive), newTask(2, 2, on(2))}},
	} {
		checkHandover(t, tt)
	}
}

func TestAnUpdateKeepsTheLastProgramBesideAnUnresponsiveTask(t *testing.T) {
	t.Parallel()
	tasks := func(first ...func(*Task)) []Task {
		return []Task{newTask(1, 1, append(first, isUnresponsive)...), newTask(2, 2, on(2)), newTask(3, 2, heldSuccessor, on(2))}
	}
	for _, tt := range []handoverCase{
		{name: "that will be replaced", svc: svc(2, updating()), tasks: tasks(programEnded), want: "1: hold r2"},
		{name: "that cannot be replaced", svc: svc(2, updating()), tasks: tasks(programEnded), with: noOtherNode, want: "1: hold r2"},
		{name: "that may serve", svc: svc(2, updating()), tasks: tasks(), want: "1: hold r2"},
		{name: "that belongs to its node", svc: svc(2, global, updating()), nodes: nodes(nil, nil, drain), tasks: tasks(programEnded), want: "node 1: hold r2"},
	} {
		checkHandover(t, tt)
	}
}

func TestAGlobalServiceWaitsForItsStuckTask(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "its stop", svc: svc(1, global), tasks: []Task{newTask(1, 0, isStuck, stoppedJustNow)}},
		{name: "a needless successor", svc: svc(1, global), tasks: []Task{newTask(1, 0, isStuck), newTask(2, 0, evacuation, on(1), isStarting)}, want: "node 1: stop 2"},
		{name: "its update", svc: svc(1, global, updating()), tasks: []Task{newTask(1, 0, isStuck), newTask(2, 0, heldSuccessor)}},
	} {
		tt.nodes = nodes(nil, drain, drain)
		checkHandover(t, tt)
	}
}

func TestAScaleDownRemovesTheTaskThatMayHaveToLeave(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "unresponsive", tasks: []Task{newTask(1, 1, isUnresponsive), newTask(2, 2, on(2))}},
		{name: "drained", nodes: nodes(drainForEver), tasks: []Task{newTask(1, 1), newTask(2, 2, on(2))}},
	} {
		tt.svc, tt.want = svc(1), "1: remove 1"
		checkHandover(t, tt)
	}
}

func TestAStrandedTaskServesUntilItsSuccessorRuns(t *testing.T) {
	t.Parallel()
	stranded := newTask(1, 1, isStranded)
	for _, tt := range []handoverCase{
		{name: "the successor starts first", svc: svc(1), tasks: []Task{stranded}, want: "1: overlap r1"},
		{name: "it can have taken the last room", svc: svc(1), with: noOtherNode, tasks: []Task{stranded, newTask(3, 1, evacuation, isStarting)}},
		{name: "it stops if it is stranded too", svc: svc(1), with: noOtherNode, want: "1: stop 3",
			tasks: []Task{stranded, newTask(3, 1, evacuation, isStarting, isStranded)}},
		{name: "a scale down removes a task that must stay with its data", svc: svc(1), want: "1: remove 1",
			tasks: []Task{newTask(1, 1, isStranded, writesData), newTask(2, 2, on(2))}},
	} {
		checkHandover(t, tt)
	}
}
