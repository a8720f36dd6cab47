package orchestrate

import (
	"github.com/skep-project/skep/internal/phrase"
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

// serves reports whether t is available on a node that confirms it.
func (p *planner) serves(t *Task) bool { return t.Available() && p.observes(t) }

// observes reports whether the node of t confirms its state.
func (p *planner) observes(t *Task) bool { return p.Nodes[t.Node].ready() && !t.Unresponsive }

// classify returns the class of t and its stopReason.
func (p *planner) classify(t *Task) (slot.Class, string) {
	switch {
	case t.Ended(), t.Node.IsZero() && !t.Wanted():
		return slot.Dead, ""
	case t.Node.IsZero():
		return slot.Live, ""
	}
	n, member := p.Nodes[t.Node]
	exclusive := p.Service.GetSpec().GetExclusive()
	fault, awaitsEnd := absence(n, member), exclusive
	if p.awaitsReturn(t) {
		fault = ""
	}
	if fault == "" && p.givesUp(t) {
		fault, awaitsEnd = n.fault(), exclusive || t.WritesData && !t.ProgramEnded
	}
	switch {
	case exclusive && !t.MayRun:
		return slot.Lost, "the lease of its node has ended"
	case fault != "" && (!awaitsEnd || t.Held()):
		return slot.Lost, fault
	case !t.Wanted():
		return slot.Stopping, ""
	case fault != "":
		return slot.Evicted, fault + ": its successor starts when its container has surely ended"
	case t.Unpinned:
		return slot.Evicted, "its volume was unpinned before it started"
	case t.Displaced && !p.protects(t):
		return slot.Evicted, "a task on another node needs its cluster volume"
	}
	why := p.leaveReason(t, n)
	if why != "" && !p.lingers(t, n) {
		return slot.Evicted, why
	}
	return slot.Live, why
}

// awaitsReturn reports whether t keeps its slot although its node is Down.
func (p *planner) awaitsReturn(t *Task) bool {
	return p.keeps(t) || p.OutlastsLoss && t.Observed == taskstate.Running && p.Nodes[t.Node].down()
}

// absence returns why a node reports nothing, or "". member is false if n is not part of the cluster.
func absence(n Node, member bool) string {
	switch {
	case !member:
		return phrase.NodeRemoved
	case n.down():
		return "node " + n.Name + " is down"
	}
	return ""
}
