package orchestrate

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func minAvailable(n uint64) func(*modelv1.Service) {
	return func(s *modelv1.Service) { s.Spec.MinAvailable = &n }
}

// twoOfThree returns a service with three replicas and a minimum of two.
func twoOfThree(change ...func(*modelv1.Service)) *modelv1.Service {
	return svc(3, append(change, minAvailable(2))...)
}

// members returns a task in slot n on node n for three slots, and more tasks. third changes the third task, and may be nil.
func members(third func(*Task), more ...Task) []Task {
	tasks := []Task{newTask(1, 1), newTask(2, 2, on(2)), newTask(3, 3, on(3))}
	if third != nil {
		third(&tasks[2])
	}
	return append(tasks, more...)
}

func forcedDrainFor(seconds int64) func(*Node) {
	return func(n *Node) {
		drainFor(seconds)(n)
		n.Forced = true
	}
}

func shutsDown(n *Node)   { n.ShutsDown = true }
func ofTeam(s *Situation) { s.OfTeam = true }

func TestAnUpdateLeavesTheMinimumAndSaysWhenItIsBlocked(t *testing.T) {
	t.Parallel()
	first, second := newTask(4, 1, heldSuccessor), newTask(5, 2, heldSuccessor, on(2))
	isUpdatedAndWithdrawn := func(t *Task) { t.Revision = 2; isWithdrawn(t) }
	isCutOff := func(t *Task) { isStranded(t); writesData(t) }
	waitsWithTarget := func(t *Task) { t.Revision = 2; nowhere(t) }
	const twoLeft = "--min-available 2 does not allow another stop: 2 of 3 tasks are available"
	for _, tt := range []struct {
		handoverCase
		blocked string
	}{
		{handoverCase{name: "a complete service spares a task", svc: twoOfThree(updating()), tasks: members(nil, first), want: "1: stop 1"}, ""},
		{handoverCase{name: "but only one", svc: twoOfThree(updating(), parallelism(0)), tasks: members(nil, first, second), want: "1: stop 1; 3: hold r2"}, ""},
		{handoverCase{name: "also without preparation", svc: twoOfThree(updating(), parallelism(0), noPreparation), tasks: members(nil), want: "1: stop 1"}, ""},
		{handoverCase{name: "the wait for its own stop is not a block", svc: twoOfThree(updating(), parallelism(2)),
			tasks: members(func(t *Task) { updated(t); justReleased(t) }, first)}, ""},
		{handoverCase{name: "a slot without a node", svc: twoOfThree(updating()), tasks: members(waitsWithTarget, first)}, twoLeft},
		{handoverCase{name: "also after the update has stopped its task", svc: twoOfThree(updating()),
			tasks: members(func(t *Task) { waitsWithTarget(t); isInterrupted(t) }, first)}, twoLeft},
		{handoverCase{name: "a new task on a node with a fault", svc: twoOfThree(updating()), nodes: nodes(nil, nil, full),
			tasks: members(func(t *Task) { updated(t); justReleased(t) }, first)}, twoLeft},
		{handoverCase{name: "a task that starts after a crash", svc: twoOfThree(updating()), tasks: members(func(t *Task) { updated(t); isStarting(t) }, first)}, twoLeft},
		{handoverCase{name: "in a rollback", svc: twoOfThree(rollingBack), tasks: members(waitsWithTarget, first)}, twoLeft},
		{handoverCase{name: "a withdrawn task", svc: twoOfThree(updating(), tolerant), tasks: members(isUpdatedAndWithdrawn, first)}, twoLeft},
		{handoverCase{name: "a task that stays on a node that is down", svc: twoOfThree(updating()), nodes: nodes(nil, nil, down),
			with: func(s *Situation) { s.OutlastsLoss = true }, tasks: members(revision(2), first)}, twoLeft},
		{handoverCase{name: "a task on a silent node", svc: twoOfThree(updating()), nodes: nodes(nil, nil, unknown), tasks: members(revision(2), first)}, twoLeft},
		{handoverCase{name: "a task on a host that shuts down", svc: twoOfThree(updating()), nodes: nodes(nil, nil, shutsDown), tasks: members(revision(2), first)}, twoLeft},
		{handoverCase{name: "a task that other nodes cannot reach", svc: twoOfThree(updating()), tasks: members(func(t *Task) { t.Revision = 2; isCutOff(t) }, first)}, twoLeft},
		{handoverCase{name: "the minimum of a team applies to its updates", svc: twoOfThree(updating()), with: ofTeam, tasks: members(waitsWithTarget, first)}, twoLeft},
		{handoverCase{name: "start-first needs no spare task", svc: twoOfThree(updating(startFirst)),
			tasks: members(waitsWithTarget, newTask(4, 1, overlapping)), want: "1: stop 1, take 4"}, ""},
		{handoverCase{name: "unless other nodes cannot reach the new task", svc: twoOfThree(updating(startFirst)),
			tasks: members(waitsWithTarget, newTask(4, 1, overlapping, isCutOff))}, ""},
		{handoverCase{name: "a blocked successor leaves its room to a later task without a node", svc: twoOfThree(updating()),
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2)), first, newTask(6, 3, waitsWithTarget)}, want: "1: stop 4"}, twoLeft},
		{handoverCase{name: "a blocked slot leaves its turn to a broken one", svc: twoOfThree(updating()), tasks: members(isWithdrawn, first), want: "3: hold r2"}, twoLeft},
		{handoverCase{name: "whose task stops below the minimum", svc: twoOfThree(updating()), want: "3: stop 3",
			tasks: []Task{newTask(1, 1), newTask(2, 2, isWithdrawn), newTask(3, 3, isWithdrawn), newTask(6, 3, heldSuccessor)}},
			"--min-available 2 does not allow another stop: 1 of 3 tasks are available"},
		{handoverCase{name: "an update that has only broken tasks left is not blocked", svc: twoOfThree(updating()), want: "2: hold r2",
			tasks: []Task{newTask(1, 1, updated), newTask(2, 2, isWithdrawn), newTask(3, 3, isWithdrawn)}}, ""},
		{handoverCase{name: "but keeps its delay", svc: twoOfThree(updating(), updateDelay(60)),
			tasks: []Task{newTask(1, 1, updated, ranAgo(10)), newTask(2, 2, updated), newTask(3, 3, isWithdrawn)}}, ""},
		{handoverCase{name: "a completed update is not blocked", svc: twoOfThree(afterUpdate), tasks: members(isUpdatedAndWithdrawn, first)}, ""},
		{handoverCase{name: "a move", svc: twoOfThree(movingTask1), tasks: members(isWithdrawn, newTask(4, 1, drainSuccessor))}, twoLeft},
		{handoverCase{name: "scaling ignores the minimum", svc: svc(1, minAvailable(2)), tasks: members(nil), want: "2: remove 2; 3: remove 3"}, ""},
		{handoverCase{name: "a paused update is not blocked", svc: twoOfThree(pausedUpdate, func(s *modelv1.Service) { s.Update.Blocked = twoLeft }), tasks: members(isWithdrawn)}, ""},
	} {
		if got := cmp.Or(checkHandover(t, tt.handoverCase).Service, tt.svc).GetUpdate().GetBlocked(); got != tt.blocked {
			t.Errorf("%s: the update is blocked by %q, want %q", tt.name, got, tt.blocked)
		}
	}
}

func TestADrainLeavesTheMinimumUnlessItIsForced(t *testing.T) {
	t.Parallel()
	prepared, waitingForNode := newTask(4, 1, drainSuccessor), newTask(4, 1, drainSuccessor, nowhere)
	isDisplaced := func(t *Task) { t.Displaced = true }
	withFirst := func(first, third func(*Task), more ...Task) []Task {
		tasks := members(third, more...)
		first(&tasks[0])
		return tasks
	}
	for _, tt := range []struct {
		handoverCase
		// blocked has the tasks that the minimum keeps running.
		blocked []id.ID
	}{
		{handoverCase{name: "a task without another node stops", nodes: nodes(drainFor(60)), prospect: NoNode, tasks: members(nil), want: "1: stop 1"}, nil},
		{handoverCase{name: "of two drains, one stops its task", nodes: nodes(drainFor(60), drainFor(60)), prospect: NoNode, tasks: members(nil), want: "1: stop 1; 2: hold r1"}, nil},
		{handoverCase{name: "also without a deadline", nodes: nodes(drain, drain), tasks: members(nil), want: "1: stop 1; 2: hold r1"}, nil},
		{handoverCase{name: "a task without another node stays", nodes: nodes(drainFor(60)), prospect: NoNode, tasks: members(isWithdrawn, waitingForNode)}, []id.ID{taskN(1)}},
		{handoverCase{name: "a handover waits", nodes: nodes(drainFor(60)), tasks: members(isWithdrawn, prepared)}, []id.ID{taskN(1)}},
		{handoverCase{name: "also after the deadline", nodes: nodes(drainFor(-1)), tasks: members(isWithdrawn, prepared)}, []id.ID{taskN(1)}},
		{handoverCase{name: "and on a node that is silent for a moment", nodes: nodes(func(n *Node) { drain(n); unknown(n) }), tasks: members(isWithdrawn, prepared)}, []id.ID{taskN(1)}},
		{handoverCase{name: "and if another task needs its cluster volume", nodes: nodes(drainFor(60)), tasks: withFirst(isDisplaced, isWithdrawn, prepared)}, []id.ID{taskN(1)}},
		{handoverCase{name: "which a complete service gives up at once", nodes: nodes(drainFor(60)), tasks: withFirst(isDisplaced, nil), want: "1: stop 1"}, nil},
		{handoverCase{name: "start-first is not blocked before the deadline", svc: twoOfThree(startsFirst), nodes: nodes(drainFor(60)), tasks: members(isWithdrawn), want: "1: overlap r1"}, nil},
		{handoverCase{name: "a slot that waits for a node takes no turn from another", nodes: nodes(drainFor(60), drainFor(60)), want: "2: hold r1",
			tasks: members(isWithdrawn, waitingForNode)}, []id.ID{taskN(1), taskN(2)}},
		{handoverCase{name: "a task whose program has ended stops", nodes: nodes(drain), tasks: withFirst(programEnded, isWithdrawn), want: "1: stop 1"}, nil},
		{handoverCase{name: "so does one that is not kept on a node that is down", nodes: nodes(func(n *Node) { drain(n); down(n) }), want: "1: stop 1",
			with: func(s *Situation) { s.OutlastsLoss = true }, tasks: members(isWithdrawn)}, nil},
		{handoverCase{name: "and a successor", svc: twoOfThree(updating(startFirst)), nodes: nodes(nil, nil, drain), want: "1: stop 4, overlap r2",
			tasks: members(on(2), newTask(4, 1, overlapping, on(3)))}, nil},
		{handoverCase{name: "a task that leaves for a fault of its node has no deadline", tasks: members(isStranded), want: "3: overlap r1"}, nil},
		{handoverCase{name: "a task that is not available stops", nodes: nodes(nil, nil, drain), tasks: members(isWithdrawn), want: "3: stop 3"}, nil},
		{handoverCase{name: "before the deadline, it gets a successor", nodes: nodes(nil, nil, drainFor(60)), tasks: members(isWithdrawn), want: "3: hold r1"}, nil},
		{handoverCase{name: "but only after the delay of another slot", svc: twoOfThree(updateDelay(60)), nodes: nodes(nil, nil, drainFor(60)),
			tasks: withFirst(ranAgo(10), isWithdrawn)}, nil},
		{handoverCase{name: "force ends the wait of a handover", nodes: nodes(forcedDrainFor(60)), tasks: members(isWithdrawn, prepared), want: "1: stop 1"}, nil},
		{handoverCase{name: "and that for the deadline", nodes: nodes(forcedDrainFor(-1)), tasks: members(isWithdrawn), want: "1: stop 1"}, nil},
		{handoverCase{name: "but a forced drain still takes turns", svc: twoOfThree(parallelism(0)), nodes: nodes(forcedDrainFor(60)), want: "1: stop 1",
			tasks: members(on(1), prepared, newTask(5, 3, drainSuccessor))}, nil},
		{handoverCase{name: "a team does not block a handover", with: ofTeam, nodes: nodes(drainFor(60)), tasks: members(isWithdrawn, prepared), want: "1: stop 1"}, nil},
		{handoverCase{name: "nor the deadline", with: ofTeam, nodes: nodes(drainFor(-1)), tasks: members(isWithdrawn), want: "1: stop 1"}, nil},
		{handoverCase{name: "a host that shuts down keeps no task", nodes: nodes(func(n *Node) { drain(n); shutsDown(n) }), tasks: members(isWithdrawn), want: "1: stop 1"}, nil},
	} {
		tt.svc = cmp.Or(tt.svc, twoOfThree())
		var situation Situation
		with := tt.with
		tt.with = func(s *Situation) {
			if with != nil {
				with(s)
			}
			situation = *s
			situation.Tasks = slices.Clone(s.Tasks)
		}
		checkHandover(t, tt.handoverCase)
		if got, _ := BlockedTasks(situation); !slices.Equal(got, tt.blocked) {
			t.Errorf("%s: blocked tasks %v, want %v", tt.name, got, tt.blocked)
		}
	}
}

func TestTheLowestNumberOfAvailableTasksInADeparture(t *testing.T) {
	t.Parallel()
	one, two := nodes(drainFor(60)), nodes(drainFor(60), drainFor(60))
	for _, tt := range []struct {
		name      string
		svc       *modelv1.Service
		nodes     map[id.ID]Node
		tasks     []Task
		departure Departure
		want      string
	}{
		{"a handover", twoOfThree(), one, members(nil), Departure{}, "2 true"},
		{"handovers take turns", twoOfThree(), one, members(on(1)), Departure{}, "2 true"},
		{"also with another node", twoOfThree(), two, members(nil), Departure{}, "2 true"},
		{"at once", twoOfThree(), one, members(on(1)), Departure{AtOnce: true}, "1 true"},
		{"with force", twoOfThree(), nodes(forcedDrainFor(-1)), members(on(1)), Departure{AtOnce: true}, "1 true"},
		{"beside a withdrawn task", twoOfThree(), one, members(isWithdrawn), Departure{}, "1 true"},
		{"beside a slot that an update restarts", twoOfThree(), one, members(justReleased), Departure{}, "2 true"},
		{"which is too late for a stop at once", twoOfThree(), one, members(justReleased), Departure{AtOnce: true}, "1 true"},
		{"start-first", twoOfThree(startsFirst), one, members(isWithdrawn), Departure{}, "2 false"},
		{"start-first without another node", twoOfThree(startsFirst), one, members(isWithdrawn), Departure{Homeless: map[uint64]bool{1: true}}, "1 true"},
		{"unless its successor has one", twoOfThree(startsFirst), one, members(isWithdrawn, newTask(4, 1, evacuation, isStarting)), Departure{Homeless: map[uint64]bool{1: true}}, "2 false"},
		{"start-first with another node for only one slot", twoOfThree(startsFirst), one, members(on(1)), Departure{Homeless: map[uint64]bool{1: true}}, "2 true"},
		{"two drains without other nodes", twoOfThree(), two, members(nil), Departure{Homeless: map[uint64]bool{1: true, 2: true}}, "1 true"},
		{"a loss that blocks the handover of another drain", twoOfThree(), two, members(nil), Departure{Homeless: map[uint64]bool{1: true}}, "1 true"},
		{"only a withdrawn task leaves", twoOfThree(), one, []Task{newTask(1, 1, isWithdrawn), newTask(2, 2, on(2))}, Departure{AtOnce: true}, "1 false"},
	} {
		for i := range tt.tasks {
			tt.tasks[i].Role = cmp.Or(tt.tasks[i].Role, roleIncumbent)
		}
		tt.departure.Node = nodeN(1)
		lowest, ok := LowestAvailable(Situation{Service: tt.svc, Tasks: tt.tasks, Nodes: tt.nodes, Now: epoch, Holds: true}, tt.departure)
		if got := fmt.Sprint(lowest, ok); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}

// availableSlots returns the slots with a task that serves.
func (h *history) availableSlots() map[uint64]bool {
	slots := make(map[uint64]bool)
	for _, t := range h.Tasks {
		if h.serves(t) && (t.MayRun || !h.Service.GetSpec().GetExclusive()) {
			slots[t.Slot] = true
		}
	}
	return slots
}

// checkMinimum checks a plan that was just applied. before has the slots that were available before the plan.
func (h *history) checkMinimum(r Result, before map[uint64]bool) {
	after := h.availableSlots()
	if uint64(len(after)) >= h.Service.GetSpec().GetMinAvailable() {
		return
	}
	for _, plan := range r.Slots {
		for _, u := range plan.Updates {
			t := h.task(u.Task)
			n := h.Nodes[t.Node]
			served, forced := taskstate.Available(t.Observed, t.Readiness) && n.ready(), n.drained() && n.Forced
			if u.Desired == taskstate.Shutdown && served && before[t.Slot] && !after[t.Slot] && !forced && !h.followsCrashes(t) {
				h.t.Fatalf("the stop of %+v leaves %d available tasks, want at least %d: %s", t, len(after), h.Service.GetSpec().GetMinAvailable(), show(r))
			}
		}
	}
}

// followsCrashes reports whether t has run for less than 30 s in a slot with at least two failed tasks. No minimum protects it.
func (h *history) followsCrashes(t *Task) bool {
	failed := h.count(func(o Task) bool { return sameSlot(o, *t) && o.Revision == t.Revision && o.EndedByItself() })
	return failed > 1 && h.Now.UnixNano()-t.RanAt < 30*second
}

// checkBlock checks, at rest, that an update of working tasks that lacks a spare task says so.
func (h *history) checkBlock() {
	minimum, r := h.Service.GetSpec().GetMinAvailable(), rollout.Of(h.Service)
	outdated := h.count(func(t Task) bool { return h.serves(t) && t.Revision != h.Service.GetTarget() })
	want := r.InProgress && r.Canaries == 0 && r.Role == roleHeld && outdated > 0 && uint64(len(h.availableSlots())) <= minimum
	if got := h.Service.GetUpdate().GetBlocked(); want && got == "" {
		h.t.Fatalf("the update does not say that the minimum blocks it: %v", h.Service)
	}
}

func TestAnAvailableSuccessorOfAnotherRevisionStaysForTheMinimum(t *testing.T) {
	t.Parallel()
	starts := func(t *Task) { t.Observed = taskstate.Starting }
	serves := newTask(4, 3, on(3), revision(2), func(t *Task) { t.Role = roleOverlapping })
	checkHandover(t, handoverCase{name: "with a minimum", svc: twoOfThree(), tasks: members(starts, serves), want: "3: stop 3, take 4"})
	checkHandover(t, handoverCase{name: "beside a task that serves", svc: twoOfThree(), tasks: members(nil, serves), want: "3: stop 4"})
	checkHandover(t, handoverCase{name: "before it serves", svc: twoOfThree(), tasks: members(starts, newTask(4, 3, overlapping, starts)), want: "3: stop 4"})
	checkHandover(t, handoverCase{name: "without one", svc: svc(3), tasks: members(starts, serves), want: "3: stop 4"})
}
