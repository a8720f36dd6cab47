package reconcile

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// needsDataPath reports whether the tasks of a revision exchange packets with other nodes: with containers there, or with the
// clients of a port that every node publishes or that a floating address forwards.
func needsDataPath(snap *store.Snapshot, rev revision) bool {
	r := snap.Revision(rev.service, rev.number)
	publishes := len(snap.Service(rev.service).GetSpec().GetPorts()) > 0 || floating.ForwardsTo(snap, rev.service, r)
	return slices.ContainsFunc(r.GetTemplate().GetNetworks(), func(m *modelv1.NetworkMembership) bool {
		network, _ := id.FromBytes(m.GetNetwork()) // the store has checked it
		return publishes || !snap.Network(network).GetSpec().GetIsolated()
	})
}

// NeedsDataPath reports whether t exchanges packets with other nodes.
func NeedsDataPath(snap *store.Snapshot, t *store.Task) bool {
	return needsDataPath(snap, revision{t.Service, t.Revision})
}

// allowsUnreachable reports whether a new task of the slot may go to an unreachable node if no other node takes it. It may not
// while the slot has a running task on a reachable node, because clients would lose that one.
func (sp *servicePlanner) allowsUnreachable(slot uint64) bool {
	return !slices.ContainsFunc(slotTasks(sp.snap, sp.id, slotKey{slot: slot}), func(t *store.Task) bool {
		f := sp.nodes[t.Node]
		isReachable := f != nil && !f.place.Unreachable && !f.reap.Down && t.Node != sp.lost
		return isReachable && t.Run == 0 && t.HoldsReplica() && t.Observed == taskstate.Running
	})
}

func (r *round) isUnreachable(node id.ID) bool {
	f := r.nodes[node]
	return f != nil && f.place.Unreachable
}

// asLastResort returns a copy of g that unreachable nodes accept.
func asLastResort(g *schedule.Group) *schedule.Group {
	g = new(*g)
	g.AllowsUnreachable = true
	return g
}

// lastResort returns a function that places one task of g, also on an unreachable node. It returns the node, or why there is none.
// After the first failure, it does not search again.
func (sp *servicePlanner) lastResort(g *schedule.Group) func() (id.ID, schedule.Outcome) {
	var out schedule.Outcome
	return func() (id.ID, schedule.Outcome) {
		if out.Reason == "" {
			out = sp.scheduler().Place(asLastResort(g), 1)
		}
		return cmp.Or(out.Nodes...), out
	}
}

// isStranded returns the value of orchestrate.Task.Stranded. Tasks with data and exclusive ones stay on their node. So do
// those of jobs: the node reports how they end, so there is no reason to do their work twice.
func (r *round) isStranded(t *store.Task) bool {
	if f := r.nodes[t.Node]; f == nil || !f.strands || t.Terminal() || t.Run != 0 {
		return false
	}
	return NeedsDataPath(r.snap, t) && !WritesData(r.snap, t)
}

// acceptsMove reports whether a running task of a revision may move to a node. The pair can break after the move was planned.
func (sp *servicePlanner) acceptsMove(number uint64, node id.ID) bool {
	return sp.accepts(number, node) && !sp.group(revision{sp.id, number}).Avoids(&sp.nodes[node].place)
}

// placeAroundBrokenPairs places the tasks for which a broken pair changes the choice, and returns their nodes by the index of the
// request. A task goes to a first choice if one accepts it. Otherwise a replacement stays on the node of the task that it replaces,
// because the tasks that it needs may be out of reach from any other node. The caller places the remaining tasks.
func (sp *servicePlanner) placeAroundBrokenPairs(g *schedule.Group, requests []placementRequest) map[int]id.ID {
	if !sp.hasBrokenPairs || !g.NeedsDataPath {
		return nil
	}
	isFirstChoice := func(node id.ID) bool {
		f := sp.nodes[node]
		return f != nil && !g.Avoids(&f.place) && g.LastChoices[node] == 0
	}
	nodes := make(map[int]id.ID)
	var rest []int
	for i, r := range requests { // with a limit of replicas per node, the search below refuses the node of the predecessor
		if node, ok := sp.placeWithPredecessor(r, g, isFirstChoice); ok {
			nodes[i] = node
		} else {
			rest = append(rest, i)
		}
	}
	chosen := sp.scheduler().PlaceOnFirstChoices(g, len(rest))
	for n, i := range rest {
		if n < len(chosen) {
			nodes[i] = chosen[n]
		} else if node, ok := sp.stayInBrokenPair(g, requests[i]); ok {
			nodes[i] = node
		}
	}
	return nodes
}

// stayInBrokenPair places a task on the node of the task that it replaces, if that node is a second choice and accepts the task.
func (sp *servicePlanner) stayInBrokenPair(g *schedule.Group, r placementRequest) (id.ID, bool) {
	node := sp.replacedNode(r.slot)
	if f := sp.nodes[node]; f == nil || !g.Avoids(&f.place) || g.LastChoices[node] != 0 {
		return id.ID{}, false
	}
	if out := sp.scheduler().PlaceOn(g, node); len(out.Nodes) > 0 {
		return node, true
	}
	return sp.placeWithPredecessor(r, g, func(other id.ID) bool { return other == node })
}

// replacedNode returns the node of the task that a new task of the slot replaces: the oldest one that holds the replica, or else
// the last one that had a node. It returns zero for a new slot and for a job.
func (sp *servicePlanner) replacedNode(slot uint64) (node id.ID) {
	for _, t := range slotTasks(sp.snap, sp.id, slotKey{slot: slot}) {
		if t.Node.IsZero() || t.Run != 0 || t.Desired == taskstate.Remove {
			continue
		}
		if node = t.Node; t.HoldsReplica() {
			break
		}
	}
	return node
}
