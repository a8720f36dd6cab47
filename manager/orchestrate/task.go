package orchestrate

import (
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Task contains the fields of a task that planning needs.
type Task = slot.Task

const (
	roleIncumbent   = modelv1.TaskRole_TASK_ROLE_INCUMBENT
	roleHeld        = modelv1.TaskRole_TASK_ROLE_HELD
	roleOverlapping = modelv1.TaskRole_TASK_ROLE_OVERLAPPING
)

// serves reports whether t runs on a node that confirms it.
func (p *planner) serves(t *Task) bool { return t.Runs() && p.Nodes[t.Node].ready() }

// classify returns the class of t and its stopReason.
func (p *planner) classify(t *Task) (slot.Class, string) {
	switch {
	case t.Ended(), t.Node.IsZero() && !t.Wanted():
		return slot.Dead, ""
	case t.Node.IsZero():
		return slot.Live, ""
	}
	n, member := p.Nodes[t.Node]
	fault := p.nodeFault(t, n, member)
	exclusive := p.Service.GetSpec().GetExclusive()
	switch {
	case exclusive && !t.MayRun:
		return slot.Lost, "the lease of its node has ended"
	case fault != "" && (!exclusive || t.Held()):
		return slot.Lost, fault
	case !t.Wanted():
		return slot.Stopping, ""
	case fault != "":
		return slot.Evicted, fault + ": its successor starts when its container has surely ended"
	case t.Withdrawn:
		return slot.Evicted, "its volume was unpinned before it started"
	}
	why := p.leaveReason(t, n)
	if why != "" && !p.lingers(t, n) {
		return slot.Evicted, why
	}
	return slot.Live, why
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
