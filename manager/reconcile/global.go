package reconcile

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// refusal returns why a global service starts no new task of a revision on a node, or "", and records the reason. With ownRoom,
// free resources and addresses count too. Otherwise the task must fit in the room of its predecessor.
func (sp *servicePlanner) refusal(number uint64, node id.ID, ownRoom bool, o *outcome) string {
	g, slot := sp.groupInSlot(number, 0), slotKey{node: node}
	reason, lacksResources := "", false
	switch {
	case ownRoom:
		if reason, lacksResources = sp.scheduler().Refusal(g, node); reason == "" {
			_, reason = sp.startable(number, 1, o)
		}
	case !g.NeedsRoom(), servicemode.IsJob(sp.service.GetSpec()), // a run waits for room
		slices.ContainsFunc(sp.inSlot(slot), func(t *store.Task) bool { return t.Revision == number }):
		reason = g.Refusal(&sp.nodes[node].place)
	default:
		reason, lacksResources = sp.scheduler().RefusalInPlaceOf(g, *cmp.Or(sp.predecessor(sp.id, slot, true), &schedule.Predecessor{Node: node}))
	}
	if reason != "" {
		o.refuse(node, reason, lacksResources)
	}
	return reason
}

// refuse records why a node gets no task of a global service.
func (o *outcome) refuse(node id.ID, reason string, lacksResources bool) {
	o.unplaced, o.lacksResources = true, o.lacksResources || lacksResources
	if o.refusals == nil {
		o.refusals = make(map[id.ID]string)
	}
	o.refusals[node] = reason
}

// placeOnOwnNode places the new task of a slot of a global service. A held successor can lack an address.
func (sp *servicePlanner) placeOnOwnNode(plan orchestrate.SlotPlan, o *outcome) placement {
	g := sp.groupInSlot(plan.Create, 0)
	var old *schedule.Predecessor
	if isHeld(plan) {
		old = sp.predecessor(sp.id, slotKey{node: plan.Node}, true)
		sp.vacate(g, old)
	}
	p := sp.placeOn(g, plan.Create, plan.Node, old, o)
	if p.node.IsZero() {
		reason, lacksResources := sp.scheduler().Refusal(g, plan.Node)
		o.refuse(plan.Node, cmp.Or(reason, p.reason), lacksResources)
	}
	sp.takeClusterVolumes(&p, g, 0)
	return p
}

// recordRefusal returns svc with the reason of the first node that gets no new task, or svc itself if that is
// unchanged. A replicated service needs none: its tasks without a node have a reason of their own.
func (sp *servicePlanner) recordRefusal(svc *modelv1.Service, refusals map[id.ID]string) *modelv1.Service {
	text := ""
	if nodes := sortedIDs(refusals); len(nodes) > 0 {
		text = phrase.NoNewTask(sp.nodes[nodes[0]].plan.Name, len(nodes), refusals[nodes[0]])
	}
	if svc.GetRefusal() == text {
		return svc
	}
	svc = proto.CloneOf(svc)
	svc.Refusal = text
	return svc
}
