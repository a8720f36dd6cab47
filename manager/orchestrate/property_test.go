package orchestrate

import (
	"cmp"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// drawSituation draws an arbitrary state, including states that no plan produces.
func drawSituation(t *rapid.T) Situation {
	s := svc(uint64(rapid.IntRange(0, 6).Draw(t, "replicas")))
	s.Target = uint64(rapid.IntRange(1, 3).Draw(t, "target"))
	s.Previous = uint64(rapid.IntRange(0, 2).Draw(t, "previous"))
	s.Spec.Update = &modelv1.UpdateConfig{
		Parallelism:     uint64(rapid.IntRange(0, 3).Draw(t, "parallelism")),
		Delay:           int64(rapid.IntRange(0, 1).Draw(t, "delay")) * 10 * second,
		FailureAction:   modelv1.FailureAction(rapid.IntRange(0, 3).Draw(t, "action")),
		Order:           modelv1.UpdateOrder(rapid.IntRange(0, 2).Draw(t, "order")),
		Wait:            modelv1.UpdateWait(rapid.IntRange(0, 2).Draw(t, "wait")),
		Monitor:         int64(rapid.IntRange(0, 1).Draw(t, "monitor")) * 10 * second,
		MaxFailureRatio: float64(rapid.IntRange(0, 2).Draw(t, "ratio")) / 2,
	}
	s.Spec.Rollback = proto.CloneOf(s.Spec.Update)
	s.Spec.Restart = &modelv1.RestartPolicy{
		Condition:   modelv1.RestartCondition(rapid.IntRange(0, 3).Draw(t, "condition")),
		Delay:       int64(rapid.IntRange(0, 1).Draw(t, "restart delay")) * 10 * second,
		MaxAttempts: uint64(rapid.IntRange(0, 2).Draw(t, "attempts")),
	}
	if state := modelv1.UpdateState(rapid.IntRange(0, 6).Draw(t, "state")); state != 0 {
		s.Update = &modelv1.UpdateStatus{State: state, StartedAt: epoch.UnixNano() - 60*second}
	}
	s.Removing = rapid.IntRange(0, 9).Draw(t, "removing") == 0
	if rapid.IntRange(0, 4).Draw(t, "global") == 0 {
		s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
	}
	s.Spec.Exclusive = s.Spec.GetGlobal() == nil && rapid.IntRange(0, 3).Draw(t, "exclusive") == 0
	full := nodeN(rapid.IntRange(1, 12).Draw(t, "full node"))
	out := Situation{Service: s, Nodes: make(map[id.ID]Node), Now: epoch,
		Refusal: func(revision uint64, node id.ID, first bool) string {
			return refusedIf(node == full && (first || revision == 3))
		}}
	out.Holds, out.TrustsProof = rapid.Bool().Draw(t, "holds"), rapid.Bool().Draw(t, "trusts a proof")
	for n := 1; n <= 4; n++ {
		if rapid.IntRange(0, 7).Draw(t, "absent") > 0 {
			out.Nodes[nodeN(n)] = Node{ID: nodeN(n), Name: "dev",
				State:        modelv1.NodeState(rapid.IntRange(1, 3).Draw(t, "node state")),
				Availability: modelv1.Availability(rapid.IntRange(0, 3).Draw(t, "availability")),
				Condition:    rapid.SampledFrom([]string{"", "", "", "has a full disk"}).Draw(t, "node condition")}
		}
	}
	states := []taskstate.State{taskstate.Assigned, taskstate.Preparing, taskstate.Starting, taskstate.Running, taskstate.Running, taskstate.Running,
		taskstate.Complete, taskstate.Shutdown, taskstate.Failed, taskstate.Rejected, taskstate.Orphaned}
	desiredStates := []taskstate.State{taskstate.Running, taskstate.Running, taskstate.Shutdown, taskstate.Remove}
	for n := range rapid.IntRange(0, 14).Draw(t, "tasks") {
		task := newTask(n+1, uint64(rapid.IntRange(1, 7).Draw(t, "slot")), on(rapid.IntRange(1, 5).Draw(t, "on")),
			revision(uint64(rapid.IntRange(1, 3).Draw(t, "revision"))), observed(rapid.SampledFrom(states).Draw(t, "observed")),
			desired(rapid.SampledFrom(desiredStates).Draw(t, "desired")))
		if rapid.Bool().Draw(t, "new") {
			createdDuringUpdate(&task)
		}
		if s.GetSpec().GetGlobal() != nil {
			task.Slot = 0
		} else if rapid.IntRange(0, 5).Draw(t, "nowhere") == 0 {
			nowhere(&task)
		}
		if task.Observed >= taskstate.Starting && rapid.IntRange(0, 3).Draw(t, "withdrawn") == 0 {
			isWithdrawn(&task)
		}
		task.MayRun = s.Spec.GetExclusive() && !taskstate.Terminal(task.Observed) && !task.Node.IsZero() && rapid.Bool().Draw(t, "may run")
		out.Tasks = append(out.Tasks, task)
	}
	return out
}

func firstDesired(role modelv1.TaskRole) taskstate.State {
	if role == roleHeld {
		return taskstate.Ready
	}
	return taskstate.Running
}

// applyUpdate changes a task as the store would.
func applyUpdate(t *Task, u TaskUpdate, now int64) {
	if u.Desired == taskstate.Running {
		t.Role = roleIncumbent
	}
	if u.Desired > t.Desired {
		t.Desired, t.DesiredAt = u.Desired, now
	}
	t.Reason = cmp.Or(u.Reason, t.Reason)
	t.Interrupted = (t.Interrupted || u.Interrupted) && (t.Observed != taskstate.Running || !t.Wanted())
}

// soundNode returns the node for new tasks. A global service gets no slot there.
func soundNode(s *modelv1.Service) Node {
	n := Node{ID: nodeN(9), Name: "sound", State: modelv1.NodeState_NODE_STATE_READY}
	if s.GetSpec().GetGlobal() != nil {
		pause(&n)
	}
	return n
}

// applyPlan applies the answer to the situation, as the store would.
func applyPlan(s *Situation, r Result, made *int) {
	at := make(map[id.ID]int)
	for i, t := range s.Tasks {
		at[t.ID] = i
	}
	for _, plan := range r.Slots {
		for _, u := range plan.Updates {
			applyUpdate(&s.Tasks[at[u.Task]], u, s.Now.UnixNano())
		}
		if plan.Create != 0 {
			*made++
			node := plan.Node
			if node.IsZero() {
				node = nodeN(9) // a usable node
			}
			s.Tasks = append(s.Tasks, Task{ID: taskN(100 + *made), Node: node, Revision: plan.Create, Slot: plan.Slot,
				CreatedIndex: uint64(1000 + *made), Desired: firstDesired(plan.Role), Observed: taskstate.Assigned, Role: plan.Role, Memory: plan.Memory, Interrupted: plan.Interrupted,
				CreatedAt: s.Now.UnixNano(), DesiredAt: s.Now.UnixNano(), ObservedAt: s.Now.UnixNano(), MayRun: s.Service.GetSpec().GetExclusive()})
		}
	}
	if r.Service != nil {
		s.Service = r.Service
	}
	s.Nodes[nodeN(9)] = soundNode(s.Service)
}

// TestPlanInvariants checks the invariants of Plan on random situations.
func TestPlanInvariants(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := drawSituation(t)
		s.Nodes[nodeN(9)] = soundNode(s.Service)
		before := make(map[id.ID]Task)
		for _, task := range s.Tasks {
			before[task.ID] = task
		}
		sound := func(task Task) bool { // may run, as far as the managers know
			if s.Service.GetSpec().GetExclusive() {
				return task.MayRun
			}
			n, ok := s.Nodes[task.Node]
			unstarted := n.Condition != "" && task.Observed < taskstate.Starting
			return !taskstate.Terminal(task.Observed) && ok && n.State != modelv1.NodeState_NODE_STATE_DOWN && !unstarted
		}
		answer := Plan(s)
		removes, news, voluntary := 0, 0, 0
		for _, plan := range answer.Slots {
			blocked, history := false, false
			for _, task := range before {
				if task.Slot == plan.Slot && (plan.Node.IsZero() || plan.Node == task.Node) {
					history = history || task.Desired < taskstate.Remove
					blocked = blocked || sound(task)
				}
			}
			for _, u := range plan.Updates {
				task := before[u.Task]
				if u.Desired <= task.Desired {
					t.Errorf("desired state of task %v becomes %v after %v, want a later state", u.Task, u.Desired, task.Desired)
				}
				if u.Desired == taskstate.Remove {
					removes++
				}
				if u.Desired == taskstate.Shutdown && taskstate.Available(task.Observed, task.Readiness) && u.Reason == "" && task.Revision != s.Service.GetTarget() && !slotStaysAvailable(s, task) {
					voluntary++
				}
			}
			if plan.Create != 0 && !history && plan.Node.IsZero() {
				news++
			}
			first := s.Service.GetSpec().GetUpdate().GetOrder() == modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST && !s.Service.GetSpec().GetExclusive()
			if plan.Create != 0 && plan.Role != roleHeld && blocked && !first {
				t.Errorf("slot %d gets a task while another may be running: %s", plan.Slot, show(answer))
			}
		}
		if removes > 0 && news > 0 {
			t.Errorf("the plan removes and adds slots: %s", show(answer))
		}
		if par := s.Service.GetSpec().GetUpdate().GetParallelism(); answer.Service == nil && par > 0 && voluntary > int(par) {
			t.Errorf("update stops %d running tasks, want at most %d: %s", voluntary, par, show(answer))
		}
		if !answer.Wake.IsZero() && !answer.Wake.After(s.Now) {
			t.Errorf("wake time %v, want a later time than now", answer.Wake)
		}
		rounds, made := 0, 0
		for ; answer.Service != nil || len(answer.Slots) > 0; rounds++ {
			if rounds == 5 {
				t.Fatalf("the plan is not empty after 5 rounds: %s", show(answer))
			}
			applyPlan(&s, answer, &made)
			answer = Plan(s)
		}
		checkSettled(t, s)
	})
}

// slotStaysAvailable reports whether a task of the target revision runs in the slot of task. Then
// the slot stays available if task stops.
func slotStaysAvailable(s Situation, task Task) bool {
	for _, o := range s.Tasks {
		if o.Slot == task.Slot && o.ID != task.ID && taskstate.Available(o.Observed, o.Readiness) && o.Desired <= taskstate.Running {
			return true
		}
	}
	return false
}

// checkSettled checks that the slots are complete if the plan is empty.
func checkSettled(t *rapid.T, s Situation) {
	if s.Service.GetSpec().GetGlobal() != nil || s.Service.GetRemoving() {
		return
	}
	slots, live := make(map[uint64]bool), make(map[uint64]int)
	for _, task := range s.Tasks {
		if task.Desired == taskstate.Remove {
			if !taskstate.Terminal(task.Observed) && !task.Node.IsZero() {
				slots[task.Slot] = true // may be needed again, and waits
			}
			continue
		}
		slots[task.Slot] = true
		if task.Desired <= taskstate.Running && !taskstate.Terminal(task.Observed) {
			live[task.Slot]++
		}
	}
	want := int(s.Service.GetSpec().GetReplicated().GetReplicas())
	if len(slots) < want {
		t.Errorf("%d slots, want %d", len(slots), want)
	}
	if len(live) > want {
		t.Errorf("%d slots with a task that should run, want at most %d", len(live), want)
	}
	for slot, n := range live {
		if n > 2 {
			t.Errorf("slot %d has %d tasks that should run, want at most 2", slot, n)
		}
	}
}

// BenchmarkPlan plans 10,000 replicas: once with no tasks, and once with all tasks
// running.
func BenchmarkPlan(b *testing.B) {
	for _, bb := range []struct {
		name  string
		tasks int
	}{{"empty", 0}, {"satisfied", 10_000}} {
		b.Run(bb.name, func(b *testing.B) {
			tasks := make([]Task, bb.tasks)
			for i := range tasks {
				tasks[i] = newTask(1, uint64(i+1), on(1+i%3))
				tasks[i].ID = id.New()
			}
			s := svc(10_000)
			ns := nodes()
			b.ReportAllocs()
			for b.Loop() {
				if got := Plan(Situation{Service: s, Tasks: tasks, Nodes: ns, Now: time.Unix(1e6, 0)}); len(got.Slots) != 10_000-bb.tasks {
					b.Fatal(len(got.Slots))
				}
			}
		})
	}
}
