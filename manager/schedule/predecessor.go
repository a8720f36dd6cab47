package schedule

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
)

// A Predecessor is a task on the board that ends before its successor starts, so both can use the same room.
type Predecessor struct {
	Node    id.ID
	Reserve Resources
	// Wanted is the argument with which AddTask has recorded the task.
	Wanted bool
}

// NeedsRoom reports whether the other tasks of a node decide whether it accepts a task of the group.
func (g *Group) NeedsRoom() bool {
	r := g.Reserve
	return g.MaxPerNode > 0 || r.NanoCPUs > 0 || r.MemoryBytes > 0 || len(r.Generic) > 0 || len(r.Ports) > 0
}

// Vacate records that old gets a successor. It then counts for the replicas per node and keeps its reservation, but does
// not count for spreading.
func (b *Board) Vacate(service id.ID, old Predecessor) {
	l := b.byID[old.Node]
	if l == nil {
		return
	}
	if l.tasks--; old.Wanted {
		if l.vacating == nil {
			l.vacating = make(map[id.ID]int)
		}
		l.byService[service]--
		l.vacating[service]++
	}
}

// InPlaceOf calls place while the room of old is free. The caller has called Vacate. place returns the node that it has given
// to one task of the group, or zero. On the same node, both tasks are one replica and reserve the greater of each amount.
func (b *Board) InPlaceOf(g *Group, old Predecessor, place func() id.ID) {
	l := b.byID[old.Node]
	if l == nil {
		place()
		return
	}
	l.used = l.used.minus(old.Reserve)
	if old.Wanted {
		l.vacating[g.Service]--
	}
	kept := old.Reserve
	if place() == old.Node {
		kept = kept.minus(g.Reserve)
	} else if old.Wanted {
		l.vacating[g.Service]++
	}
	for _, f := range reserving {
		f.reserve(&l.used, kept)
	}
}

// RefusalInPlaceOf is Refusal for the node of old after its end, in a service with one task per node.
func (b *Board) RefusalInPlaceOf(g *Group, old Predecessor) (reason string, lacksResources bool) {
	l := b.byID[old.Node]
	if l == nil {
		return b.Refusal(g, old.Node)
	}
	return (&nodeLoad{Node: l.Node, used: l.used.minus(old.Reserve)}).reason(g, filters)
}

// AcceptsInPlaceOf reports whether the node of old accepts a task of the group after the end of old. The caller has not vacated old.
func (b *Board) AcceptsInPlaceOf(g *Group, old Predecessor) bool {
	l := b.byID[old.Node]
	if l == nil {
		return false
	}
	replicas := l.byService[g.Service] + l.vacating[g.Service]
	if old.Wanted {
		replicas--
	}
	return (&nodeLoad{Node: l.Node, used: l.used.minus(old.Reserve), byService: map[id.ID]int{g.Service: replicas}}).accepts(g, filters)
}

// minus returns what r has more than o.
func (r Resources) minus(o Resources) Resources {
	rest := Resources{NanoCPUs: max(0, r.NanoCPUs-o.NanoCPUs), MemoryBytes: max(0, r.MemoryBytes-o.MemoryBytes), Ports: slices.Clone(r.Ports)}
	for _, p := range o.Ports {
		if i := slices.Index(rest.Ports, p); i >= 0 {
			rest.Ports = slices.Delete(rest.Ports, i, i+1)
		}
	}
	if len(r.Generic) > 0 {
		rest.Generic = make(map[string]int64, len(r.Generic))
	}
	for kind, amount := range r.Generic {
		rest.Generic[kind] = max(0, amount-o.Generic[kind])
	}
	return rest
}
