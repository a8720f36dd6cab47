package display

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Evictions finds the tasks that must leave their nodes. It must not be used concurrently.
type Evictions struct {
	snap   *store.Snapshot
	groups map[*modelv1.Revision]*schedule.Group
}

// NewEvictions returns the evictions of a snapshot.
func NewEvictions(snap *store.Snapshot) *Evictions {
	return &Evictions{snap, make(map[*modelv1.Revision]*schedule.Group)}
}

// MustLeave reports whether t has not ended, and its node is drained or violates its constraints. A node plugin that awaits its
// node stays: it has to unmount the volumes when the node returns.
func (e *Evictions) MustLeave(t *store.Task) bool {
	if t.Terminal() || !e.evicts(e.snap.Node(t.Node), t) {
		return false
	}
	return !AwaitsNode(e.snap, t) || e.snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetCsiNode() == ""
}

// Staying returns the tasks that must leave n and that no plan has stopped yet. n can be a changed copy of the stored node.
func (e *Evictions) Staying(n *modelv1.Node) (tasks []*store.Task) {
	for t := range e.snap.TasksByNode(id.Of(n.GetId())) {
		if t.HoldsReplica() && e.evicts(n, t) {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

func (e *Evictions) evicts(n *modelv1.Node, t *store.Task) bool {
	if n.GetSpec().GetAvailability() == modelv1.Availability_AVAILABILITY_DRAIN {
		return true
	}
	rev := e.snap.Revision(t.Service, t.Revision)
	if n == nil || rev == nil {
		return false
	}
	if e.groups[rev] == nil {
		g, _ := schedule.GroupOf(t.Service, rev, e.snap.TeamOfService(t.Service)) // a constraint that this version cannot read evicts no task
		e.groups[rev] = &g
	}
	if len(e.groups[rev].Constraints) == 0 {
		return false
	}
	node := schedule.NodeOf(n)
	return e.groups[rev].EvictingConstraint(&node) != ""
}
