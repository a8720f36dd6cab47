package reconcile

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/schedule"
)

// A volumeSlot is a slot with the single volumes of its service's target revision.
type volumeSlot struct {
	planner *servicePlanner
	number  uint64
	volumes []id.ID
}

// addPreferences ranks the nodes for a task with single volumes. The node of a linked volume comes first, then the node with
// the attachment. The nodes on which a linked slot could not run come last.
func (sp *servicePlanner) addPreferences(g *schedule.Group, volumes []id.ID, slot uint64) {
	if len(volumes) == 0 {
		return
	}
	volumes, slots := sp.linked(volumes)
	var used, attached []id.ID
	for _, x := range volumes {
		if first := sp.firstUser(x, slot); first != nil {
			used = append(used, first.Node)
		}
		if a := soleAttachment(sp.snap.ClusterVolume(x)); a != nil {
			attached = append(attached, id.Of(a.GetNode()))
		}
	}
	attached = slices.DeleteFunc(attached, func(node id.ID) bool { return g.LastChoices[node] != 0 && sp.hasUntriedNode(g) })
	g.Preferred, g.LastChoices = append(used, attached...), maps.Clone(g.LastChoices)
	for _, s := range slots {
		if s.planner.id != sp.id {
			sp.avoidNodesWithout(g, s)
		}
	}
}

// avoidNodesWithout makes the nodes that cannot run the tasks of s last choices of g.
func (sp *servicePlanner) avoidNodesWithout(g *schedule.Group, s *volumeSlot) {
	other, _ := s.planner.requirements(s.planner.service.GetTarget(), s.number)
	for node, f := range sp.nodes {
		if other.Refusal(&f.place) != "" {
			g.LastChoices[node] = cmp.Or(g.LastChoices[node], sp.now.UnixNano())
		}
	}
}

// linked returns the given single volumes, followed by those that must be on the same node because a slot has several. It
// also returns the slots of all these volumes.
func (r *round) linked(own []id.ID) (volumes []id.ID, slots []*volumeSlot) {
	volumes = slices.Clone(own)
	for i := 0; i < len(volumes); i++ {
		for _, s := range r.slotsByVolume()[volumes[i]] {
			if slices.Contains(slots, s) {
				continue
			}
			slots = append(slots, s)
			for _, x := range s.volumes {
				if !slices.Contains(volumes, x) {
					volumes = append(volumes, x)
				}
			}
		}
	}
	return volumes, slots
}

// slotsByVolume returns the slots that mount each single volume.
func (r *round) slotsByVolume() map[id.ID][]*volumeSlot {
	index := r.storage()
	if index.slots != nil {
		return index.slots
	}
	index.slots = make(map[id.ID][]*volumeSlot)
	for svc := range r.snap.Services() {
		sp := r.plannerOf(id.Of(svc.GetId()))
		if svc.GetRemoving() || !sp.storageDependsOnSlot(svc.GetTarget()) {
			continue
		}
		for _, number := range sp.slotNumbers() {
			s := &volumeSlot{sp, number, sp.singleVolumes(svc.GetTarget(), number)}
			for _, x := range s.volumes {
				index.slots[x] = append(index.slots[x], s)
			}
		}
	}
	return index.slots
}

// slotNumbers returns the slots in use, and always the first one: a new service or a job has no tasks yet.
func (sp *servicePlanner) slotNumbers() []uint64 {
	numbers := []uint64{1}
	for t := range sp.snap.TasksByService(sp.id) {
		if t.Desired < taskstate.Remove {
			numbers = append(numbers, t.Slot)
		}
	}
	return slices.Compact(numbers)
}

// hasUntriedNode reports whether a node without failures accepts a task of the group. Otherwise the fault is probably in the service.
func (sp *servicePlanner) hasUntriedNode(g *schedule.Group) bool {
	for node := range sp.nodes {
		if reason, _ := sp.scheduler().Refusal(g, node); reason == "" && g.LastChoices[node] == 0 {
			return true
		}
	}
	return false
}
