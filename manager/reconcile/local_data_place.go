package reconcile

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// dataNodeAttempts is the number of failures on the node with the data after which a slot tries other nodes, if the last two
// were rejections.
const dataNodeAttempts = 5

// rebootPatience is the time for which a slot waits for the host with its data after a clean shutdown. It then starts elsewhere.
const rebootPatience = 5 * time.Minute

// withDataFirst orders the services of a round. When a node returns, the slots with data there get its room before others do.
func (r *round) withDataFirst(services []id.ID) []id.ID {
	var first, others []id.ID
	for _, x := range services {
		mounts := r.snap.Revision(x, r.snap.Service(x).GetTarget()).GetTemplate().GetContainer().GetMounts()
		if slices.ContainsFunc(mounts, hasLastingData) {
			first = append(first, x)
		} else {
			others = append(others, x)
		}
	}
	return append(first, others...)
}

// placeWithData places the task of r on the node with the local volumes of its slot, or lets it wait for that node. It returns
// false if the slot has no such node, or the node cannot run the task.
func (sp *servicePlanner) placeWithData(number uint64, r placementRequest, o *outcome) (placement, bool) {
	if !slices.ContainsFunc(sp.template(number).GetContainer().GetMounts(), hasLastingData) {
		return placement{}, false
	}
	g, tasks := new(*sp.group(revision{sp.id, number})), slotTasks(sp.snap, sp.id, slotKey{slot: r.slot})
	data, _ := copiesOf(sp.snap, tasks...).localTo(sp.snap, sp.id, number, r.slot).Locate()
	f := sp.nodes[data.Node]
	if f == nil || sp.keepsRejecting(data.Node, number, tasks) && sp.hasUntriedNode(g) {
		return placement{}, false
	}
	g.DataNode = data.Node
	if t := sp.abandoned(tasks); t != nil && !f.rebootsAfter(t) && (f.startsNothing() || sp.startHung(t, data.Node) && sp.hasUntriedNode(g)) {
		return placement{}, false
	}
	old, last := sp.predecessorOf(g, r), sp.predecessor(sp.id, slotKey{slot: r.slot}, true)
	if last == nil {
		last = sp.heldRoom(tasks)
		old = last
	}
	fitsAfterLast := last != nil && last.Node == data.Node && sp.scheduler().AcceptsInPlaceOf(g, *last)
	reason, lacksResources := sp.scheduler().Refusal(g, data.Node)
	switch fits := reason == "" || fitsAfterLast; {
	case fits && f.startsNothing() && slices.ContainsFunc(tasks, sp.staysRunning): // a successor would only get stuck
		reason = cmp.Or(f.plan.Sickness, f.plan.Condition)
	case reason == "", fitsAfterLast && old != nil:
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
	case !g.AcceptsOnReturn(f.place), sp.isLost(f, o):
		return placement{}, false
	}
	reason = phrase.VolumeOn(data.Volume, f.plan.Name) + ", which " + reason
	o.addRefusal(schedule.Outcome{Reason: reason, LacksResources: lacksResources})
	return placement{reason: reason}, true
}

// isLost reports whether a node is down, and no reboot explains that. Otherwise it sets the wake time.
func (sp *servicePlanner) isLost(f *nodeFacts, o *outcome) bool {
	until := time.Unix(0, f.reap.LostSince).Add(rebootPatience)
	if f.place.Stopping && sp.now.Before(until) {
		o.wakeAt(until)
		return false
	}
	return f.reap.Down
}

// abandoned returns the last placed incumbent among tasks, those of one slot, if it is replaced because of its node, or nil.
func (sp *servicePlanner) abandoned(tasks []*store.Task) *store.Task {
	for _, t := range slices.Backward(tasks) {
		if t.Node.IsZero() || t.Held() || t.Role == modelv1.TaskRole_TASK_ROLE_OVERLAPPING {
			continue
		}
		if planned := sp.planTask(t); !planned.Wanted() && t.Reason != "" || planned.Stuck && (sp.changed[t.ID] || !planned.WritesData) {
			return t
		}
		break
	}
	return nil
}

// rebootsAfter reports whether the host shuts down, or has booted since t was given up. That may have repaired it, although
// its condition is still stored.
func (f *nodeFacts) rebootsAfter(t *store.Task) bool {
	return f.place.Stopping || t.Desired > taskstate.Complete && t.DesiredAt < f.rebooted
}

// startHung reports whether the abandoned task t was stuck on node before it ran. No condition shows such a fault.
func (sp *servicePlanner) startHung(t *store.Task, node id.ID) bool {
	return t.Node == node && t.RanAt == 0 && sp.suspects[node] != 0
}

func (sp *servicePlanner) staysRunning(t *store.Task) bool {
	return t.HoldsReplica() && t.Observed == taskstate.Running && !sp.changed[t.ID]
}

// heldRoom returns the room of the held successor among tasks, or nil. A task that restarts meanwhile shares it.
func (sp *servicePlanner) heldRoom(tasks []*store.Task) *schedule.Predecessor {
	for _, t := range tasks {
		if t.Held() && t.HoldsReplica() && !t.Node.IsZero() {
			return &schedule.Predecessor{Node: t.Node, Reserve: sp.group(revision{sp.id, t.Revision}).Reserve, Wanted: true}
		}
	}
	return nil
}

// crowdsData returns the result for orchestrate.Situation.CrowdsData.
func (sp *servicePlanner) crowdsData(task id.ID) bool {
	t := sp.snap.Task(task)
	if len(LocalVolumes(sp.snap, t)) == 0 || sp.mustLeave(t) {
		return false
	}
	needed := copiesOf(sp.snap, t).localTo(sp.snap, sp.id, sp.service.GetTarget(), t.Slot)
	if !slices.ContainsFunc(needed, func(c Copy) bool { return c.used == t.CreatedIndex }) {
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
