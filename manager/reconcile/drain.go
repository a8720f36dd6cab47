package reconcile

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// mustLeave reports whether t has not ended, and its node is drained or does not satisfy its constraints.
func (r *round) mustLeave(t *store.Task) bool {
	f := r.nodes[t.Node]
	return f != nil && !t.Terminal() && (f.drained() || r.evictingConstraint(revision{t.Service, t.Revision}, t.Node) != "")
}

func (f *nodeFacts) drained() bool {
	return f.place.Availability == modelv1.Availability_AVAILABILITY_DRAIN
}

// prospect returns whether a node takes a task of a revision in a slot. t has the slot, and has ended or must leave its node.
func (sp *servicePlanner) prospect(t *store.Task, number uint64) orchestrate.Prospect {
	key := sp.refusalKey(number, t.Slot)
	best, known := sp.prospects[key]
	if known {
		return best
	}
	g, candidates := sp.requirements(number, t.Slot)
	best = orchestrate.NoNode
	for _, node := range candidates {
		if f := sp.nodes[node]; f.drained() || f.pending {
			continue
		}
		cause, _ := sp.scheduler().Cause(g, node)
		if cause == schedule.None {
			best = orchestrate.HasNode
			break
		}
		if !slices.Contains(lastingCauses, cause) {
			best = orchestrate.NoRoom
		}
	}
	sp.prospects[key] = best
	return best
}

// lastingCauses are those for which a task is not meant for a node.
var lastingCauses = []schedule.Cause{
	schedule.ViolatedConstraint, schedule.NoDevice, schedule.OtherPlatform, schedule.OtherVolume, schedule.VolumeInUse, schedule.OtherTopology,
}

// leaving returns the result for orchestrate.Situation.Leaving.
func (r *round) leaving(node id.ID) orchestrate.Prospect {
	best, known := r.leavingNodes[node]
	if known {
		return best
	}
	for t := range r.snap.TasksByNode(node) {
		switch {
		case t.Held() || !r.mustLeave(t):
		case t.Run != 0:
			best = max(best, orchestrate.NoRoom)
		case t.Slot != 0:
			sp := r.plannerOf(t.Service)
			best = max(best, orchestrate.BestProspect(sp.service, t.Revision, func(number uint64) orchestrate.Prospect { return sp.prospect(t, number) }))
		}
	}
	r.leavingNodes[node] = best
	return best
}
