package orchestrate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const second = int64(time.Second)

// epoch is the current time of the plans in these tests.
var epoch = time.Unix(1_000_000, 0)

func taskN(n int) id.ID { return id.ID{0: 9, 15: byte(n)} }
func nodeN(n int) id.ID { return id.ID{0: 1, 15: byte(n)} }

// newTask returns a task of revision 1 that has run on node 1 for a long time.
func newTask(n int, slot uint64, change ...func(*Task)) Task {
	t := Task{ID: taskN(n), Node: nodeN(1), Revision: 1, Slot: slot, CreatedIndex: uint64(n),
		Desired: taskstate.Running, Observed: taskstate.Running,
		CreatedAt: epoch.UnixNano() - 3600*second, DesiredAt: epoch.UnixNano() - 3600*second, ObservedAt: epoch.UnixNano() - 3500*second}
	for _, c := range change {
		c(&t)
	}
	return t
}

func hostLost(t *Task)                       { t.HostLost = true }
func on(n int) func(*Task)                   { return func(t *Task) { t.Node = nodeN(n) } }
func nowhere(t *Task)                        { t.Node, t.Observed = id.ID{}, taskstate.Pending }
func desired(s taskstate.State) func(*Task)  { return func(t *Task) { t.Desired = s } }
func observed(s taskstate.State) func(*Task) { return func(t *Task) { t.Observed = s } }
func revision(n uint64) func(*Task)          { return func(t *Task) { t.Revision = n } }
func observedAgo(seconds int64) func(*Task) {
	return func(t *Task) { t.ObservedAt = epoch.UnixNano() - seconds*second }
}

// createdDuringUpdate sets the creation time to the start of an update one minute ago.
func createdDuringUpdate(t *Task) {
	t.CreatedAt, t.DesiredAt = epoch.UnixNano()-30*second, epoch.UnixNano()-30*second
	t.ObservedAt = epoch.UnixNano() - 20*second
}

// failedAttempt makes t a task of the update that has failed.
func failedAttempt(t *Task) {
	createdDuringUpdate(t)
	t.Revision, t.Observed = 2, taskstate.Failed
}

func stoppedJustNow(t *Task) { t.Desired, t.DesiredAt = taskstate.Shutdown, epoch.UnixNano()-second }

// replaced marks a task that ended by itself as replaced.
func replaced(t *Task) { t.Desired, t.DesiredAt = taskstate.Shutdown, t.ObservedAt+second }

// svc returns a service of revision 1.
func svc(replicas uint64, change ...func(*modelv1.Service)) *modelv1.Service {
	s := &modelv1.Service{Current: 1, Target: 1, Spec: &modelv1.ServiceSpec{
		Mode:    &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: replicas}},
		Restart: &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ANY, Delay: 5 * second},
		Update:  &modelv1.UpdateConfig{Parallelism: 1, Monitor: 5 * second},
	}}
	for _, c := range change {
		c(s)
	}
	return s
}

func global(s *modelv1.Service) { s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}} }

func restart(p *modelv1.RestartPolicy) func(*modelv1.Service) {
	return func(s *modelv1.Service) { s.Spec.Restart = p }
}

// updating returns an option for a service whose update to revision 2 began a minute ago.
func updating(change ...func(*modelv1.UpdateConfig)) func(*modelv1.Service) {
	return func(s *modelv1.Service) {
		s.Previous, s.Target = 1, 2
		s.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING, StartedAt: epoch.UnixNano() - 60*second}
		for _, c := range change {
			c(s.Spec.Update)
		}
	}
}

func action(f modelv1.FailureAction) func(*modelv1.UpdateConfig) {
	return func(c *modelv1.UpdateConfig) { c.FailureAction = f }
}
func monitored(seconds int64) func(*modelv1.UpdateConfig) {
	return func(c *modelv1.UpdateConfig) {
		c.Wait, c.Monitor = modelv1.UpdateWait_UPDATE_WAIT_MONITORED, seconds*second
	}
}
func startFirst(c *modelv1.UpdateConfig) { c.Order = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST }

// show formats an answer for comparison, for example "1: stop 3, make r2".
func show(r Result) string {
	var out []string
	for _, plan := range r.Slots {
		var parts []string
		for _, u := range plan.Updates {
			word := map[taskstate.State]string{0: "mark", taskstate.Running: "take", taskstate.Shutdown: "stop", taskstate.Remove: "remove"}[u.Desired]
			parts = append(parts, fmt.Sprint(word, " ", u.Task[15]))
		}
		if plan.Create != 0 {
			word := map[modelv1.TaskRole]string{roleHeld: "hold", roleOverlapping: "overlap"}[plan.Role]
			parts = append(parts, fmt.Sprint(cmp.Or(word, "make"), " r", plan.Create))
		}
		at := fmt.Sprint(plan.Slot)
		if !plan.Node.IsZero() {
			at = fmt.Sprint("node ", plan.Node[15])
		}
		out = append(out, at+": "+strings.Join(parts, ", "))
	}
	return strings.Join(out, "; ")
}

func nodes(change ...func(*Node)) map[id.ID]Node {
	out := make(map[id.ID]Node)
	for n := 1; n <= 3; n++ {
		node := Node{ID: nodeN(n), Name: fmt.Sprint("dev", n), State: modelv1.NodeState_NODE_STATE_READY, Availability: modelv1.Availability_AVAILABILITY_ACTIVE}
		if n <= len(change) && change[n-1] != nil {
			change[n-1](&node)
		}
		out[node.ID] = node
	}
	return out
}

func down(n *Node)    { n.State = modelv1.NodeState_NODE_STATE_DOWN }
func unknown(n *Node) { n.State = modelv1.NodeState_NODE_STATE_UNKNOWN }
func drain(n *Node)   { n.Availability = modelv1.Availability_AVAILABILITY_DRAIN }
func pause(n *Node)   { n.Availability = modelv1.Availability_AVAILABILITY_PAUSE }
func full(n *Node)    { n.Condition = "has a full disk" }

func TestPlan(t *testing.T) {
	t.Parallel()
	const proven = modelv1.UpdateState_UPDATE_STATE_UPDATING // the plan stores that a new task has passed its monitoring
	onFailure := &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE, Delay: 5 * second}
	none := &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE}
	twice := &modelv1.RestartPolicy{Delay: 5 * second, MaxAttempts: 2}
	for _, tt := range []struct {
		name  string
		svc   *modelv1.Service
		tasks []Task
		nodes map[id.ID]Node
		want  string
		// wake is in seconds from now; 0 means never.
		wake int64
		// state is the expected update state, if the plan changes it.
		state modelv1.UpdateState
	}{
		{name: "new service gets all slots, lowest first", svc: svc(3), want: "1: make r1; 2: make r1; 3: make r1"},
		{name: "complete service needs no change", svc: svc(2), tasks: []Task{newTask(1, 1), newTask(2, 2)}},
		{name: "missing slot is filled first", svc: svc(3), tasks: []Task{newTask(1, 1), newTask(3, 3)}, want: "2: make r1"},
		{name: "scale down removes the highest slots", svc: svc(1), tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 3)}, want: "2: remove 2; 3: remove 3"},
		{name: "scale down prefers a slot that does not run", svc: svc(1), tasks: []Task{newTask(1, 1, observed(taskstate.Starting)), newTask(2, 2)}, want: "1: remove 1"},
		{name: "removed slot loses its history", svc: svc(0), tasks: []Task{newTask(1, 1, desired(taskstate.Shutdown), observed(taskstate.Failed)), newTask(2, 1)}, want: "1: remove 1, remove 2"},
		{name: "scale up waits for the task that still stops in the slot", svc: svc(2), tasks: []Task{newTask(1, 1), newTask(2, 2, desired(taskstate.Remove))}},
		{name: "removed service loses all tasks", svc: svc(2, func(s *modelv1.Service) { s.Removing = true }), tasks: []Task{newTask(1, 1), newTask(2, 2)}, want: "1: remove 1; 2: remove 2"},

		{name: "failed task is replaced after the restart delay", svc: svc(1), tasks: []Task{newTask(1, 1, observed(taskstate.Failed), observedAgo(5))}, want: "1: make r1, stop 1"},
		{name: "failed task is not replaced before the restart delay", svc: svc(1), tasks: []Task{newTask(1, 1, observed(taskstate.Failed), observedAgo(2))}, wake: 3},
		{name: "task lost by a reboot is replaced immediately", svc: svc(1), tasks: []Task{newTask(1, 1, observed(taskstate.Failed), observedAgo(0), hostLost)}, want: "1: make r1, stop 1"},
		{name: "task lost by a reboot is replaced under restart policy none", svc: svc(1, restart(none)), tasks: []Task{newTask(1, 1, observed(taskstate.Failed), observedAgo(0), hostLost)}, want: "1: make r1, stop 1"},
		{name: "completed task is replaced under restart policy any", svc: svc(1), tasks: []Task{newTask(1, 1, observed(taskstate.Complete))}, want: "1: make r1, stop 1"},
		{name: "completed task is not replaced under on-failure", svc: svc(1, restart(onFailure)), tasks: []Task{newTask(1, 1, observed(taskstate.Complete))}},
		{name: "rejected task is replaced under on-failure", svc: svc(1, restart(onFailure)), tasks: []Task{newTask(1, 1, observed(taskstate.Rejected))}, want: "1: make r1, stop 1"},
		{name: "failed task is not replaced under none", svc: svc(1, restart(none)), tasks: []Task{newTask(1, 1, observed(taskstate.Failed))}},
		{name: "lost task is replaced under none", svc: svc(1, restart(none)), tasks: []Task{newTask(1, 1)}, nodes: nodes(down), want: "1: make r1, stop 1"},
		{name: "task is replaced below the maximum of attempts", svc: svc(1, restart(twice)), want: "1: make r1, stop 2", tasks: []Task{
			newTask(1, 1, observed(taskstate.Failed), desired(taskstate.Shutdown), observedAgo(3600)), newTask(2, 1, observed(taskstate.Failed))}},
		{name: "task is not replaced after the maximum of attempts", svc: svc(1, restart(twice)), tasks: []Task{
			newTask(1, 1, observed(taskstate.Failed), desired(taskstate.Shutdown), observedAgo(3600)),
			newTask(2, 1, observed(taskstate.Failed), desired(taskstate.Shutdown), observedAgo(3600)), newTask(3, 1, observed(taskstate.Failed))}},
		{name: "attempts of an older revision do not count", svc: svc(1, restart(twice), func(s *modelv1.Service) { s.Current, s.Target = 2, 2 }), want: "1: make r2, stop 3", tasks: []Task{
			newTask(1, 1, observed(taskstate.Failed), desired(taskstate.Shutdown), observedAgo(3600)),
			newTask(2, 1, observed(taskstate.Failed), desired(taskstate.Shutdown), observedAgo(3600)), newTask(3, 1, revision(2), observed(taskstate.Failed))}},
		{name: "failure before the restart window does not count", want: "1: make r1, stop 3",
			svc: svc(1, restart(&modelv1.RestartPolicy{Delay: 5 * second, MaxAttempts: 2, Window: 60 * second})), tasks: []Task{
				newTask(1, 1, observed(taskstate.Failed), desired(taskstate.Shutdown), observedAgo(3700)),
				newTask(2, 1, observed(taskstate.Failed), desired(taskstate.Shutdown), observedAgo(3620)), newTask(3, 1, observed(taskstate.Failed), observedAgo(3600))}},
		{name: "lost task does not count as an attempt", svc: svc(1, restart(twice)), want: "1: make r1, stop 3", tasks: []Task{
			newTask(1, 1, observed(taskstate.Orphaned), desired(taskstate.Shutdown), observedAgo(3600)),
			newTask(2, 1, observed(taskstate.Failed), desired(taskstate.Shutdown), observedAgo(3600)), newTask(3, 1, observed(taskstate.Failed))}},

		{name: "unknown node keeps its task", svc: svc(1), tasks: []Task{newTask(1, 1)}, nodes: nodes(unknown)},
		{name: "task on a down node is replaced immediately", svc: svc(1), tasks: []Task{newTask(1, 1)}, nodes: nodes(down), want: "1: make r1, stop 1"},
		{name: "task on a removed node is replaced immediately", svc: svc(1), tasks: []Task{newTask(1, 1, on(7))}, want: "1: make r1, stop 1"},
		{name: "stopping task on a down node does not delay its replacement", svc: svc(1), tasks: []Task{newTask(1, 1, desired(taskstate.Shutdown))}, nodes: nodes(down), want: "1: make r1"},
		{name: "replaced task stays shut down when its node returns", svc: svc(1), tasks: []Task{newTask(1, 1, desired(taskstate.Shutdown)), newTask(2, 1, on(2))}},
		{name: "drain stops the task first", svc: svc(1), tasks: []Task{newTask(1, 1)}, nodes: nodes(drain), want: "1: stop 1"},
		{name: "drain replaces the stopped task without delay", svc: svc(1), tasks: []Task{newTask(1, 1, desired(taskstate.Shutdown), observed(taskstate.Shutdown), observedAgo(0))}, nodes: nodes(drain), want: "1: make r1"},
		{name: "paused node keeps its running task", svc: svc(1), tasks: []Task{newTask(1, 1)}, nodes: nodes(pause)},
		{name: "node with a condition keeps its running task", svc: svc(1), tasks: []Task{newTask(1, 1)}, nodes: nodes(full)},
		{name: "node with a condition keeps its starting task", svc: svc(1), tasks: []Task{newTask(1, 1, observed(taskstate.Starting))}, nodes: nodes(full)},
		{name: "task that has not started on a node with a condition is replaced immediately", svc: svc(1), tasks: []Task{newTask(1, 1, isStuck, observed(taskstate.Ready))}, nodes: nodes(full), want: "1: make r1, stop 1"},
		{name: "stopping task that has not started there is replaced immediately", svc: svc(1), tasks: []Task{newTask(1, 1, isStuck, observed(taskstate.Preparing), desired(taskstate.Shutdown))}, nodes: nodes(full), want: "1: make r1"},
		{name: "running task on a node with a condition stops before its replacement", svc: svc(1), tasks: []Task{newTask(1, 1, desired(taskstate.Shutdown))}, nodes: nodes(full)},
		{name: "drained node with a condition stops its running task", svc: svc(1), tasks: []Task{newTask(1, 1)}, nodes: nodes(func(n *Node) { full(n); drain(n) }), want: "1: stop 1"},
		{name: "of two tasks in a slot the more advanced one stays", svc: svc(1), tasks: []Task{newTask(1, 1, observed(taskstate.Starting)), newTask(2, 1)}, want: "1: stop 1"},

		{name: "update starts with one slot", svc: svc(2, func(s *modelv1.Service) { s.Target = 2 }), tasks: []Task{newTask(1, 1), newTask(2, 2)},
			want: "1: stop 1", state: modelv1.UpdateState_UPDATE_STATE_UPDATING},
		{name: "update waits until the old task has ended", svc: svc(2, mayStopLast, updating()), tasks: []Task{newTask(1, 1, desired(taskstate.Shutdown)), newTask(2, 2)}},
		{name: "update creates the new task", svc: svc(2, mayStopLast, updating()), tasks: []Task{newTask(1, 1, desired(taskstate.Shutdown), observed(taskstate.Shutdown)), newTask(2, 2)}, want: "1: make r2"},
		{name: "update waits until the new task runs", svc: svc(2, mayStopLast, updating()), tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate, observed(taskstate.Preparing)), newTask(2, 2)}},
		{name: "update continues with the next slot", svc: svc(2, updating()), tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate), newTask(2, 2)}, want: "2: stop 2", state: proven},
		{name: "update waits for the delay", svc: svc(2, updating(func(c *modelv1.UpdateConfig) { c.Delay = 30 * second })), tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate), newTask(2, 2)}, wake: 10, state: proven},
		{name: "monitored update waits for the monitoring period", svc: svc(2, updating(monitored(30))), tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate), newTask(2, 2)}, wake: 10},
		{name: "update waits for the longer of delay and monitoring period", svc: svc(2, updating(monitored(15), func(c *modelv1.UpdateConfig) { c.Delay = 20 * second })), tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate), newTask(2, 2)}, want: "2: stop 2", state: proven},
		{name: "update with failure action continue does not wait for monitoring", svc: svc(2, mayStopLast, updating(monitored(30), action(modelv1.FailureAction_FAILURE_ACTION_CONTINUE))),
			tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate), newTask(2, 2)}, want: "2: stop 2", wake: 10},
		{name: "except for the last task of the former revision", svc: svc(2, updating(monitored(30), action(modelv1.FailureAction_FAILURE_ACTION_CONTINUE))),
			tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate), newTask(2, 2)}, wake: 10},
		{name: "slot on a node with a condition is updated last", svc: svc(2, updating()), tasks: []Task{newTask(1, 1), newTask(2, 2, on(2))}, nodes: nodes(full), want: "2: stop 2"},
		{name: "slot on a node with a condition is updated", svc: svc(2, updating()), tasks: []Task{newTask(1, 1), newTask(2, 2, revision(2), createdDuringUpdate, on(2))}, nodes: nodes(full), want: "1: stop 1", state: proven},
		{name: "stopping task on a node with a condition does not delay other nodes", svc: svc(2, mayStopLast, updating()), tasks: []Task{newTask(1, 1, desired(taskstate.Shutdown)), newTask(2, 2, on(2))}, nodes: nodes(full), want: "2: stop 2"},
		{name: "stopping task on a node with a condition delays slots on such nodes", svc: svc(2, mayStopLast, updating()), tasks: []Task{newTask(1, 1, desired(taskstate.Shutdown)), newTask(2, 2)}, nodes: nodes(full)},
		{name: "slot without a running task is updated first", svc: svc(2, mayStopLast, updating()), tasks: []Task{newTask(1, 1), newTask(2, 2, observed(taskstate.Preparing))}, want: "2: stop 2"},
		{name: "pending task is updated last, without waiting", svc: svc(2, mayStopLast, updating(func(c *modelv1.UpdateConfig) { c.Parallelism = 2 })),
			tasks: []Task{newTask(1, 1, nowhere), newTask(2, 2)}, want: "1: stop 1, make r2; 2: stop 2"},
		{name: "parallelism 0 updates all slots together", svc: svc(3, updating(func(c *modelv1.UpdateConfig) { c.Parallelism = 0 })), tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 3)}, want: "1: stop 1; 2: stop 2; 3: stop 3"},
		{name: "start-first creates the new task", svc: svc(2, updating(startFirst)), tasks: []Task{newTask(1, 1), newTask(2, 2)}, want: "1: overlap r2"},
		{name: "start-first keeps the old task until the new one runs", svc: svc(2, updating(startFirst)), tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, revision(2), createdDuringUpdate, observed(taskstate.Starting))}},
		{name: "start-first keeps the old task while the new one has no node", svc: svc(1, updating(startFirst)), tasks: []Task{newTask(1, 1), newTask(3, 1, revision(2), createdDuringUpdate, nowhere)}},
		{name: "a change to stop-first ends the waiting new tasks, and old ones up to the parallelism", svc: svc(2, updating()), want: "1: stop 1, stop 3; 2: stop 4", tasks: []Task{
			newTask(1, 1), newTask(2, 2), newTask(3, 1, revision(2), createdDuringUpdate, nowhere), newTask(4, 2, revision(2), createdDuringUpdate, nowhere)}},
		{name: "after a change to stop-first, a slot with a failed attempt counts while its old task stops", svc: svc(2, mayStopLast, updating(action(modelv1.FailureAction_FAILURE_ACTION_CONTINUE))),
			tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(2, 2), newTask(3, 1, failedAttempt, replaced), newTask(4, 2, failedAttempt, replaced)}},
		{name: "and while its new task starts", svc: svc(2, mayStopLast, updating(action(modelv1.FailureAction_FAILURE_ACTION_CONTINUE))), tasks: []Task{
			newTask(1, 1, stoppedJustNow, observed(taskstate.Shutdown), observedAgo(0)), newTask(2, 2), newTask(3, 1, failedAttempt, replaced), newTask(4, 2, failedAttempt, replaced),
			newTask(5, 1, revision(2), observed(taskstate.Starting), func(t *Task) { t.CreatedAt = epoch.UnixNano() })}},
		{name: "a change to stop-first keeps the old task beside a new one that starts", svc: svc(1, updating()), tasks: []Task{newTask(1, 1), newTask(3, 1, revision(2), createdDuringUpdate, observed(taskstate.Starting))}},
		{name: "start-first stops the old task when the new one runs", svc: svc(2, updating(startFirst)), tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, revision(2), createdDuringUpdate)}, want: "1: stop 1"},
		{name: "last task is monitored", svc: svc(1, updating(func(c *modelv1.UpdateConfig) { c.Monitor = 30 * second })), tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate)}, wake: 10},
		{name: "update completes after the monitoring period", svc: svc(1, updating()), tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate)}, state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "update completes after surplus slots are removed", svc: svc(1, updating()), tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate), newTask(2, 2)}, want: "2: remove 2", state: proven},
		{name: "start-first update completes after the old task is stopped", svc: svc(1, updating(startFirst)), nodes: nodes(nil, down),
			tasks: []Task{newTask(1, 1, on(2)), newTask(2, 1, revision(2), createdDuringUpdate)}, want: "1: stop 1"},
		{name: "start-first update waits for another attempt after a failure", svc: svc(1, updating(startFirst, action(modelv1.FailureAction_FAILURE_ACTION_CONTINUE))), tasks: []Task{newTask(1, 1),
			newTask(2, 1, revision(2), createdDuringUpdate, observed(taskstate.Failed), replaced),
			newTask(3, 1, revision(2), createdDuringUpdate, observed(taskstate.Starting))}},
		{name: "update without slots completes immediately", svc: svc(0, updating()), state: modelv1.UpdateState_UPDATE_STATE_COMPLETED},
		{name: "failure pauses the update", svc: svc(2, updating()), tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate, observed(taskstate.Failed)), newTask(2, 2)},
			state: modelv1.UpdateState_UPDATE_STATE_PAUSED, want: "1: make r2, stop 1"},
		{name: "completed task counts as a failure under restart policy any", svc: svc(2, updating()), tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate, observed(taskstate.Complete)), newTask(2, 2)},
			state: modelv1.UpdateState_UPDATE_STATE_PAUSED, want: "1: make r2, stop 1"},
		{name: "failure ratio allows some failures", svc: svc(2, mayStopLast, updating(func(c *modelv1.UpdateConfig) { c.MaxFailureRatio = 0.5 })),
			tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate, observed(taskstate.Failed)), newTask(2, 2)}, want: "1: make r2, stop 1; 2: stop 2"},
		{name: "failure action continue continues the update", svc: svc(2, mayStopLast, updating(action(modelv1.FailureAction_FAILURE_ACTION_CONTINUE))),
			tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate, observed(taskstate.Failed)), newTask(2, 2)}, want: "1: make r2, stop 1; 2: stop 2"},
		{name: "failure before the update does not count", svc: svc(2, mayStopLast, updating()), want: "1: make r2, stop 1",
			tasks: []Task{newTask(1, 1, observed(taskstate.Failed)), newTask(2, 2)}},
		{name: "failure action rollback starts a rollback", svc: svc(2, updating(action(modelv1.FailureAction_FAILURE_ACTION_ROLLBACK))),
			tasks: []Task{newTask(1, 1, revision(2), createdDuringUpdate, observed(taskstate.Failed)), newTask(2, 2)},
			state: modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED, want: "1: make r1, stop 1"},
		{name: "paused update replaces ended tasks with their own revision", svc: svc(3, updating(), func(s *modelv1.Service) { s.Update.State = modelv1.UpdateState_UPDATE_STATE_PAUSED }),
			tasks: []Task{newTask(1, 1), newTask(2, 2, desired(taskstate.Shutdown), observed(taskstate.Shutdown)), newTask(3, 3, revision(2), observed(taskstate.Failed))},
			want:  "2: make r1; 3: make r2, stop 3"},
		{name: "continued update begins where the new task failed before the pause", svc: svc(2, mayStopLast, restart(none), updating()),
			tasks: []Task{newTask(1, 1, revision(2), observed(taskstate.Failed)), newTask(2, 2)}, want: "1: make r2, stop 1"},
		{name: "continued update does not wait for the restart delay", svc: svc(1, restart(&modelv1.RestartPolicy{Delay: 100 * second}), updating()),
			tasks: []Task{newTask(1, 1, revision(2), observed(taskstate.Failed), observedAgo(61))}, want: "1: make r2, stop 1"},
		{name: "continued start-first update begins where the new task failed before the pause", svc: svc(2, restart(none), updating(startFirst)),
			tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 1, revision(2), observed(taskstate.Failed))}, want: "1: overlap r2, stop 3"},
		{name: "continued update leaves a new task that completed before the pause", svc: svc(2, mayStopLast, restart(onFailure), updating()),
			tasks: []Task{newTask(1, 1, revision(2), observed(taskstate.Complete)), newTask(2, 2)}, want: "2: stop 2", state: proven},
		{name: "completed task is updated like others", svc: svc(1, restart(onFailure), updating()), tasks: []Task{newTask(1, 1, observed(taskstate.Complete))}, want: "1: make r2, stop 1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			if tt.nodes == nil {
				tt.nodes = nodes()
			}
			before := proto.CloneOf(tt.svc)
			got := Plan(Situation{Service: tt.svc, Tasks: tt.tasks, Nodes: tt.nodes, Now: epoch})
			if s := show(got); sorted(s) != sorted(tt.want) {
				t.Errorf("plan %q, want %q", s, tt.want)
			}
			want := time.Time{}
			if tt.wake != 0 {
				want = epoch.Add(time.Duration(tt.wake) * time.Second)
			}
			if !got.Wake.Equal(want) {
				t.Errorf("wakes at %v, want %v", got.Wake, want)
			}
			if s := got.Service.GetUpdate().GetState(); s != tt.state {
				t.Errorf("update %v (%s), want %v", s, got.Service.GetUpdate().GetMessage(), tt.state)
			}
			if !proto.Equal(before, tt.svc) {
				t.Error("Plan changed its input service")
			}
		})
	}
}

// sorted sorts the parts of each move, because their order is not part of the plan.
func sorted(plan string) string {
	moves := strings.Split(plan, "; ")
	for i, m := range moves {
		at, parts, _ := strings.Cut(m, ": ")
		list := strings.Split(parts, ", ")
		slices.Sort(list)
		moves[i] = at + ": " + strings.Join(list, ", ")
	}
	return strings.Join(moves, "; ")
}

func TestViolatedConstraintIsTheReason(t *testing.T) {
	t.Parallel()
	got := Plan(Situation{Service: svc(1), Tasks: []Task{newTask(1, 1)}, Nodes: nodes(), Now: epoch,
		ViolatedConstraint: func(uint64, id.ID) string { return "node.role==manager" }})
	if len(got.Slots) != 1 || len(got.Slots[0].Updates) != 1 || got.Slots[0].Create != 0 {
		t.Fatalf("plan %q", show(got))
	}
	if why, want := got.Slots[0].Updates[0].Reason, "node dev1 no longer satisfies node.role==manager"; why != want {
		t.Errorf("reason %q, want %q", why, want)
	}
}

func TestGlobalServiceSlots(t *testing.T) {
	t.Parallel()
	global := svc(0, func(s *modelv1.Service) { s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}} })
	for _, tt := range []struct {
		name  string
		tasks []Task
		nodes map[id.ID]Node
		want  string
	}{
		{name: "one task per node", nodes: nodes(), want: "node 1: make r1; node 2: make r1; node 3: make r1"},
		{name: "no new tasks on unavailable nodes", nodes: nodes(unknown, pause, drain)},
		{name: "unknown and paused nodes keep their tasks, a drained node does not", nodes: nodes(unknown, pause, drain),
			tasks: []Task{newTask(1, 0), newTask(2, 0, on(2)), newTask(3, 0, on(3))}, want: "node 3: remove 3"},
		{name: "task of a down node is not replaced elsewhere", nodes: nodes(down),
			tasks: []Task{newTask(1, 0), newTask(2, 0, on(2)), newTask(3, 0, on(3))}, want: "node 1: stop 1"},
		{name: "node with a condition keeps its task, started or not", nodes: nodes(full, full, full),
			tasks: []Task{newTask(1, 0), newTask(2, 0, on(2), observed(taskstate.Preparing))}},
		{name: "node that missed an update is updated later", nodes: nodes(), want: "node 1: stop 1",
			tasks: []Task{newTask(1, 0, revision(7)), newTask(2, 0, on(2), revision(7)), newTask(3, 0, on(3))}},
		{name: "returned node gets a new task after the old one has ended", nodes: nodes(),
			tasks: []Task{newTask(1, 0, desired(taskstate.Shutdown), observed(taskstate.Shutdown)), newTask(2, 0, on(2)), newTask(3, 0, on(3), desired(taskstate.Shutdown))}, want: "node 1: make r1"},
	} {
		if got := show(Plan(Situation{Service: global, Tasks: tt.tasks, Nodes: tt.nodes, Now: epoch})); got != tt.want {
			t.Errorf("%s: plan %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestGlobalServiceTriesAgainAfterAnUpdate: node 1 accepted no task during a start-first update,
// and the first new task there failed after it.
func TestGlobalServiceTriesAgainAfterAnUpdate(t *testing.T) {
	t.Parallel()
	global := svc(0, updating(startFirst), func(s *modelv1.Service) {
		s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		s.Current, s.Update.State = 2, modelv1.UpdateState_UPDATE_STATE_COMPLETED
	})
	for _, tt := range []struct {
		endedAgo int64
		want     string
		wake     time.Time
	}{
		{endedAgo: 2, wake: epoch.Add(3 * time.Second)},
		{endedAgo: 5, want: "node 1: overlap r2, stop 4"},
	} {
		got := Plan(Situation{Service: global, Nodes: nodes(), Now: epoch, Tasks: []Task{
			newTask(1, 0), newTask(2, 0, on(2), revision(2)), newTask(3, 0, on(3), revision(2)),
			newTask(4, 0, revision(2), createdDuringUpdate, observed(taskstate.Failed), observedAgo(tt.endedAgo))}})
		if s := show(got); sorted(s) != sorted(tt.want) || !got.Wake.Equal(tt.wake) {
			t.Errorf("%d s after the failure: plan %q, wakes at %v; want %q, %v", tt.endedAgo, s, got.Wake, tt.want, tt.wake)
		}
	}
}

func refusedIf(refused bool) string {
	if refused {
		return "has no room"
	}
	return ""
}

func TestGlobalServiceSkipsNodesThatRefuseItsTasks(t *testing.T) {
	t.Parallel()
	// Node 1 accepts no task of revision 2, and node 3 has no room for a first one.
	refused := func(revision uint64, node id.ID, first bool) string {
		return refusedIf(revision == 2 && (node == nodeN(1) || node == nodeN(3) && first))
	}
	for _, tt := range []struct {
		name  string
		svc   *modelv1.Service
		tasks []Task
		want  string
		state modelv1.UpdateState
	}{
		{name: "new service", svc: svc(0, global, func(s *modelv1.Service) { s.Current, s.Target = 2, 2 }), want: "node 2: make r2"},
		{name: "update of the other nodes, while a new node gets the revision that fits", svc: svc(0, global, updating()), want: "node 2: stop 2; node 3: make r1",
			tasks: []Task{newTask(1, 0), newTask(2, 0, on(2))}},
		{name: "end of the update", svc: svc(0, global, updating()), state: modelv1.UpdateState_UPDATE_STATE_COMPLETED,
			tasks: []Task{newTask(1, 0), newTask(2, 0, on(2), revision(2), createdDuringUpdate)}},
		{name: "failed task", svc: svc(0, global, func(s *modelv1.Service) { s.Current, s.Target = 2, 2 }),
			tasks: []Task{newTask(1, 0, revision(2), observed(taskstate.Failed)), newTask(2, 0, on(2), revision(2))}},
		{name: "failed task of a revision that the node still accepts", svc: svc(0, global, func(s *modelv1.Service) { s.Current, s.Target = 2, 2 }), want: "node 1: make r1, stop 1",
			tasks: []Task{newTask(1, 0, observed(taskstate.Failed)), newTask(2, 0, on(2), revision(2))}},
		{name: "failed task on a full node", svc: svc(0, global, func(s *modelv1.Service) { s.Current, s.Target = 2, 2 }), want: "node 3: make r2, stop 3",
			tasks: []Task{newTask(2, 0, on(2), revision(2)), newTask(3, 0, on(3), revision(2), observed(taskstate.Failed))}},
	} {
		got := Plan(Situation{Service: tt.svc, Tasks: tt.tasks, Nodes: nodes(), Now: epoch, Refusal: refused})
		if s := show(got); sorted(s) != sorted(tt.want) || got.Service.GetUpdate().GetState() != tt.state {
			t.Errorf("%s: plan %q, update %v; want %q, %v", tt.name, s, got.Service.GetUpdate().GetState(), tt.want, tt.state)
		}
	}
}

func TestGlobalServiceThatFitsNoNodeIsComplete(t *testing.T) {
	t.Parallel()
	global := svc(0, updating(), func(s *modelv1.Service) { s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}} })
	got := Plan(Situation{Service: global, Nodes: nodes(), Now: epoch,
		ViolatedConstraint: func(uint64, id.ID) string { return "node.labels.disk==ssd" }})
	if s := show(got); s != "" {
		t.Errorf("plan %q, want no tasks", s)
	}
	if s, want := got.Service.GetUpdate().GetState(), modelv1.UpdateState_UPDATE_STATE_COMPLETED; s != want {
		t.Errorf("update %v, want %v", s, want)
	}
}

func TestRollBack(t *testing.T) {
	t.Parallel()
	s := svc(2, func(s *modelv1.Service) { s.Current, s.Target, s.Previous = 2, 2, 1 })
	if err := RollBack(s, epoch.UnixNano()-60*second); err != nil {
		t.Fatal(err)
	}
	if s.GetTarget() != 1 || s.GetPrevious() != 2 {
		t.Errorf("target %d, previous %d, want 1 and 2", s.GetTarget(), s.GetPrevious())
	}
	s.Spec.Rollback = &modelv1.UpdateConfig{Parallelism: 1, FailureAction: modelv1.FailureAction_FAILURE_ACTION_ROLLBACK}
	got := Plan(Situation{Service: s, Nodes: nodes(), Now: epoch, Tasks: []Task{
		newTask(1, 1, createdDuringUpdate, observed(taskstate.Failed)), newTask(2, 2, revision(2))}})
	if st := got.Service.GetUpdate().GetState(); st != modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED {
		t.Errorf("failed rollback is %v, want paused", st)
	}
	if !Resume(got.Service, epoch.UnixNano()) || got.Service.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED {
		t.Errorf("resumed rollback is %v, want it started", got.Service.GetUpdate())
	}
	if err := RollBack(svc(1), 0); err == nil || !strings.Contains(err.Error(), "no previous revision") {
		t.Errorf("RollBack without a previous revision = %v, want an error", err)
	}
}

// TestFailedUpdateReturnsToTheTargetOfARollback: an operator leaves revision 2, and updates the service before all tasks have
// revision 1 again.
func TestFailedUpdateReturnsToTheTargetOfARollback(t *testing.T) {
	t.Parallel()
	s := svc(2, func(s *modelv1.Service) { s.Current, s.Target, s.Previous, s.LastRevision = 2, 2, 1, 2 })
	if err := RollBack(s, epoch.UnixNano()-90*second); err != nil {
		t.Fatal(err)
	}
	Revise(s, 3, epoch.UnixNano()-60*second)
	s.Spec.Update.FailureAction = modelv1.FailureAction_FAILURE_ACTION_ROLLBACK
	got := Plan(Situation{Service: s, Nodes: nodes(), Now: epoch, Tasks: []Task{
		newTask(1, 1, revision(3), createdDuringUpdate, observed(taskstate.Failed)), newTask(2, 2, revision(2))}})
	if u := got.Service.GetUpdate(); u.GetState() != modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED || got.Service.GetTarget() != 1 {
		t.Errorf("after the failure, the service has target %d and update %v, want a rollback to 1", got.Service.GetTarget(), u)
	}
}
