package orchestrate

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Task contains the fields of a task that planning needs. Times are Unix nanoseconds of
// log time.
type Task struct {
	ID, Node id.ID
	Revision uint64
	Slot     uint64
	// Run is the number of the job's run that the task belongs to.
	Run          uint64
	CreatedIndex uint64
	Desired      taskstate.State
	Observed     taskstate.State
	CreatedAt    int64
	DesiredAt    int64
	ObservedAt   int64
	// RanAt is the time at which the task began to run, or 0.
	RanAt  int64
	Memory *modelv1.SlotMemory
	// Reason is that of the last TaskUpdate that had one, or why the task waits for a node.
	Reason string
	// Role is UNSPECIFIED for a task from below feature level 4. Plan then infers role and memory.
	Role modelv1.TaskRole
	// HostLost is true if the task ended because its host rebooted. This does not count
	// as a failure, and the successor starts without a restart delay.
	HostLost bool
	// Interrupted is true if planned work has stopped this task or one before it, and no task has served in the slot since.
	Interrupted bool
	// MayRun is true for a task of an exclusive service that has not ended, until the leases of its node have.
	MayRun bool
	// Withdrawn is true if the task must not start on its node, because the pin that it was placed for has ended.
	Withdrawn bool

	inferred bool // the store has no role and no memory
	class    taskClass
	// stopReason is why the task is lost or evicted, or must leave its node. It is empty for the others.
	stopReason string
}

const (
	roleIncumbent   = modelv1.TaskRole_TASK_ROLE_INCUMBENT
	roleHeld        = modelv1.TaskRole_TASK_ROLE_HELD
	roleOverlapping = modelv1.TaskRole_TASK_ROLE_OVERLAPPING
)

// taskClass is the planner's classification of a task. A plan shuts a task down by changing its class to evicted.
type taskClass uint8

const (
	dead     taskClass = iota // ended, or will never be placed
	lost                      // its node is Down or removed, or has a condition and did not start it
	stopping                  // desired state is past RUNNING, not ended yet
	evicted                   // must shut down: its node drains or does not satisfy the constraints
	live                      // should run, and is on a usable node or not placed yet
)

// wanted reports whether no plan has shut t down. A task that ended by itself is wanted until it is replaced.
func (t *Task) wanted() bool { return t.Desired <= taskstate.Running }

func (t *Task) ended() bool { return taskstate.Terminal(t.Observed) }
func (t *Task) held() bool  { return t.Role == roleHeld }

// The following methods are false for nil.

func (t *Task) live() bool   { return t != nil && t.class == live }
func (t *Task) placed() bool { return t.live() && !t.Node.IsZero() }
func (t *Task) runs() bool   { return t.live() && t.Observed == taskstate.Running }

// leaves reports whether t runs until it has a successor on another node.
func (t *Task) leaves() bool { return t.live() && t.stopReason != "" }

// endedByItself reports whether t ended before a manager asked it to stop. The state SHUTDOWN
// proves such a request, also if package dispatch made it because the container must never
// run again. Log time can stand still, so both times can be equal.
func (t *Task) endedByItself() bool {
	if t == nil || !t.ended() || t.Observed == taskstate.Orphaned || t.Observed == taskstate.Shutdown || t.HostLost {
		return false
	}
	return t.wanted() || t.ObservedAt <= t.DesiredAt
}

// serves reports whether t runs on a node that confirms it.
func (p *planner) serves(t *Task) bool { return t.runs() && p.Nodes[t.Node].ready() }

// classify returns the class of t and its stopReason.
func (p *planner) classify(t *Task) (taskClass, string) {
	switch {
	case t.ended(), t.Node.IsZero() && !t.wanted():
		return dead, ""
	case t.Node.IsZero():
		return live, ""
	}
	n, member := p.Nodes[t.Node]
	fault := p.nodeFault(t, n, member)
	exclusive := p.Service.GetSpec().GetExclusive()
	switch {
	case exclusive && !t.MayRun:
		return lost, "the lease of its node has ended"
	case fault != "" && (!exclusive || t.held()):
		return lost, fault
	case !t.wanted():
		return stopping, ""
	case fault != "":
		return evicted, fault + ": its successor starts when its container has surely ended"
	case t.Withdrawn:
		return evicted, "its volume was unpinned before it started"
	}
	why := p.leaveReason(t, n)
	if why != "" && !p.lingers(t, n) {
		return evicted, why
	}
	return live, why
}

// nodeFault returns why the node of t may never report its end, or "". member is false if n is not part of the cluster.
// A global service has no other node for a task, so it waits for a node with a condition.
func (p *planner) nodeFault(t *Task, n Node, member bool) string {
	switch {
	case !member:
		return "its node was removed from the cluster"
	case n.down():
		return "node " + n.Name + " is down"
	case n.Condition != "" && t.Observed < taskstate.Starting && !p.global():
		return "node " + n.Name + " " + n.Condition
	}
	return ""
}
