package reconcile

import (
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// dataNodeAttempts is the number of failures on the node with the data after which a slot tries other nodes, if the last two
// were rejections.
const dataNodeAttempts = 5

// placeWithData places the task of r on the node with the local volumes of its slot, or lets it wait for that node. It returns
// false if the slot has no such node, or the node cannot run the task.
func (sp *servicePlanner) placeWithData(number uint64, r placementRequest, o *outcome) (placement, bool) {
	if !slices.ContainsFunc(sp.template(number).GetContainer().GetMounts(), hasLastingData) {
		return placement{}, false
	}
	g, tasks := new(*sp.group(revision{sp.id, number})), slotTasks(sp.snap, sp.id, slotKey{slot: r.slot})
	data := lastData(sp.snap, number, tasks)
	f := sp.nodes[data.Node]
	if f == nil || sp.keepsRejecting(data.Node, number, tasks) && sp.hasUntriedNode(g) {
		return placement{}, false
	}
	g.DataNode = data.Node
	old, last := sp.predecessorOf(g, r), sp.predecessor(sp.id, slotKey{slot: r.slot}, true)
	fitsAfterLast := last != nil && last.Node == data.Node && sp.scheduler().AcceptsInPlaceOf(g, *last)
	reason, lacksResources := sp.scheduler().Refusal(g, data.Node)
	switch {
	case reason == "", fitsAfterLast && r.held:
		sp.vacate(g, old)
		return sp.placeOn(g, number, data.Node, old, o), true
	case fitsAfterLast:
		if n, shortage := sp.startable(number, 1, o); n == 0 {
			return placement{reason: shortage}, true
		}
		if sp.scheduler().PlaceWithPredecessor(g, data.Node) {
			return placement{node: data.Node, attachments: sp.attach(sp.templateNetworks(number))}, true
		}
		reason += ", until the former task has stopped; an update needs the order stop-first"
	case !sp.awaitsRecovery(g, f, last, o):
		return placement{}, false
	}
	reason = phrase.VolumeOn(data.Volume, f.plan.Name) + ", which " + reason
	o.addRefusal(schedule.Outcome{Reason: reason, LacksResources: lacksResources})
	return placement{reason: reason}, true
}

// awaitsRecovery reports whether a task waits for the node with its data. It does while that node is not connected, and while
// it has a condition that is new, or beside which last, the former task of the slot, goes on.
func (sp *servicePlanner) awaitsRecovery(g *schedule.Group, f *nodeFacts, last *schedule.Predecessor, o *outcome) bool {
	n, until := f.place, time.Unix(0, f.faultySince).Add(sickness.StuckAfter)
	if !f.startsNothing() {
		return g.AwaitsContact(n)
	}
	if until.After(sp.now) {
		o.wakeAt(until)
	} else if last == nil || !last.Wanted {
		return false
	}
	n.Condition = 0
	return g.Refusal(&n) == "" || g.AwaitsContact(n)
}

// crowdsData returns the result for orchestrate.Situation.CrowdsData.
func (sp *servicePlanner) crowdsData(task id.ID) bool {
	t := sp.snap.Task(task)
	if len(LocalVolumes(sp.snap, t)) == 0 || sp.mustLeave(t) {
		return false
	}
	g := *sp.group(revision{sp.id, sp.service.GetTarget()})
	g.DataNode, g.MaxPerNode = t.Node, 0 // both tasks count as one replica
	_, lacksResources := sp.scheduler().Refusal(&g, t.Node)
	return lacksResources
}

// keepsRejecting reports whether the last task of a revision was rejected, after node had used up its attempts. tasks are those of one slot.
func (sp *servicePlanner) keepsRejecting(node id.ID, number uint64, tasks []*store.Task) bool {
	read := make([]slot.Task, len(tasks))
	for i, t := range tasks {
		read[i] = sp.planTask(t)
	}
	new(slot.Reader).Read(read) // infers the memory below feature level 4
	for _, t := range slices.Backward(read) {
		if t.Revision != number || t.Node.IsZero() {
			continue
		}
		return t.Observed == taskstate.Rejected && !t.RegistryUnreachable && slices.ContainsFunc(t.Memory.GetFailures(), func(f *modelv1.TaskFailures) bool {
			usedUp := f.GetCount()+1 >= dataNodeAttempts || slot.Expired(f, t.ObservedAt) // a long restart delay resets the count
			return idOf(f.GetNode()) == node && f.GetRejected() && usedUp
		})
	}
	return false
}

// hasUntriedNode reports whether a node without failures accepts a task of the group. Otherwise the fault is probably in the
// service, and the task must be with its data when the fault ends.
func (sp *servicePlanner) hasUntriedNode(g *schedule.Group) bool {
	for node := range sp.nodes {
		if reason, _ := sp.scheduler().Refusal(g, node); reason == "" && g.LastChoices[node] == 0 {
			return true
		}
	}
	return false
}
