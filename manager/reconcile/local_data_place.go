package reconcile

import (
	"iter"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withDataFirst orders the services of a round. When a node returns, the slots with data there get its room before others do.
func (r *round) withDataFirst(services []id.ID) []id.ID {
	var first, others []id.ID
	for _, x := range services {
		if hasMount(r.snap, x, r.snap.Service(x).GetTarget(), volumespec.HoldsData) {
			first = append(first, x)
		} else {
			others = append(others, x)
		}
	}
	return append(first, others...)
}

// withSlotData adds the volume without a pin that has the data of a slot to its pinned volumes. If the slot had a pinned volume
// beside that data, the pin decides alone: it is on another node only because an operator has moved or replaced the volume.
func (sp *servicePlanner) withSlotData(pinned []schedule.Volume, number, slot uint64) []schedule.Volume {
	data := DataWithoutPin(sp.snap, sp.id, number, slot)
	wasBesideData := func(v schedule.Volume) bool {
		copies := slotCopies(sp.snap, sp.id, slot).of(v.Name)
		return hasNode(v) && slices.ContainsFunc(copies, func(c Copy) bool { return c.Node == data.Node })
	}
	if data.Node.IsZero() || slices.ContainsFunc(pinned, wasBesideData) {
		return pinned
	}
	return append(slices.Clip(pinned), schedule.Volume{Name: data.Volume, Node: data.Node})
}

func hasNode(v schedule.Volume) bool { return !v.Node.IsZero() }

// placeWithCopy places a task whose slot needs no certain node on one that has a copy of its volumes. It returns false if no
// such node accepts the task now.
func (sp *servicePlanner) placeWithCopy(number uint64, r placementRequest, o *outcome) (placement, bool) {
	if !hasMount(sp.snap, sp.id, number, volumespec.IsLocal) {
		return placement{}, false
	}
	g := sp.group(revision{sp.id, number})
	old := sp.predecessorOf(g, r)
	for v, m := range sp.freeCopies(number, r.slot) {
		if name, t := sp.stoppingUser([]schedule.Volume{v}); t != nil && volumespec.HoldsData(m) && !sp.mustLeave(t) {
			return awaitUser(name, t, o), true
		}
		fitsAfterOld := old != nil && old.Node == v.Node && sp.scheduler().AcceptsInPlaceOf(g, *old)
		if g.LastChoices[v.Node] == 0 && (fitsAfterOld || sp.accepts(number, v.Node)) {
			sp.setTaken(nodeVolume{v.Node, v.Name}, true)
			sp.vacate(g, old)
			return sp.placeOn(g, number, v.Node, old, o), true
		}
	}
	return placement{}, false
}

// A nodeVolume is the volume with a name on one node.
type nodeVolume struct {
	node id.ID
	name string
}

// freeCopies walks the copies that a slot prefers, with their mounts: the one that it has used last, and then those that no task has.
func (sp *servicePlanner) freeCopies(number, slot uint64) iter.Seq2[schedule.Volume, *modelv1.Mount] {
	return func(yield func(schedule.Volume, *modelv1.Mount) bool) {
		last, _ := slotCopies(sp.snap, sp.id, slot).Locate()
		for name, m := range namedVolumes(sp.snap, sp.id, number, slot, last.Node) {
			if name == last.Volume && volumespec.IsLocal(m) && sp.nodes[last.Node] != nil && !yield(schedule.Volume{Name: name, Node: last.Node}, m) {
				return
			}
		}
		for _, node := range sortedIDs(sp.nodes) {
			for name, m := range namedVolumes(sp.snap, sp.id, number, slot, node) {
				kind, exists := sp.snap.Node(node).GetDescription().GetUnpinnedVolumes()[name]
				isLocal := exists && volumespec.IsLocalType(kind) && volumespec.IsLocal(m)
				if isLocal && !sp.isTaken(nodeVolume{node, name}) && !yield(schedule.Volume{Name: name, Node: node}, m) {
					return
				}
			}
		}
	}
}

// isTaken reports whether a slot of this service has a copy, or a replica of another service has its data there.
func (sp *servicePlanner) isTaken(v nodeVolume) bool {
	taken, known := sp.takenCopies[v]
	if known {
		return taken
	}
	for t := range sp.snap.TasksByNode(v.node) {
		for name, m := range namedVolumes(sp.snap, t.Service, t.Revision, t.Slot, t.Node) {
			taken = taken || name == v.name && !sp.isToStop(t) && (t.Service == sp.id || t.Slot != 0 && volumespec.HoldsData(m))
		}
	}
	sp.setTaken(v, taken)
	return taken
}

func (sp *servicePlanner) setTaken(v nodeVolume, taken bool) {
	if sp.takenCopies == nil {
		sp.takenCopies = make(map[nodeVolume]bool)
	}
	sp.takenCopies[v] = taken
}

// writesSameVolume returns the result for orchestrate.Situation.WritesSameVolume.
func (sp *servicePlanner) writesSameVolume(task id.ID) bool {
	t := sp.snap.Task(task)
	written := sp.soleWrites(t, t.Revision)
	return len(written) > 0 && slices.ContainsFunc(sp.soleWrites(t, sp.service.GetTarget()), func(name string) bool { return slices.Contains(written, name) })
}

// soleWrites returns the volumes that a revision writes in the place of t, and that must not have a second writer of its program.
func (sp *servicePlanner) soleWrites(t *store.Task, number uint64) (names []string) {
	data := dataVolumes(sp.snap, sp.id, number, t.Slot, t.Node)
	for name, m := range namedVolumes(sp.snap, sp.id, number, t.Slot, t.Node) {
		hasData := slices.Contains(data, name) || sp.snap.VolumeByName(name) != nil
		if hasData && volumespec.Writes(m) && !volumespec.AllowsWriters(m) {
			names = append(names, name)
		}
	}
	return names
}
