package orchestrate

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func mayStopLast(s *modelv1.Service) { s.Spec.MayStopLastTask = true }

func stateless(s *Situation) { s.MayOverlap = func(id.ID) bool { return true } }
func stateful(s *Situation)  { s.MayOverlap = func(id.ID) bool { return false } }

// lastOfTwo returns the available task 1, a second slot whose task has the given revision and no node, and more tasks.
func lastOfTwo(r uint64, more ...Task) []Task {
	return append([]Task{newTask(1, 1), newTask(2, 2, revision(r), nowhere)}, more...)
}

const noneOfTwo = "a stop would leave none of the 2 tasks available (--min-available 0 allows that)"

func TestAnUpdateDoesNotStopTheLastAvailableTask(t *testing.T) {
	t.Parallel()
	held := newTask(3, 1, heldSuccessor)
	exclusive := func(s *modelv1.Service) { s.Spec.Exclusive = true }
	mayRun := func(t *Task) { t.MayRun = true }
	isCutOff := func(t *Task) { isStranded(t); writesData(t) }
	restarts := func(t *Task) { updated(t); justReleased(t) }
	for _, tt := range []struct {
		handoverCase
		blocked string
	}{
		{handoverCase{name: "a task with data waits", with: stateful, tasks: lastOfTwo(2, held)}, noneOfTwo},
		{handoverCase{name: "also without preparation", svc: svc(2, updating(), noPreparation), tasks: lastOfTwo(2)}, noneOfTwo},
		{handoverCase{name: "and in a rollback", svc: svc(2, rollingBack), tasks: lastOfTwo(2, held)}, noneOfTwo},
		{handoverCase{name: "and in a move", svc: svc(2, movingTask1), tasks: []Task{newTask(1, 1), newTask(2, 2, isWithdrawn), newTask(3, 1, drainSuccessor)}}, noneOfTwo},
		{handoverCase{name: "a task without data gets its successor first", with: stateless, tasks: lastOfTwo(2), want: "1: overlap r2"}, ""},
		{handoverCase{name: "instead of a held one", with: stateless, tasks: lastOfTwo(2, held), want: "1: stop 3"}, ""},
		{handoverCase{name: "and serves while it starts", with: stateless, tasks: lastOfTwo(2, newTask(3, 1, overlapping, isStarting))}, ""},
		{handoverCase{name: "and while it has no room", with: stateless, tasks: lastOfTwo(2, newTask(3, 1, overlapping, nowhere))}, noneOfTwo},
		{handoverCase{name: "and during its monitoring time", with: stateless, tasks: lastOfTwo(2, newTask(3, 1, overlapping, ranAgo(2)))}, ""},
		{handoverCase{name: "and if other nodes cannot reach it", with: stateless, tasks: lastOfTwo(2, newTask(3, 1, overlapping, isCutOff))}, ""},
		{handoverCase{name: "then it stops", with: stateless, tasks: lastOfTwo(2, newTask(3, 1, overlapping, ranAgo(5))), want: "1: stop 1, take 3"}, ""},
		{handoverCase{name: "start-first does not wait for the monitoring time", svc: svc(2, updating(startFirst)), with: stateless,
			tasks: lastOfTwo(2, newTask(3, 1, overlapping, ranAgo(2))), want: "1: stop 1, take 3"}, ""},
		{handoverCase{name: "an exclusive task waits", svc: svc(2, updating(), exclusive), with: stateless,
			tasks: []Task{newTask(1, 1, mayRun), newTask(2, 2, revision(2), nowhere), newTask(3, 1, heldSuccessor, mayRun)}}, noneOfTwo},
		{handoverCase{name: "a minimum keeps the order", svc: svc(2, updating(), minAvailable(1)), with: stateless, tasks: lastOfTwo(2, held)},
			"--min-available 1 does not allow another stop: 1 of 2 tasks are available"},
		{handoverCase{name: "the wait for its own stop is not a block, and keeps the order", svc: svc(2, updating(), parallelism(2)), with: stateless,
			tasks: []Task{newTask(1, 1), newTask(2, 2, restarts), held}}, ""},
		{handoverCase{name: "of two prepared slots, one stops", svc: svc(2, updating(), parallelism(2)), with: stateless, want: "1: stop 1",
			tasks: []Task{newTask(1, 1), newTask(2, 2), held, newTask(4, 2, heldSuccessor)}}, ""},
		{handoverCase{name: "a task that other nodes cannot reach does not count", tasks: []Task{newTask(1, 1), newTask(2, 2, revision(2), isCutOff), held}}, noneOfTwo},
		{handoverCase{name: "and may stop itself", tasks: []Task{newTask(1, 1, isCutOff), newTask(2, 2, revision(2)), held}, want: "1: stop 1"}, ""},
		{handoverCase{name: "unless no other task serves", tasks: []Task{newTask(1, 1, isCutOff), newTask(2, 2, revision(2), nowhere), held}}, noneOfTwo},
		{handoverCase{name: "a single replica stops", svc: svc(1, updating()), with: stateless, tasks: []Task{newTask(1, 1), held}, want: "1: stop 1"}, ""},
		{handoverCase{name: "so does the last task with parallelism 0", svc: svc(2, updating(), parallelism(0)), with: stateless, tasks: lastOfTwo(2, held), want: "1: stop 1"}, ""},
		{handoverCase{name: "and with a minimum of 0", svc: svc(2, updating(), mayStopLast), with: stateless, tasks: lastOfTwo(2, held), want: "1: stop 1"}, ""},
		{handoverCase{name: "scaling removes it", svc: svc(0), tasks: lastOfTwo(1), want: "1: remove 1; 2: remove 2"}, ""},
	} {
		tt.svc = cmp.Or(tt.svc, svc(2, updating()))
		if got := cmp.Or(checkHandover(t, tt.handoverCase).Service, tt.svc).GetUpdate().GetBlocked(); got != tt.blocked {
			t.Errorf("%s: the update is blocked by %q, want %q", tt.name, got, tt.blocked)
		}
	}
}

func TestTheLastTaskOfAGlobalServiceWaitsOnlyForNodesThatCanHaveAnother(t *testing.T) {
	t.Parallel()
	tasks := func(second ...func(*Task)) []Task {
		return []Task{newTask(1, 0), newTask(2, 0, append(second, on(2), revision(2))...), newTask(3, 0, heldSuccessor)}
	}
	outlastsLoss := func(s *Situation) { s.OutlastsLoss = true }
	for _, tt := range []handoverCase{
		{name: "a task that starts", nodes: nodes(nil, nil, drain), with: stateless, tasks: tasks(isStarting)},
		{name: "a silent node", nodes: nodes(nil, unknown, drain), tasks: tasks()},
		{name: "not a node that is down", nodes: nodes(nil, down, drain), with: outlastsLoss, tasks: tasks(), want: "node 1: stop 1"},
		{name: "nor a paused node without a running task", nodes: nodes(nil, pause, drain), tasks: tasks(isStarting), want: "node 1: stop 1"},
	} {
		tt.svc = svc(0, global, updating())
		checkHandover(t, tt)
	}
}

func TestADrainKeepsTheLastAvailableTaskUntilItsDeadline(t *testing.T) {
	t.Parallel()
	held, first := newTask(3, 1, drainSuccessor), []id.ID{taskN(1)}
	homeless := newTask(3, 1, drainSuccessor, nowhere)
	soon := nodes(drainFor(60))
	for _, tt := range []struct {
		handoverCase
		blocked []id.ID
	}{
		{handoverCase{name: "a task with data waits", nodes: soon, tasks: lastOfTwo(1, held)}, first},
		{handoverCase{name: "also with parallelism 0", svc: svc(2, parallelism(0)), nodes: soon, tasks: lastOfTwo(1, held)}, first},
		{handoverCase{name: "but not with a minimum of 0", svc: svc(2, mayStopLast), nodes: soon, tasks: lastOfTwo(1, held), want: "1: stop 1"}, nil},
		{handoverCase{name: "nor after the deadline", nodes: nodes(drainFor(-1)), tasks: lastOfTwo(1), want: "1: stop 1"}, nil},
		{handoverCase{name: "a task without data gets its successor first", nodes: soon, with: stateless, tasks: lastOfTwo(1), want: "1: overlap r1"}, nil},
		{handoverCase{name: "which can lack room", nodes: soon, with: stateless, tasks: lastOfTwo(1, newTask(3, 1, evacuation, nowhere))}, first},
		{handoverCase{name: "and can crash", nodes: soon, with: stateless, tasks: lastOfTwo(1, newTask(3, 1, evacuation, ranAgo(1)))}, nil},
		{handoverCase{name: "until the monitoring time is over", nodes: soon, with: stateless, tasks: lastOfTwo(1, newTask(3, 1, evacuation, ranAgo(5))), want: "1: stop 1, take 3"}, nil},
		{handoverCase{name: "a task that has just moved is no substitute", nodes: soon, tasks: []Task{newTask(1, 1), newTask(2, 2, on(2), ranAgo(1)), held}}, nil},
		{handoverCase{name: "before that time", nodes: soon, tasks: []Task{newTask(1, 1), newTask(2, 2, on(2), ranAgo(5)), held}, want: "1: stop 1"}, nil},
		{handoverCase{name: "a task without another node waits", nodes: soon, prospect: NoNode, tasks: lastOfTwo(1, homeless)}, first},
		{handoverCase{name: "also for a new slot", nodes: soon, prospect: NoNode, tasks: []Task{newTask(1, 1), homeless}, want: "2: make r1"}, first},
		{handoverCase{name: "but not beside an available one", nodes: soon, prospect: NoNode, tasks: []Task{newTask(1, 1), newTask(2, 2, on(2))}, want: "1: stop 1"}, nil},
		{handoverCase{name: "unless that has only just started", nodes: soon, prospect: NoNode, tasks: []Task{newTask(1, 1), newTask(2, 2, on(2), ranAgo(1)), homeless}}, nil},
		{handoverCase{name: "of two drains, one stops its task", nodes: nodes(drainFor(60), drainFor(60)), prospect: NoNode,
			tasks: []Task{newTask(1, 1), newTask(2, 2, on(2))}, want: "1: stop 1; 2: hold r1"}, nil},
		{handoverCase{name: "the tasks of one node stop together", nodes: soon, prospect: NoNode, tasks: []Task{newTask(1, 1), newTask(2, 2)}, want: "1: stop 1; 2: stop 2"}, nil},
		{handoverCase{name: "also if only one is available", nodes: soon, prospect: NoNode, tasks: []Task{newTask(1, 1), newTask(2, 2, isWithdrawn)}, want: "1: stop 1; 2: stop 2"}, nil},
		{handoverCase{name: "a task on a silent node stops", nodes: nodes(func(n *Node) { drainFor(60)(n); unknown(n) }), prospect: NoNode, tasks: lastOfTwo(1), want: "1: stop 1"}, nil},
		{handoverCase{name: "force stops it", nodes: nodes(forcedDrainFor(60)), prospect: NoNode, tasks: lastOfTwo(1), want: "1: stop 1"}, nil},
		{handoverCase{name: "so does a minimum of 0", svc: svc(2, mayStopLast), nodes: soon, prospect: NoNode, tasks: lastOfTwo(1), want: "1: stop 1"}, nil},
	} {
		tt.svc = cmp.Or(tt.svc, svc(2))
		var situation Situation
		with := tt.with
		tt.with = func(s *Situation) {
			if with != nil {
				with(s)
			}
			situation = *s
			situation.Tasks = slices.Clone(s.Tasks)
		}
		wake := checkHandover(t, tt.handoverCase).Wake
		if got, why := BlockedTasks(situation); !slices.Equal(got, tt.blocked) || why != noneOfTwo {
			t.Errorf("%s: blocked tasks %v because %q, want %v", tt.name, got, why, tt.blocked)
		}
		if deadline := epoch.Add(time.Minute); tt.blocked != nil && !wake.Equal(deadline) {
			t.Errorf("%s: wakes at %v, want the deadline %v", tt.name, wake, deadline)
		}
	}
}

func TestAnAvailableSuccessorOfAnotherRevisionStaysAsTheLastTask(t *testing.T) {
	t.Parallel()
	tasks := func() []Task {
		return []Task{newTask(1, 1, isStarting), newTask(2, 2, nowhere), newTask(3, 1, overlapping)}
	}
	checkHandover(t, handoverCase{name: "by default", svc: svc(2), tasks: tasks(), want: "1: stop 1, take 3"})
	checkHandover(t, handoverCase{name: "with a minimum of 0", svc: svc(2, mayStopLast), tasks: tasks(), want: "1: stop 3"})
}

func TestAStopThatOneLostNodeWouldMakeUnsafeWaitsForHeartbeats(t *testing.T) {
	t.Parallel()
	held := newTask(4, 1, heldSuccessor)
	pair := func(more ...Task) []Task { return append([]Task{newTask(1, 1), newTask(2, 2, on(3))}, more...) }
	isCutOff := func(t *Task) { isStranded(t); writesData(t) }
	for _, tt := range []struct {
		handoverCase
		// silent is the plan while node 3 sends no heartbeat, and asked has the nodes for which that plan asks.
		silent string
		asked  []byte
	}{
		{handoverCase{name: "the minimum is left", svc: twoOfThree(updating()), tasks: members(nil, held), want: "1: stop 1"}, "", []byte{2, 3}},
		{handoverCase{name: "one task is left", svc: svc(2, updating()), tasks: pair(held), want: "1: stop 1"}, "", []byte{3}},
		{handoverCase{name: "two tasks on one node are left", svc: svc(3, updating()), tasks: pair(newTask(3, 3, on(3)), held), want: "1: stop 1"}, "", []byte{3}},
		{handoverCase{name: "two tasks on two nodes are left", svc: svc(3, updating()), tasks: members(nil, held), want: "1: stop 1"}, "1: stop 1", nil},
		{handoverCase{name: "the second stop of a plan", svc: svc(3, updating(), parallelism(2)), tasks: members(nil, held, newTask(5, 2, heldSuccessor)),
			want: "1: stop 1; 2: stop 2"}, "1: stop 1", []byte{3}},
		{handoverCase{name: "enough tasks have answered", svc: svc(4, updating(), minAvailable(2)), want: "1: stop 1",
			tasks: members(nil, held, newTask(5, 4, on(2)))}, "1: stop 1", []byte{2, 3}},
		{handoverCase{name: "a task that is not available does not count", svc: svc(3, updating()), want: "1: stop 1",
			tasks: pair(newTask(3, 3, on(2), revision(2), isStarting), held)}, "", []byte{3}},
		{handoverCase{name: "only the successor is left", svc: svc(2, updating(startFirst)), tasks: lastOfTwo(2, newTask(3, 1, overlapping, on(3))),
			want: "1: stop 1, take 3"}, "", []byte{3}},
		{handoverCase{name: "a drain without another node", svc: twoOfThree(), nodes: nodes(drainFor(60)), prospect: NoNode, tasks: members(nil), want: "1: stop 1"}, "1: hold r1", []byte{2, 3}},
		{handoverCase{name: "also without a minimum", svc: svc(2), nodes: nodes(drainFor(60)), prospect: NoNode, tasks: pair(), want: "1: stop 1"}, "1: hold r1", []byte{3}},
		{handoverCase{name: "but not at its deadline", svc: svc(2), nodes: nodes(drainFor(-1)), tasks: pair(), want: "1: stop 1"}, "1: stop 1", nil},
		{handoverCase{name: "a minimum of 0", svc: svc(2, updating(), mayStopLast), tasks: pair(held), want: "1: stop 1"}, "1: stop 1", nil},
		{handoverCase{name: "the stop of a task that does not count", svc: svc(3, updating()), want: "1: stop 1",
			tasks: []Task{newTask(1, 1, isCutOff), newTask(2, 2, revision(2)), newTask(3, 3, on(3), revision(2)), held}}, "1: stop 1", nil},
	} {
		answers := tt.handoverCase
		answers.tasks = slices.Clone(tt.tasks)
		answers.with = func(s *Situation) { s.Heard = func(_, _ id.ID) bool { return true } }
		checkHandover(t, answers)

		var asked []byte
		tt.name, tt.want = tt.name+", with a silent node", tt.silent
		tt.with = func(s *Situation) {
			s.Heard = func(node, _ id.ID) bool {
				asked = append(asked, node[15])
				return node != nodeN(3)
			}
		}
		checkHandover(t, tt.handoverCase)
		if slices.Sort(asked); !slices.Equal(asked, tt.asked) {
			t.Errorf("%s: asked the nodes %v, want %v", tt.name, asked, tt.asked)
		}
	}
}

// checkLastTask checks that a plan that was just applied has left an available task, and that enough of the remaining tasks are not
// on the silent node. before has the slots that were available before the plan.
func (h *history) checkLastTask(r Result, before map[uint64]bool) {
	spec := h.Service.GetSpec()
	if spec.GetReplicated().GetReplicas() < 2 || spec.GetMayStopLastTask() {
		return
	}
	after, heard := h.availableSlots(), make(map[uint64]bool)
	for _, t := range h.Tasks {
		if after[t.Slot] && h.serves(t) && t.Node != h.silent {
			heard[t.Slot] = true
		}
	}
	var stopped *Task
	for _, plan := range r.Slots {
		for _, u := range plan.Updates {
			t := h.task(u.Task)
			n := h.Nodes[t.Node]
			stopsSlot := u.Desired == taskstate.Shutdown && taskstate.Available(t.Observed, t.Readiness) && n.ready() && before[t.Slot] && !after[t.Slot]
			switch {
			case u.Desired == taskstate.Remove && before[t.Slot], stopsSlot && !n.drained() && rollout.Of(h.Service).Policy.GetParallelism() == 0:
				return // scaling and an update of all slots may stop the task that another stop of the plan has left
			case stopsSlot && !h.followsCrashes(t) && (!n.drained() || n.LeaveBy > h.Now.UnixNano()):
				stopped = t
			}
		}
	}
	if needed := min(max(int(spec.GetMinAvailable()), 1), len(after)); stopped != nil && (len(after) == 0 || len(heard) < needed) {
		h.t.Fatalf("the stop of %+v leaves %d available tasks, of which %d have a heartbeat: %s", stopped, len(after), len(heard), show(r))
	}
}

func TestATaskBetweenTwoCrashesIsNotAvailable(t *testing.T) {
	t.Parallel()
	// Slot 2 has crashed twice. Its present task has run for some seconds.
	ago := func(s int64) int64 { return newTask(9, 1, ranAgo(s)).RanAt }
	looping := func(runsFor int64, more ...Task) []Task {
		crashed := func(t *Task) {
			t.Desired, t.Observed, t.ObservedAt, t.DesiredAt = taskstate.Shutdown, taskstate.Failed, ago(20), ago(15)
			t.Memory = &modelv1.SlotMemory{Failures: []*modelv1.TaskFailures{{Node: t.Node.Bytes(), Count: 1, At: ago(30)}}}
			t.RanAt = ago(21)
		}
		return append([]Task{newTask(1, 1), newTask(2, 2, crashed), newTask(3, 2, ranAgo(runsFor))}, more...)
	}
	for _, tt := range []handoverCase{
		{name: "the healthy task stays", tasks: looping(1, newTask(4, 1, heldSuccessor)), want: "2: hold r2"},
		{name: "until the other one has recovered", tasks: looping(10, newTask(4, 1, heldSuccessor)), want: "1: stop 1"},
		{name: "the slot that crashes has the first turn", svc: svc(2, updating(), mayStopLast), tasks: looping(1), want: "2: hold r2"},
		{name: "a minimum does not protect it", svc: svc(3, updating(), minAvailable(2)), tasks: looping(1, newTask(5, 3, revision(2), nowhere)), want: "2: hold r2"},
		{name: "and it stops without an interruption", svc: svc(3, updating(), minAvailable(2)), want: "2: stop 3",
			tasks: looping(1, newTask(4, 2, heldSuccessor), newTask(5, 3, updated, justReleased))},
	} {
		tt.svc, tt.with = cmp.Or(tt.svc, svc(2, updating())), stateful
		checkHandover(t, tt)
	}
	starting := looping(0)
	starting[2].Observed, starting[2].RanAt = taskstate.Starting, 0
	once := slices.Clone(starting)
	once[1].Memory = nil
	for name, tt := range map[string]struct {
		tasks  []Task
		needed bool
	}{"starting": {starting, true}, "running": {looping(1), true}, "recovered": {looping(10), false}, "one crash": {once, false}} {
		crashed := tt.tasks[1].ID
		if r := checkHandover(t, handoverCase{name: name, svc: svc(2), tasks: tt.tasks}); slices.Contains(r.Needed, crashed) != tt.needed {
			t.Errorf("%s: the needed tasks are %v, want the last crash among them: %v", name, r.Needed, tt.needed)
		}
	}
}
