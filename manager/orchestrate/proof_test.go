package orchestrate

import (
	"cmp"
	"testing"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheLastTaskOfAFormerRevisionWaitsForTheProofOfTheTarget(t *testing.T) {
	t.Parallel()
	fresh, held := newTask(2, 2, updated, ranAgo(1), on(2)), newTask(3, 1, heldSuccessor)
	hasEnded := func(s *modelv1.Service) { s.Current, s.Update.State = 2, modelv1.UpdateState_UPDATE_STATE_COMPLETED }
	for _, tt := range []handoverCase{
		{name: "it waits", tasks: []Task{newTask(1, 1), fresh, held}},
		{name: "until the proof", svc: svc(2, updating(), proven), tasks: []Task{newTask(1, 1), fresh, held}, want: "1: stop 1"},
		{name: "also in a drain", nodes: nodes(drainFor(60)), tasks: []Task{newTask(1, 1), fresh, newTask(3, 1, heldSuccessor, on(3))}},
		{name: "but not after the end of the update", svc: svc(2, updating(), hasEnded), tasks: []Task{newTask(1, 1), fresh, held}, want: "1: stop 1"},
	} {
		tt.svc = cmp.Or(tt.svc, svc(2, updating()))
		checkHandover(t, tt)
	}
}

func TestNewConstraintsDoNotRemoveAllTasksOfAGlobalService(t *testing.T) {
	t.Parallel()
	// The target revision allows only node 3.
	excludes := func(s *Situation) {
		s.ViolatedConstraint = func(revision uint64, node id.ID) string {
			if revision == 2 && node != nodeN(3) {
				return "node.labels.edge == true"
			}
			return ""
		}
	}
	two := func(more ...Task) []Task { return append([]Task{newTask(1, 0), newTask(2, 0, on(2))}, more...) }
	starts := newTask(3, 0, on(3), updated, isStarting)
	const both = "node 1: remove 1; node 2: remove 2"
	for _, tt := range []handoverCase{
		{name: "they stay while the new task starts", tasks: two(starts)},
		{name: "and during its monitoring time", tasks: two(newTask(3, 0, on(3), updated, ranAgo(1)))},
		{name: "then they go", tasks: two(newTask(3, 0, on(3), updated, ranAgo(5))), want: both},
		{name: "at once if another task serves", tasks: two(newTask(3, 0, on(3))), want: both + "; node 3: hold r2"},
		{name: "with parallelism 0", svc: svc(0, global, updating(), parallelism(0)), tasks: two(starts), want: both},
		{name: "with a minimum of 0", svc: svc(0, global, updating(), mayStopLast), tasks: two(starts), want: both},
		{name: "if only one of them serves", tasks: []Task{newTask(1, 0), newTask(2, 0, on(2), isStarting), starts}, want: both},
	} {
		tt.svc, tt.with = cmp.Or(tt.svc, svc(0, global, updating())), excludes
		checkHandover(t, tt)
	}
	excludesAll := func(s *Situation) {
		s.ViolatedConstraint = func(revision uint64, _ id.ID) string {
			return map[uint64]string{2: "node.labels.edeg == true"}[revision]
		}
	}
	checkHandover(t, handoverCase{name: "a task that leaves a drained node is no substitute", svc: svc(0, global, updating()), with: excludesAll,
		nodes: nodes(nil, nil, drainFor(60)), leaving: HasNode, tasks: two(newTask(3, 0, on(3)))})
}

func TestATaskOnLoopbackDoesNotReplaceTheLastReachableOne(t *testing.T) {
	t.Parallel()
	onLoopback := func(t *Task) { t.OnLoopback = true }
	watches := func(s *Situation) { stateless(s); s.WatchesListeners = true }
	next := func(change ...func(*Task)) Task {
		return newTask(2, 2, append([]func(*Task){updated, on(2)}, change...)...)
	}
	old, held := newTask(1, 1), newTask(3, 1, heldSuccessor)
	for _, tt := range []handoverCase{
		{name: "the old task waits", tasks: []Task{old, next(ranAgo(10), onLoopback), held}},
		{name: "also beside its own successor", tasks: lastOfTwo(2, newTask(3, 1, overlapping, ranAgo(10), onLoopback))},
		{name: "then the update fails", tasks: []Task{old, next(ranAgo(30), onLoopback)}, state: updatePaused},
		{name: "not for a task that still starts", tasks: []Task{old, next(isStarting, onLoopback, func(t *Task) { t.RanAt = 0 })}},
		{name: "a reachable task replaces it", tasks: []Task{old, next(ranAgo(10)), held}, want: "1: stop 1"},
		{name: "so does one with a probe", with: stateless, tasks: []Task{old, next(ranAgo(10), onLoopback), held}, want: "1: stop 1"},
		{name: "or if the old task is on loopback too", tasks: []Task{newTask(1, 1, onLoopback), next(ranAgo(10), onLoopback), held}, want: "1: stop 1"},
		{name: "or does not serve", tasks: []Task{newTask(1, 1, isStarting), next(ranAgo(30), onLoopback)}, want: "1: hold r2"},
		{name: "a task of the same revision does not count", tasks: []Task{newTask(1, 1, updated, ranAgo(1)), next(ranAgo(30), onLoopback)}},
	} {
		if tt.svc = svc(2, updating()); tt.with == nil {
			tt.with = watches
		}
		checkHandover(t, tt)
	}
}

func TestAnUpdateFailsIfATaskThatIsMeantToServeCompletes(t *testing.T) {
	t.Parallel()
	checkHandover(t, handoverCase{name: "with a port", svc: svc(2, updating(), restartsOnFailure), with: func(s *Situation) { s.MeantToServe = true },
		tasks: []Task{newTask(1, 1), newTask(2, 2, updated, hasCompleted)}, state: updatePaused})
}

func TestASlotThatIsTiedToAPausedNodeDoesNotHoldUpTheOthers(t *testing.T) {
	t.Parallel()
	three := func(more ...Task) []Task {
		return append([]Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 3, on(3))}, more...)
	}
	waits := newTask(4, 1, heldSuccessor, nowhere)
	for _, tt := range []handoverCase{
		{name: "it gets a successor, which shows the reason", target: NoNode, tasks: three(), want: "1: hold r2"},
		{name: "then the next slot has its turn", target: NoNode, tasks: three(waits), want: "2: hold r2"},
		{name: "unless the successor finds another node", tasks: three(waits)},
	} {
		tt.svc, tt.nodes = svc(3, updating()), nodes(pause)
		checkHandover(t, tt)
	}
}
