package orchestrate

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
)

// selectNodeSlots selects a slot on every node that accepts new tasks of a global service, and
// keeps the slots on nodes that may keep their tasks.
func (p *planner) selectNodeSlots() {
	seen := make(map[id.ID]bool, len(p.slots))
	for i := range p.slots {
		s := &p.slots[i]
		seen[s.node] = true
		s.wanted = p.wantsSlot(s)
	}
	p.keepExcludedSlots()
	for node := range p.Nodes {
		if s := (plannedSlot{node: node}); !seen[node] && p.wantsSlot(&s) {
			p.slots = append(p.slots, plannedSlot{node: node, wanted: true})
		}
	}
	slices.SortFunc(p.slots, func(a, b plannedSlot) int { return id.Compare(a.node, b.node) })
}

// skipped reports whether an update leaves the slot out for now, because its node gets no task of the target revision.
func (p *planner) skipped(s *plannedSlot) bool { return p.refuses(s, p.svc.GetTarget()) }

// refuses reports whether the slot belongs to a node that gets no new task of the revision.
func (p *planner) refuses(s *plannedSlot, revision uint64) bool {
	return p.global() && p.nodeRefusal(revision, s.node, p.needsOwnRoom(s, revision)) != ""
}

// needsOwnRoom reports whether a new task of the revision is the first one of s, or would start beside the incumbent.
func (p *planner) needsOwnRoom(s *plannedSlot, revision uint64) bool {
	replaces := s.Incumbent.Live() && s.Incumbent.Revision != revision && s.Successor == nil && !s.stopping
	return len(s.tasks) == 0 || replaces && p.rollout.Role == roleOverlapping
}

// nodeRefusal returns why a node gets no new task of a global service or job, for example "is down", or "".
func (p *planner) nodeRefusal(revision uint64, node id.ID, ownRoom bool) string {
	switch n := p.Nodes[node]; {
	case !p.belongsOn(revision, node):
		return "is drained or does not satisfy the constraints"
	case n.down():
		return "is down"
	case !n.ready():
		return "is not connected"
	case n.paused():
		return "is paused"
	case n.Condition != "" || p.Refusal == nil:
		return n.Condition
	}
	return p.Refusal(revision, node, ownRoom)
}

// wantsSlot reports whether a global service has a task on the node of s. A node that refuses only the target revision, for example
// for lack of room, has one of the revision of its slot.
func (p *planner) wantsSlot(s *plannedSlot) bool {
	if !p.skipped(s) || s.Incumbent.Leaves() {
		return true
	}
	own, target := p.ownRevision(s), p.svc.GetTarget()
	excluded := !p.belongsOn(target, s.node) || p.ExcludesAnew != nil && p.ExcludesAnew(own, s.node)
	return !excluded && (s.inUse() || !p.refuses(s, own))
}

// belongsOn reports whether the node is meant to have a task of the revision.
func (p *planner) belongsOn(revision uint64, node id.ID) bool {
	n, member := p.Nodes[node]
	return member && !n.drained() && (p.ViolatedConstraint == nil || p.ViolatedConstraint(revision, node) == "")
}
