package reconcile

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A TaskMove is the move of a task to another node.
type TaskMove struct {
	Task *store.Task
	To   id.ID
}

// Balance returns the moves after which no task of the services would have a better place on another
// node, by service and slot. For each service whose tasks stay, skipped has the reason. Package
// orchestrate makes the moves, see orchestrate.MoveTasks.
func (p *Preview) Balance(services []id.ID) (moves []TaskMove, skipped map[id.ID]string) {
	groups := make(map[id.ID]*schedule.Group)
	skipped = make(map[id.ID]string)
	for _, x := range services {
		svc := p.round.snap.Service(x)
		if reason := p.round.whyFixed(x, svc); reason != "" {
			skipped[x] = reason
			continue
		}
		sp := p.round.plannerOf(x)
		sp.plan(sp.situation(&outcome{})) // finds the nodes on which its tasks fail
		groups[x] = sp.groupInSlot(svc.GetTarget(), 1)
	}
	planned := make(map[serviceOnNode][]id.ID)
	for _, m := range p.round.scheduler().Balance(groups) {
		from := serviceOnNode{m.Service, m.From}
		planned[from] = append(planned[from], m.To)
	}
	for from, to := range planned {
		for i, t := range p.round.movable(from)[:len(to)] {
			moves = append(moves, TaskMove{t, to[i]})
		}
	}
	slices.SortFunc(moves, func(a, b TaskMove) int {
		return cmp.Or(id.Compare(a.Task.Service, b.Task.Service), cmp.Compare(a.Task.Slot, b.Task.Slot))
	})
	return moves, skipped
}

// A serviceOnNode identifies the tasks of a service on a node.
type serviceOnNode struct{ service, node id.ID }

// movable returns the running tasks of a service on a node, the newest first: their clients lose least.
func (r *round) movable(at serviceOnNode) (tasks []*store.Task) {
	for t := range r.snap.TasksByNode(at.node) {
		if t.Service == at.service && t.HoldsReplica() {
			tasks = append(tasks, t)
		}
	}
	slices.SortFunc(tasks, func(a, b *store.Task) int {
		return cmp.Or(cmp.Compare(b.CreatedIndex, a.CreatedIndex), id.Compare(a.ID, b.ID))
	})
	return tasks
}

// whyFixed returns why the tasks of a service stay on their nodes, or "" if they can move.
func (r *round) whyFixed(service id.ID, svc *modelv1.Service) string {
	update := rollout.Of(svc)
	running := uint64(r.snap.ServiceCount(service).Running) //nolint:gosec // never negative
	switch {
	case svc == nil, svc.GetRemoving():
		return "it is being removed"
	case servicemode.IsJob(svc.GetSpec()):
		return "it is a job"
	case servicemode.HasNodeSlots(svc.GetSpec()):
		return "it is global"
	case update.Paused:
		return "its update is paused"
	case update.AwaitsPromotion:
		return "its canaries wait for a promotion"
	case update.InProgress, svc.GetCurrent() != svc.GetTarget():
		return "it is being updated"
	case hasMount(r.snap, service, svc.GetTarget(), needsLocalVolume),
		len(NewFollower(r.snap, svc).Volumes(svc.GetTarget(), 1)) > 0:
		return "it has data in a volume of its node"
	case r.plannerOf(service).storageDependsOnSlot(svc.GetTarget()):
		return "its cluster volume would have to move"
	case running < svc.GetSpec().GetReplicated().GetReplicas():
		return "not all of its tasks run" // the update would wait for them
	case running > 0 && running <= svc.GetSpec().GetMinAvailable():
		return "it has no more tasks than its --min-available"
	}
	for t := range r.snap.TasksByService(service) {
		if t.HoldsReplica() && (t.Held() || r.mustLeave(t)) {
			return "one of its tasks is leaving its node"
		}
	}
	return ""
}

// needsLocalVolume reports whether a task reads or writes a volume through m whose data does not follow it to another node.
func needsLocalVolume(m *modelv1.Mount) bool {
	return volumespec.IsLocal(m) && !volumespec.IsCache(m) || volumespec.IsPinned(m)
}
