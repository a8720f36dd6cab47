package reconcile

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
)

// Blocked returns why t keeps running on a node that it must leave: for the minimum of its service, or as the last available task.
// Otherwise it returns "".
func (p *Preview) Blocked(t *store.Task) string {
	if p.round.snap.Service(t.Service).GetSpec().GetReplicated() == nil || !p.round.mustLeave(t) {
		return ""
	}
	reasons, known := p.blocked[t.Service]
	if !known {
		tasks, why := orchestrate.BlockedTasks(p.round.plannerOf(t.Service).situation(&outcome{}))
		reasons = make(map[id.ID]string, len(tasks))
		for _, x := range tasks {
			reasons[x] = why
		}
		p.blocked[t.Service] = reasons
	}
	return reasons[t.ID]
}

// LowestAvailable is [orchestrate.LowestAvailable] for a service. Tasks that share a single cluster volume always leave at once.
func (p *Preview) LowestAvailable(service id.ID, d orchestrate.Departure) (lowest uint64, ok bool) {
	sp := p.round.plannerOf(service)
	used := make(map[id.ID]bool)
	for t := range sp.snap.TasksByNode(d.Node) {
		if t.Service != service || !runsNow(t) {
			continue
		}
		for _, volume := range t.ClusterVolumes {
			d.AtOnce = d.AtOnce || used[volume] && isSingle(sp.snap.ClusterVolume(volume))
			used[volume] = true
		}
	}
	return orchestrate.LowestAvailable(sp.situation(&outcome{}), d)
}
