package reconcile

import (
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Neighbor is a service of which one task is to run on the same node as the tasks of others. The state need not have it yet.
type Neighbor struct {
	Service  *modelv1.Service
	Template *modelv1.TaskTemplate
}

// group returns the requirements of a task of n. It leaves out invalid constraints, for which admission refuses the service later.
func (n Neighbor) group(snap *store.Snapshot) schedule.Group {
	r := &modelv1.Revision{Template: n.Template, FeatureLevel: featurelevel.OfTemplate(n.Template)}
	g, _ := schedule.GroupOf(id.Of(n.Service.GetId()), r, snap.TeamOf(n.Service.GetSpec().GetName()))
	return g
}

// CanShareNode reports whether a node could run a task of each neighbor if it were ready and idle. A neighbor that no node suits
// yet does not count, because its node can still join or get a label.
func CanShareNode(snap *store.Snapshot, neighbors []Neighbor) bool {
	var nodes []schedule.Node
	for n := range snap.Nodes() {
		nodes = append(nodes, schedule.NodeOf(n))
	}
	suitsNode := func(g schedule.Group) bool {
		return slices.ContainsFunc(nodes, func(n schedule.Node) bool { return g.Suits(&n) })
	}
	var groups []schedule.Group
	for _, n := range neighbors {
		if g := n.group(snap); suitsNode(g) {
			groups = append(groups, g)
		}
	}
	return len(groups) < 2 || suitsNode(schedule.Together(groups[0], groups[1:]...))
}

// PlaceTogether returns a node that has room for a task of each neighbor now, or zero. The service x is one of them, and its
// spread applies. The tasks take room from those of later calls.
func (p *Preview) PlaceTogether(x id.ID, neighbors []Neighbor) id.ID {
	var others []schedule.Group
	for _, n := range neighbors {
		if id.Of(n.Service.GetId()) != x {
			others = append(others, n.group(p.round.snap))
		}
	}
	g := schedule.Together(*p.round.group(revision{x, p.round.snap.Service(x).GetTarget()}), others...)
	if nodes := p.round.scheduler().Place(&g, 1).Nodes; len(nodes) > 0 {
		return nodes[0]
	}
	return id.ID{}
}
