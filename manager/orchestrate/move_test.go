package orchestrate

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// moving returns a service with two replicas whose update moves task 1 to node 3. The update began a
// minute ago.
func moving(change ...func(*modelv1.UpdateConfig)) *modelv1.Service {
	s := svc(2, func(s *modelv1.Service) { s.Previous = 7 })
	MoveTasks(s, []*modelv1.TaskMove{{Task: taskN(1).Bytes(), Node: nodeN(3).Bytes()}}, epoch.UnixNano()-60*second)
	for _, c := range change {
		c(s.Spec.Update)
	}
	return s
}

// movingBoth is moving for both tasks.
func movingBoth() *modelv1.Service {
	s := moving()
	s.Moves = append(s.Moves, &modelv1.TaskMove{Task: taskN(2).Bytes(), Node: nodeN(3).Bytes()})
	return s
}

func pausedMove(message string) *modelv1.Service {
	s := moving()
	s.Update.State, s.Update.Message = modelv1.UpdateState_UPDATE_STATE_PAUSED, message
	return s
}

func neverRestarting(s *modelv1.Service) *modelv1.Service {
	s.Spec.Restart.Condition = modelv1.RestartCondition_RESTART_CONDITION_NONE
	return s
}

func TestOnlyMovedTasksAreReplaced(t *testing.T) {
	t.Parallel()
	ended := func(t *Task) { t.Desired, t.Observed = taskstate.Shutdown, taskstate.Shutdown }
	for _, tt := range []struct {
		name  string
		svc   *modelv1.Service
		tasks []Task
		want  string
		// state is the update state if the plan changes it. Then no move is left.
		state modelv1.UpdateState
		// message, if set, is that of the update.
		message string
		// refused is true if the next node accepts no task.
		refused bool
	}{
		{name: "the moved task stops", svc: moving(), tasks: []Task{newTask(1, 1), newTask(2, 2)}, want: "1: stop 1"},
		{name: "then it gets a successor", svc: moving(), tasks: []Task{newTask(1, 1, ended), newTask(2, 2)}, want: "1: make r1"},
		{name: "start-first creates the successor", svc: moving(startFirst), tasks: []Task{newTask(1, 1), newTask(2, 2)}, want: "1: overlap r1"},
		{name: "start-first then stops the moved task", svc: moving(startFirst), tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, createdDuringUpdate)}, want: "1: stop 1"},
		{name: "a change to stop-first ends the moved task and its waiting successor", svc: moving(), want: "1: stop 1, stop 3",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, createdDuringUpdate, nowhere)}},
		{name: "a change to stop-first keeps the task if its next node does not accept it", svc: moving(), want: "1: stop 3", refused: true,
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, createdDuringUpdate, nowhere)}, state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "the update ends", svc: moving(), tasks: []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, createdDuringUpdate)},
			state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "a failed successor is replaced, also instead of a rollback", svc: moving(action(modelv1.FailureAction_FAILURE_ACTION_ROLLBACK)), want: "1: make r1, stop 3",
			tasks: []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, createdDuringUpdate, observed(taskstate.Failed))}},
		{name: "a failed successor is replaced whatever the restart policy says", svc: neverRestarting(moving()), want: "1: make r1, stop 3",
			tasks: []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, createdDuringUpdate, observed(taskstate.Failed))}},
		{name: "a successor that exits with 0 is replaced, too", svc: neverRestarting(moving()), want: "1: make r1, stop 3",
			tasks: []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, createdDuringUpdate, observed(taskstate.Complete))}},
		{name: "the move ends after the replacement has run", svc: moving(), message: "0 of 1 tasks moved: task " + taskN(3).String() + " failed",
			tasks: []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, createdDuringUpdate, observed(taskstate.Failed), replaced), newTask(4, 1, createdDuringUpdate)},
			state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "start-first keeps the old task if the successor fails", svc: moving(startFirst), want: "1: stop 3", message: "0 of 1 tasks moved: task " + taskN(3).String() + " failed",
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, createdDuringUpdate, observed(taskstate.Failed))},
			state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "after a failure no other task moves", svc: movingBoth(), message: "0 of 2 tasks moved: task " + taskN(3).String() + " failed",
			tasks: []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, createdDuringUpdate, observed(taskstate.Failed), replaced), newTask(4, 1, createdDuringUpdate)},
			state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "a failure is reported also if the moves continue", svc: moving(action(modelv1.FailureAction_FAILURE_ACTION_CONTINUE)), message: "0 of 1 tasks moved: task " + taskN(3).String() + " failed",
			tasks: []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, createdDuringUpdate, observed(taskstate.Failed), replaced), newTask(4, 1, createdDuringUpdate)},
			state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "a failure within the ratio is reported", svc: moving(startFirst, func(c *modelv1.UpdateConfig) { c.MaxFailureRatio = 1 }), want: "1: stop 3",
			tasks:   []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, createdDuringUpdate, observed(taskstate.Failed))},
			message: "0 of 1 tasks moved: task " + taskN(3).String() + " failed", state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "a move that an earlier version has paused ends", svc: pausedMove("update paused: task x failed"), message: "tasks not moved: task x failed",
			tasks: []Task{newTask(1, 1), newTask(2, 2)},
			state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "a move that an earlier version has paused returns its task", svc: neverRestarting(pausedMove("update paused: task x failed")),
			tasks: []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, createdDuringUpdate, observed(taskstate.Failed))}, want: "1: make r1, stop 3"},
		{name: "a move that an earlier version has paused ends after its task has returned", svc: pausedMove("update paused: task x failed"),
			message: "0 of 1 tasks moved: task " + taskN(3).String() + " failed", state: modelv1.UpdateState_UPDATE_STATE_COMPLETED,
			tasks: []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, createdDuringUpdate, observed(taskstate.Failed), replaced), newTask(4, 1, createdDuringUpdate)}},
		{name: "a task of an earlier revision in another slot stays, and delays nothing", svc: moving(startFirst), want: "1: overlap r1",
			tasks: []Task{newTask(1, 1), newTask(2, 2, revision(7))}},
		{name: "another failed task delays the move", svc: svc(2, movingTask1, mayStopLast), want: "2: make r1, stop 4",
			tasks: []Task{newTask(1, 1), newTask(4, 2, createdDuringUpdate, observed(taskstate.Failed))}},
		{name: "the moved task has failed before its turn", svc: moving(), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, observed(taskstate.Failed)), newTask(2, 2)}},
		{name: "the task stays if its next node does not accept it any more", svc: moving(), tasks: []Task{newTask(1, 1), newTask(2, 2)}, refused: true,
			state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "a task that has stopped gets its successor anyway", svc: moving(), tasks: []Task{newTask(1, 1, ended), newTask(2, 2)}, refused: true, want: "1: make r1"},
		{name: "the update does not wait for a task in another slot", svc: moving(), tasks: []Task{newTask(1, 1, ended), newTask(2, 2, nowhere), newTask(3, 1, createdDuringUpdate)},
			state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "a continued move begins where the new task failed before the pause", svc: moving(), want: "1: make r1, stop 4", tasks: []Task{
			newTask(1, 1, ended), newTask(3, 1, observed(taskstate.Failed), replaced), newTask(4, 1, observed(taskstate.Failed)), newTask(2, 2)}},
		{name: "restart attempts before the move do not count", svc: moving(func(c *modelv1.UpdateConfig) { c.MaxFailureRatio = 1 }), want: "1: make r1, stop 4", tasks: []Task{
			newTask(3, 1, observed(taskstate.Failed), replaced), newTask(1, 1, ended), newTask(4, 1, createdDuringUpdate, observed(taskstate.Failed)), newTask(2, 2)}},
	} {
		tt.svc.Spec.Restart.MaxAttempts = 1
		for i := range tt.tasks {
			tt.tasks[i].CreatedIndex = uint64(i) // the oldest task comes first
		}
		got := Plan(Situation{Service: tt.svc, Tasks: tt.tasks, Nodes: nodes(), Now: epoch, Accepts: func(_ uint64, node id.ID) bool { return !tt.refused && node == nodeN(3) }})
		if s := show(got); sorted(s) != sorted(tt.want) || got.Service.GetUpdate().GetState() != tt.state || len(got.Service.GetMoves()) > 0 {
			t.Errorf("%s: plan %q, update %v with %d moves; want %q, %v", tt.name, s, got.Service.GetUpdate(), len(got.Service.GetMoves()), tt.want, tt.state)
		}
		if m := got.Service.GetUpdate().GetMessage(); tt.message != "" && m != tt.message {
			t.Errorf("%s: message %q, want %q", tt.name, m, tt.message)
		}
	}
}

func TestOnlyATaskThatRunsOnItsNextNodeCountsAsMoved(t *testing.T) {
	t.Parallel()
	const notThere = "0 of 1 tasks moved: a task does not run on its next node"
	ended := func(t *Task) { t.Desired, t.Observed = taskstate.Shutdown, taskstate.Shutdown }
	scaledDown := movingBoth()
	scaledDown.Spec.GetReplicated().Replicas = 1
	for _, tt := range []struct {
		name  string
		svc   *modelv1.Service
		next  func(*Node)
		tasks []Task
		want  string
	}{
		{"it runs there", moving(), nil, []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, on(3), createdDuringUpdate)}, "1 of 1 tasks moved"},
		{"the slot of another move is gone", scaledDown, nil, []Task{newTask(1, 1, ended), newTask(3, 1, on(3), createdDuringUpdate)}, "1 of 2 tasks moved"},
		{"the disk of the next node fills during the pull", moving(), full,
			[]Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, on(3), createdDuringUpdate, ended), newTask(4, 1, createdDuringUpdate)}, notThere},
		{"the next node is lost while the old task stops", moving(), down, []Task{newTask(1, 1, ended), newTask(2, 2), newTask(3, 1, createdDuringUpdate)}, notThere},
		{"the next node is lost before the turn of the task", moving(), down, []Task{newTask(1, 1), newTask(2, 2)}, notThere},
	} {
		got := Plan(Situation{Service: tt.svc, Tasks: tt.tasks, Nodes: nodes(nil, nil, tt.next), Now: epoch,
			Accepts: func(_ uint64, node id.ID) bool { return tt.next == nil || node != nodeN(3) }})
		if message := got.Service.GetUpdate().GetMessage(); message != tt.want {
			t.Errorf("%s: message %q, want %q", tt.name, message, tt.want)
		}
	}
}

func TestTheNextMoveWaitsUntilAReturnedTaskRuns(t *testing.T) {
	t.Parallel()
	for name, tolerate := range map[string]func(*modelv1.UpdateConfig){
		"continue": action(modelv1.FailureAction_FAILURE_ACTION_CONTINUE),
		"ratio":    func(c *modelv1.UpdateConfig) { c.MaxFailureRatio = 0.5 },
	} {
		for state, want := range map[taskstate.State]string{taskstate.Starting: "", taskstate.Failed: "", taskstate.Running: "2: stop 2"} {
			s := movingBoth()
			tolerate(s.Spec.Update)
			got := Plan(Situation{Service: s, Nodes: nodes(), Now: epoch, Tasks: []Task{
				newTask(1, 1, desired(taskstate.Shutdown), observed(taskstate.Shutdown)), newTask(2, 2),
				newTask(3, 1, on(3), createdDuringUpdate, observed(taskstate.Failed), replaced),
				newTask(4, 1, createdDuringUpdate, observed(state), observedAgo(1))}})
			if show(got) != want {
				t.Errorf("%s, the returned task is %v: plan %q, want %q", name, state, show(got), want)
			}
		}
	}
}

func TestAnotherUpdateEndsTheMoves(t *testing.T) {
	t.Parallel()
	updated, rolledBack := moving(), moving()
	Revise(updated, 2, epoch.UnixNano())
	if err := RollBack(rolledBack, epoch.UnixNano()); err != nil {
		t.Fatal(err)
	}
	if len(updated.GetMoves())+len(rolledBack.GetMoves()) > 0 {
		t.Errorf("moves %v after an update and %v after a rollback, want none", updated.GetMoves(), rolledBack.GetMoves())
	}
}

func TestThePlanNamesTheNodeOfASuccessor(t *testing.T) {
	t.Parallel()
	ended := func(t *Task) { t.Desired, t.Observed = taskstate.Shutdown, taskstate.Shutdown }
	stoppedNow := func(t *Task) { t.DesiredAt, t.ObservedAt = epoch.UnixNano(), epoch.UnixNano() }
	for _, tt := range []struct {
		name  string
		svc   *modelv1.Service
		tasks []Task
		want  int
	}{
		{"the next node", moving(), []Task{newTask(1, 1, ended)}, 3},
		{"the next node for a successor that waits", moving(), []Task{newTask(1, 1, ended), newTask(3, 1, createdDuringUpdate, nowhere)}, 3},
		{"the next node after an earlier move has failed", moving(startFirst), []Task{newTask(1, 1), newTask(3, 1, on(2), observed(taskstate.Failed), replaced)}, 3},
		{"the next node under stop-first after an earlier move has failed", moving(), []Task{newTask(1, 1, ended, stoppedNow), newTask(3, 1, on(2), observed(taskstate.Failed), replaced)}, 3},
		{"the next node under stop-first after an earlier update has failed", moving(), []Task{newTask(1, 1, ended, stoppedNow), newTask(3, 1, revision(2), observed(taskstate.Failed), replaced)}, 3},
		{"the old node after a failure", moving(), []Task{newTask(1, 1, ended), newTask(3, 1, on(3), createdDuringUpdate, observed(taskstate.Failed))}, 1},
		{"the old node after a failure before a pause", moving(), []Task{newTask(1, 1, ended), newTask(3, 1, on(3), observed(taskstate.Failed))}, 1},
	} {
		got := Plan(Situation{Service: tt.svc, Tasks: append(tt.tasks, newTask(2, 2)), Nodes: nodes(), Now: epoch})
		if len(got.Nodes) != 1 || got.Nodes[1] != nodeN(tt.want) {
			t.Errorf("%s: nodes %v, want node %d for slot 1", tt.name, got.Nodes, tt.want)
		}
	}
}

// drawMoves draws a service with random policies whose tasks run on node 1. Some of them move to node 3.
func drawMoves(t *rapid.T) Situation {
	spec := drawSituation(t).Service.GetSpec()
	replicas := rapid.IntRange(1, 5).Draw(t, "running")
	s := Situation{Nodes: nodes(), Now: epoch, Service: svc(uint64(replicas), func(s *modelv1.Service) {
		s.Previous, s.Spec.Update, s.Spec.Restart, s.Spec.Exclusive = 7, spec.GetUpdate(), spec.GetRestart(), spec.GetExclusive()
	})}
	s.Holds = rapid.Bool().Draw(t, "holds")
	var moves []*modelv1.TaskMove
	for n := 1; n <= replicas; n++ {
		s.Tasks = append(s.Tasks, newTask(n, uint64(n), func(t *Task) { t.MayRun = spec.GetExclusive() }))
		if n == 1 || rapid.Bool().Draw(t, "moves") {
			moves = append(moves, &modelv1.TaskMove{Task: taskN(n).Bytes(), Node: nodeN(3).Bytes()})
		}
	}
	MoveTasks(s.Service, moves, epoch.UnixNano())
	return s
}

// stepMoves applies one plan, and deletes the replaced tasks that it does not need. Then a second passes, in which some
// tasks change their state. Those on node 3 can fail or exit with 0 when they start.
func stepMoves(t *rapid.T, s *Situation, made *int) {
	plan := Plan(*s)
	s.Tasks = slices.DeleteFunc(slices.Clone(s.Tasks), func(task Task) bool {
		superseded := slices.ContainsFunc(s.Tasks, func(o Task) bool { return o.Slot == task.Slot && o.CreatedIndex > task.CreatedIndex })
		return superseded && task.Desired > taskstate.Running && taskstate.Terminal(task.Observed) && !slices.Contains(plan.Needed, task.ID)
	})
	for i, sp := range plan.Slots {
		plan.Slots[i].Node = plan.Nodes[sp.Slot]
	}
	applyPlan(s, plan, made)
	s.Now = s.Now.Add(time.Second)
	for i := range s.Tasks {
		task := &s.Tasks[i]
		switch {
		case taskstate.Terminal(task.Observed), task.Observed == task.Desired:
			continue
		case s.Now.Unix()%3 != 0 && rapid.Bool().Draw(t, "slow"):
			continue
		case task.Desired == taskstate.Running && task.Node == nodeN(3) && rapid.Bool().Draw(t, "fails"):
			task.Observed = rapid.SampledFrom([]taskstate.State{taskstate.Failed, taskstate.Complete}).Draw(t, "end")
		default:
			task.Observed = task.Desired
		}
		task.ObservedAt, task.MayRun = s.Now.UnixNano(), task.MayRun && !task.Ended()
		task.Interrupted = task.Interrupted && task.Observed != taskstate.Running
	}
}

// checkCapacity checks that the slots have as many tasks as the order and the parallelism of s allow.
func checkCapacity(t *rapid.T, s Situation) {
	r := rollout.Of(s.Service)
	startsFirst := r.Role == roleOverlapping
	runs, tasks := make(map[uint64]bool), make(map[uint64]int)
	for _, task := range s.Tasks {
		runs[task.Slot] = runs[task.Slot] || task.Observed == taskstate.Running && task.Desired == taskstate.Running
		if !task.Ended() && !task.Held() {
			tasks[task.Slot]++
		}
	}
	var down uint64
	for slot := range s.Service.GetSpec().GetReplicated().GetReplicas() {
		if !runs[slot+1] {
			down++
		}
		if tasks[slot+1] > 1 && !startsFirst {
			t.Fatalf("slot %d has two tasks under stop-first", slot+1)
		}
	}
	if most := r.Policy.GetParallelism(); down > 0 && startsFirst || most > 0 && down > most {
		t.Fatalf("%d slots have no running task, with %v", down, r.Policy)
	}
}

// TestMovesEndAndLeaveTheServiceAsItWas also holds if tasks fail on their next node, whatever the policies of the service are.
func TestMovesEndAndLeaveTheServiceAsItWas(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s, made := drawMoves(t), 0
		moves := len(s.Service.GetMoves())
		for steps := 0; len(s.Service.GetMoves()) > 0; steps++ {
			if steps == 200 || s.Service.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_UPDATING {
				t.Fatalf("after %d steps: %v, want that the moves end without a pause", steps, s.Service)
			}
			stepMoves(t, &s, &made)
			checkCapacity(t, s)
		}
		for range 4 {
			stepMoves(t, &s, &made)
		}
		on := make(map[id.ID]int)
		for _, task := range s.Tasks {
			if task.Observed == taskstate.Running {
				on[task.Node]++
			}
		}
		service := s.Service
		if service.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_COMPLETED || service.GetTarget() != 1 || service.GetPrevious() != 7 {
			t.Errorf("service %v, want that it has its revisions and no update", service)
		}
		if want := fmt.Sprintf("%d of %d tasks moved", on[nodeN(3)], moves); !strings.HasPrefix(service.GetUpdate().GetMessage(), want) {
			t.Errorf("message %q, want %q", service.GetUpdate().GetMessage(), want)
		}
		if message := service.GetUpdate().GetMessage(); strings.Contains(message, " tasks moved: ") != (on[nodeN(3)] < moves) {
			t.Errorf("message %q, want a failed task exactly if a task has not moved", message)
		}
		if want := service.GetSpec().GetReplicated().GetReplicas(); uint64(on[nodeN(1)]+on[nodeN(3)]) != want {
			t.Errorf("running tasks by node: %v, want %d on the old and the next node", on, want)
		}
	})
}
