package orchestrate

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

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
		{name: "an update begins with the other slots", svc: svc(2, mayStopLast, updating()), tasks: []Task{kept, other}, want: "2: hold r2"},
		{name: "and stops their tasks", svc: svc(2, mayStopLast, updating()), tasks: []Task{kept, other, newTask(3, 2, heldSuccessor, on(2))}, want: "2: stop 2"},
		{name: "its successor takes no turn from them", svc: svc(2, updating()), tasks: []Task{kept, other, newTask(3, 1, heldSuccessor, nowhere)}, want: "2: hold r2"},
		{name: "the update waits for it", svc: svc(2, updating()), tasks: []Task{kept, newTask(2, 2, on(2), updated), newTask(3, 1, heldSuccessor, nowhere)}},
		{name: "also if it has the new revision", svc: svc(2, updating()), tasks: []Task{newTask(1, 1, isKept, updated), newTask(2, 2, on(2), updated)}},
		{name: "but a rollback does not wait for an older task", svc: svc(2, rollingBack), state: rollbackCompleted,
			tasks: []Task{newTask(1, 1, isKept, revision(2)), newTask(2, 2, on(2), updated)}},
		{name: "a drain does not end it while the minimum may need it", svc: twoOfThree(), nodes: drained, prospect: NoNode,
			tasks: []Task{kept, other, newTask(3, 3, on(3), isWithdrawn)}, want: "1: hold r1"},
		{name: "also if another node has room, which its pin rules out", svc: twoOfThree(), nodes: drained,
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

func isMovable(t *Task)    { t.Kept, t.Movable = true, true }
func replacesKept(t *Task) { t.Reason = phrase.ReplacesKept }

func TestAMovableTaskHasItsSlotUntilItsSuccessorIsPrepared(t *testing.T) {
	t.Parallel()
	kept, back, lost := newTask(1, 1, isMovable), newTask(1, 1), nodes(down)
	pulls, ready := newTask(3, 1, drainSuccessor, replacesKept, isPreparing), newTask(3, 1, drainSuccessor, replacesKept)
	for _, tt := range []handoverCase{
		{name: "all slots get a successor at once", svc: svc(2), nodes: lost, tasks: []Task{kept, newTask(2, 2, isMovable)}, want: "1: hold r1; 2: hold r1"},
		{name: "it follows the update order", svc: svc(1, startsFirst), nodes: lost, tasks: []Task{kept}, want: "1: overlap r1"},
		{name: "without preparation, the task is lost", svc: svc(1, noPreparation), prospect: NoRoom, nodes: lost, tasks: []Task{kept}, want: "1: make r1, stop 1"},
		{name: "the task stays during the pull", svc: svc(1), nodes: lost, tasks: []Task{kept, pulls}},
		{name: "its successor gets a mark", svc: svc(1), nodes: lost, tasks: []Task{kept, newTask(3, 1, drainSuccessor, isPreparing)}, want: "1: mark 3"},
		{name: "one plan ends it and releases the successor", svc: svc(1), nodes: lost, tasks: []Task{kept, ready}, want: "1: take 3, stop 1"},
		{name: "also if the successor has taken the last room", svc: svc(1), nodes: lost, prospect: NoRoom, tasks: []Task{kept, ready}, want: "1: take 3, stop 1"},
		{name: "or is outdated", svc: svc(1, updating(), proven), nodes: lost, tasks: []Task{kept, ready}, want: "1: take 3, stop 1"},
		{name: "a paused update does not shorten the wait", svc: svc(1, pausedUpdate), nodes: lost, tasks: []Task{kept, pulls}},
		{name: "the successor keeps its room against a later task", svc: svc(2), nodes: lost, tasks: []Task{kept, pulls, newTask(4, 2, nowhere)}},
		{name: "the last serving task waits for that", svc: svc(2, updating(), proven), nodes: lost,
			tasks: []Task{kept, newTask(3, 1, heldSuccessor, on(3), replacesKept, isPreparing), newTask(2, 2, on(2)), newTask(4, 2, heldSuccessor, on(2))}},
		{name: "also before the successor exists", svc: svc(2, updating()), nodes: lost, want: "1: hold r1",
			tasks: []Task{kept, newTask(2, 2, on(2)), newTask(4, 2, heldSuccessor, on(2))}},
		{name: "an update does not wait for a successor of the old revision", svc: svc(1, updating()), nodes: lost, tasks: []Task{kept, pulls}, want: "1: take 3, stop 1"},
		{name: "after its return, it serves during the pull", svc: svc(1), tasks: []Task{back, pulls}},
		{name: "and then stops first", svc: svc(1), tasks: []Task{back, ready}, want: "1: stop 1"},
		{name: "it stays if the successor has no node", svc: svc(1), tasks: []Task{back, newTask(3, 1, drainSuccessor, nowhere)}, want: "1: stop 3"},
		{name: "or was rejected", svc: svc(1), tasks: []Task{back, newTask(3, 1, drainSuccessor, replacesKept, isRejected)}, want: "1: stop 3"},
		{name: "a successor takes over from a task that has stopped", svc: svc(1), want: "1: take 3",
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, drainSuccessor, replacesKept)}},
		{name: "or has no such reason", svc: svc(1), tasks: []Task{back, newTask(3, 1, drainSuccessor)}, want: "1: stop 3"},
		{name: "a global task needs no successor", svc: svc(0, global), nodes: nodes(down, pause, pause), tasks: []Task{newTask(1, 0, isKept)}},
	} {
		checkHandover(t, tt)
	}
}

func TestATaskThatHasReturnedSaysWhyItStops(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		handoverCase
		reason string
	}{
		{handoverCase{name: "its successor already serves"}, "node dev1 was down"},
		{handoverCase{name: "its node is also drained", nodes: nodes(drainFor(60))}, "node dev1 is drained"},
	} {
		tt.svc, tt.want = svc(1, startsFirst), "1: stop 1, take 3"
		tt.tasks = []Task{newTask(1, 1), newTask(3, 1, evacuation, replacesKept)}
		updates := checkHandover(t, tt.handoverCase).Slots[0].Updates
		if !slices.ContainsFunc(updates, func(u TaskUpdate) bool { return u.Task == taskN(1) && u.Reason == tt.reason }) {
			t.Errorf("%s: updates %+v, want the reason %q for task 1", tt.name, updates, tt.reason)
		}
	}
}

func TestTheRestartPolicyDecidesAfterAFailedReplacement(t *testing.T) {
	t.Parallel()
	policy := func(p *modelv1.RestartPolicy) func(*modelv1.Service) {
		return func(s *modelv1.Service) { s.Spec.Restart = p }
	}
	failed := func(change ...func(*Task)) []Task {
		return []Task{newTask(1, 1, isMovable), newTask(3, 1, append([]func(*Task){drainSuccessor, isRejected, observedAgo(10)}, change...)...)}
	}
	never := policy(&modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE})
	twice := policy(&modelv1.RestartPolicy{MaxAttempts: 2})
	after := func(ends uint64) func(*Task) { return func(t *Task) { t.Memory = &modelv1.SlotMemory{Ends: ends} } }
	for _, tt := range []handoverCase{
		{name: "its delay has passed", svc: svc(1), tasks: failed(), want: "1: hold r1, stop 3"},
		{name: "its delay lasts", svc: svc(1, policy(&modelv1.RestartPolicy{Delay: 60 * second})), tasks: failed()},
		{name: "it allows no restart", svc: svc(1, never), tasks: failed()},
		{name: "it has no attempt left", svc: svc(1, twice), tasks: failed(after(2))},
		{name: "an earlier failure delays nothing", svc: svc(1, never), want: "1: hold r1",
			tasks: failed(observedAgo(1), func(t *Task) { t.Desired, t.DesiredAt = taskstate.Shutdown, t.ObservedAt })},
	} {
		tt.nodes = nodes(down)
		checkHandover(t, tt)
	}
	got := checkHandover(t, handoverCase{name: "it has an attempt left", svc: svc(1, twice), nodes: nodes(down), tasks: failed(after(1)), want: "1: hold r1, stop 3"})
	if ends := got.Slots[0].Memory.GetEnds(); ends != 2 {
		t.Errorf("the next successor remembers %d ends, want 2", ends)
	}
}

func TestASuccessorIsPreparedWhileTheNodeIsSilent(t *testing.T) {
	t.Parallel()
	isSilent := func(t *Task) { t.SilentSince = epoch.Add(-5 * time.Second).UnixNano() }
	awaitsLoss := func(t *Task) { drainSuccessor(t); t.Reason = phrase.AwaitsLoss }
	suspect, silent := newTask(1, 1, isSilent), nodes(unknown)
	prepared, pulls := newTask(3, 1, awaitsLoss), newTask(3, 1, awaitsLoss, isPreparing)
	for _, tt := range []handoverCase{
		{name: "all slots at once", svc: svc(2), nodes: silent, tasks: []Task{suspect, newTask(2, 2, isSilent)}, want: "1: hold r1; 2: hold r1"},
		{name: "also under start-first, it does not start", svc: svc(1, startsFirst), nodes: silent, tasks: []Task{suspect}, want: "1: hold r1"},
		{name: "not without preparation", svc: svc(1, noPreparation), nodes: silent, tasks: []Task{suspect}},
		{name: "not without another node", svc: svc(1), nodes: silent, tasks: []Task{suspect}, with: func(s *Situation) { s.Replaceable = func(id.ID) bool { return false } }},
		{name: "nor if nodes cannot hold a task", svc: svc(1, startsFirst), nodes: silent, tasks: []Task{suspect}, with: func(s *Situation) { s.Holds = false }},
		{name: "nor during an update", svc: svc(2, updating()), nodes: silent,
			tasks: []Task{newTask(1, 1, isSilent, updated), newTask(2, 2, on(2)), newTask(4, 2, heldSuccessor, on(2), isPreparing)}},
		{name: "the successor of a drain is not one", svc: svc(1), nodes: nodes(func(n *Node) { unknown(n); drainFor(60)(n) }), tasks: []Task{suspect, newTask(3, 1, drainSuccessor)}},
		{name: "it waits for a node", svc: svc(1), nodes: silent, tasks: []Task{suspect, newTask(3, 1, drainSuccessor, nowhere)}},
		{name: "it stays if it has taken the last room", svc: svc(1), nodes: silent, tasks: []Task{suspect, prepared}, with: noOtherNode},
		{name: "and while both nodes are silent", svc: svc(1), nodes: nodes(unknown, unknown), tasks: []Task{suspect, prepared}},
		{name: "it gets a mark", svc: svc(1), nodes: silent, tasks: []Task{suspect, newTask(3, 1, drainSuccessor)}, want: "1: mark 3"},
		{name: "the incumbent does not stop for it", svc: svc(1), nodes: silent, tasks: []Task{suspect, prepared}},
		{name: "a rejection is not repeated", svc: svc(1), nodes: silent, tasks: []Task{suspect, newTask(3, 1, awaitsLoss, isRejected, observedAgo(1))}, want: "1: stop 3"},
		{name: "unless it is from before the silence", svc: svc(1), nodes: silent, tasks: []Task{suspect, newTask(3, 1, awaitsLoss, isRejected, observedAgo(10))}, want: "1: hold r1, stop 3"},
		{name: "it is removed if the node returns", svc: svc(1), tasks: []Task{newTask(1, 1), prepared}, want: "1: remove 3"},
		{name: "but a rejection stays in the history", svc: svc(1), tasks: []Task{newTask(1, 1), newTask(3, 1, awaitsLoss, isRejected)}, want: "1: stop 3"},
		{name: "and so does a task that has taken over", svc: svc(1), nodes: nodes(drain), want: "1: stop 1",
			tasks: []Task{newTask(1, 1, func(t *Task) { t.Reason = phrase.AwaitsLoss })}},
		{name: "or one without a known predecessor", svc: svc(1), nodes: nodes(nil, unknown), tasks: []Task{prepared}, want: "1: make r1, stop 3"},
		{name: "it does not override the restart delay", svc: svc(1), tasks: []Task{newTask(1, 1, observed(taskstate.Failed), observedAgo(1)), prepared}, want: "1: remove 3"},
		{name: "it takes over when the node is down", svc: svc(1), nodes: nodes(down), tasks: []Task{newTask(1, 1, isMovable), prepared}, want: "1: take 3, stop 1"},
		{name: "also from a task that is not kept", svc: svc(1), nodes: nodes(down), tasks: []Task{newTask(1, 1), pulls}, want: "1: take 3, stop 1"},
		{name: "unless its own node is silent too", svc: svc(1), nodes: nodes(down, unknown, unknown), tasks: []Task{newTask(1, 1, isMovable), prepared}, want: "1: stop 3"},
		{name: "or goes on with its pull", svc: svc(1), nodes: nodes(down), tasks: []Task{newTask(1, 1, isMovable), pulls}, want: "1: mark 3"},
		{name: "an exclusive one waits for the lease", svc: svc(1, exclusive), nodes: nodes(down), tasks: []Task{newTask(1, 1, mayRun), newTask(3, 1, awaitsLoss, mayRun)}, want: "1: stop 1"},
		{name: "under start-first, it gives way", svc: svc(1, startsFirst), nodes: nodes(down), tasks: []Task{newTask(1, 1, isMovable), prepared}, want: "1: stop 3"},
	} {
		checkHandover(t, tt)
	}
	if got := checkHandover(t, handoverCase{name: "one slot", svc: svc(1), nodes: silent, tasks: []Task{suspect}, want: "1: hold r1"}); got.Slots[0].Reason != phrase.AwaitsLoss {
		t.Errorf("the successor is created with the reason %q, want %q", got.Slots[0].Reason, phrase.AwaitsLoss)
	}
	got := checkHandover(t, handoverCase{name: "to an overlapping one", svc: svc(1, startsFirst), nodes: nodes(down),
		tasks: []Task{newTask(1, 1, isMovable), newTask(3, 1, awaitsLoss, stoppedJustNow)}, want: "1: overlap r1"})
	if got.Nodes[1] != prepared.Node {
		t.Errorf("the overlapping successor gets node %v, want %v, which has the image", got.Nodes[1], prepared.Node)
	}
	for _, tt := range []handoverCase{
		{name: "after a rejection", svc: svc(1), nodes: nodes(down), want: "1: hold r1, stop 3",
			tasks: []Task{newTask(1, 1, isMovable), newTask(3, 1, awaitsLoss, isRejected, observedAgo(10))}},
		{name: "after the successor of a drain", svc: svc(1), nodes: nodes(down), want: "1: hold r1",
			tasks: []Task{newTask(1, 1, isMovable), newTask(3, 1, drainSuccessor, stoppedJustNow)}},
		{name: "in an update", svc: svc(1, updating()), want: "1: hold r2", tasks: []Task{newTask(1, 1), newTask(3, 1, awaitsLoss, stoppedJustNow)}},
	} {
		if got := checkHandover(t, tt); len(got.Nodes) > 0 {
			t.Errorf("%s: the next successor gets node %v, want the scheduler's choice", tt.name, got.Nodes[1])
		}
	}
}

func TestADrainOfANodeThatIsDownLeavesTheMinimumIfNoOtherNodeTakesTheTask(t *testing.T) {
	t.Parallel()
	drained := nodes(func(n *Node) { down(n); drain(n) })
	tasks := func() []Task { return []Task{newTask(1, 1, isMovable), newTask(2, 2, isMovable)} }
	checkHandover(t, handoverCase{name: "no other node", svc: svc(2, minAvailable(1)), nodes: drained, prospect: NoNode, tasks: tasks(), want: "1: hold r1; 2: hold r1"})
	checkHandover(t, handoverCase{name: "another node", svc: svc(2, minAvailable(1)), nodes: drained, tasks: tasks(), want: "1: make r1, stop 1; 2: make r1, stop 2"})
}

func TestAReplacementThatHasANodeTakesNoRoomFromADrain(t *testing.T) {
	t.Parallel()
	movable := func(t *Task) { t.Kept, t.Movable = true, true }
	checkHandover(t, handoverCase{name: "both are being prepared", svc: svc(2), nodes: nodes(drainFor(60), nil, down), want: "2: mark 4",
		tasks: []Task{newTask(1, 1), newTask(2, 2, on(3), movable), newTask(3, 1, drainSuccessor, isPreparing), newTask(4, 2, drainSuccessor, isPreparing)}})
}

func TestATaskThatOutlastsTheLossOfItsNodeDoesNotOutlastItsRemoval(t *testing.T) {
	t.Parallel()
	checkHandover(t, handoverCase{name: "a removed node", svc: svc(1), with: func(s *Situation) { s.OutlastsLoss = true },
		tasks: []Task{newTask(1, 1, on(7))}, want: "1: make r1, stop 1"})
}
