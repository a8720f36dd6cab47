package reconcile

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// preferringImage returns g, or a copy that prefers the nodes with the image of the revision. The copy does so for each slot whose
// last pull has failed, and for one task if the service has lost its only node. Other tasks are spread as usual.
func (sp *servicePlanner) preferringImage(g *schedule.Group, number uint64, requests []placementRequest) *schedule.Group {
	if len(requests) == 0 || !slices.ContainsFunc(sp.tasks, func(t *store.Task) bool { return !t.Node.IsZero() }) {
		return g
	}
	query, failed := imagekey.For(sp.image(number), sp.id), 0
	for _, r := range requests {
		if sp.lastPullFailed(number, r.slot, query) {
			failed++
		}
	}
	failsOver := sp.failsOver(g, requests)
	if failed == 0 && !failsOver {
		return g
	}
	sp.failedOver = true
	g = new(*g)
	g.WithImage, g.NeedImage = make(map[id.ID]bool), max(1, failed)
	var home *modelv1.ImageInventory
	if failsOver {
		home = sp.inventory(sp.replacedNode(requests[0].slot))
	}
	for node := range sp.nodes {
		if query.SameIn(sp.inventory(node), home) {
			g.WithImage[node] = true
		}
	}
	for _, t := range sp.tasks { // for nodes that have not reported their images
		if failed > 0 && (t.RanAt != 0 || t.HadContainer()) && sp.inventory(t.Node) == nil && sp.image(t.Revision) == sp.image(number) {
			g.WithImage[t.Node] = true
		}
	}
	if len(g.LastChoices) < 2 { // the fault of one node must not put two replicas on another one
		for _, t := range sp.tasks {
			if isPlaced(t) && !slices.ContainsFunc(requests, func(r placementRequest) bool { return r.slot == t.Slot }) {
				delete(g.WithImage, t.Node)
			}
		}
	}
	return g
}

func (sp *servicePlanner) image(number uint64) string {
	return sp.template(number).GetContainer().GetImage()
}

// inventory returns the images that a node has reported, or nil if it does not report them.
func (r *round) inventory(node id.ID) *modelv1.ImageInventory {
	if r.inventories == nil {
		r.inventories = make(map[id.ID]*modelv1.ImageInventory, len(r.nodes))
		for n := range r.snap.Nodes() {
			r.inventories[id.Of(n.GetId())] = n.GetDescription().GetImages()
		}
	}
	return r.inventories[node]
}

// lastPullFailed reports whether the last task with the image of the revision in a slot was rejected by a node that lacks the image.
func (sp *servicePlanner) lastPullFailed(number, slot uint64, query imagekey.Query) bool {
	from, _ := slices.BinarySearchFunc(sp.tasks, slot, compareSlot)
	to, _ := slices.BinarySearchFunc(sp.tasks, slot+1, compareSlot)
	for _, t := range slices.Backward(sp.tasks[from:to]) {
		if t.Node.IsZero() || sp.image(t.Revision) != sp.image(number) {
			continue
		}
		if t.Observed != taskstate.Rejected {
			return false
		}
		inventory := sp.inventory(t.Node)
		return t.Detail.GetRegistryUnreachable() || inventory != nil && !query.In(inventory)
	}
	return false
}

// failsOver reports whether the swarm keeps spare images, one of the requests replaces a task on a node that cannot have the next
// one, and the service does not have a task on a node that could.
func (sp *servicePlanner) failsOver(g *schedule.Group, requests []placementRequest) bool {
	if sp.failedOver || len(g.Volumes) > 0 || !keepsSpares(sp.snap) {
		return false
	}
	isGivenUp := func(node id.ID) bool {
		f := sp.nodes[node]
		return !node.IsZero() && (f == nil || f.faulty() || g.Refusal(&f.place) != "")
	}
	continues := func(t *store.Task) bool { return isPlaced(t) && !sp.changed[t.ID] && !isGivenUp(t.Node) }
	leaves := func(r placementRequest) bool { return isGivenUp(sp.replacedNode(r.slot)) }
	return !slices.ContainsFunc(sp.tasks, continues) && slices.ContainsFunc(requests, leaves)
}
