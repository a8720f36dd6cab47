package reconcile

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// dataVolumes returns the names of the volumes in which a revision has the data of a slot on a node. The node can know a volume
// as a network file system, although its mount has no options.
func dataVolumes(snap *store.Snapshot, service id.ID, number, slot uint64, node id.ID) (names []string) {
	for name, m := range namedVolumes(snap, service, number, slot, node) {
		if volumespec.HoldsData(m) && volumespec.IsLocalType(snap.Node(node).GetDescription().GetUnpinnedVolumes()[name]) {
			names = append(names, name)
		}
	}
	return names
}

// LocalVolumes returns the names of the volumes without a pin that bind the slot of t to its node. A task with a pinned volume
// and one of a global service get no other node anyway.
func LocalVolumes(snap *store.Snapshot, t *store.Task) []string {
	if t.Slot == 0 || t.Node.IsZero() || len(t.Volumes) > 0 {
		return nil
	}
	return dataVolumes(snap, t.Service, t.Revision, t.Slot, t.Node)
}

// localTo returns the copies in which a revision has the data of a slot.
func (cs Copies) localTo(snap *store.Snapshot, service id.ID, number, slot uint64) Copies {
	return cs.where(func(c Copy) bool { return slices.Contains(dataVolumes(snap, service, number, slot, c.Node), c.Volume) })
}

// DataWithoutPin returns the copy without a pin that has the data of a slot of a service, or the zero value. New tasks of the
// revision wait for its node, until an operator removes that node.
func DataWithoutPin(snap *store.Snapshot, service id.ID, number, slot uint64) Copy {
	if slot == 0 || !hasMount(snap, service, number, volumespec.HoldsData) {
		return Copy{}
	}
	copies := slotCopies(snap, service, slot).localTo(snap, service, number, slot)
	data, _ := copies.where(func(c Copy) bool { return slices.Contains(copies.of(c.Volume).sincePin(), c) }).Locate()
	if snap.Node(data.Node) == nil {
		return Copy{}
	}
	return data
}

func slotCopies(snap *store.Snapshot, service id.ID, slot uint64) Copies {
	return copiesOf(snap, slotTasks(snap, service, slotKey{slot: slot})...)
}

// DataOn returns the names of the volumes without a pin for which slots need a node, sorted.
func DataOn(snap *store.Snapshot, node id.ID) (names []string) {
	for t := range snap.TasksByNode(node) {
		svc := snap.Service(t.Service)
		data := DataWithoutPin(snap, t.Service, svc.GetTarget(), t.Slot)
		if data.Node == node && !svc.GetRemoving() && svc.GetOneOff() == nil && snap.VolumeByName(data.Volume) == nil {
			names = append(names, data.Volume)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// NodeUsing returns the node on which a slot uses a volume without a pin, or has its data. It is zero if the swarm has no such node.
func NodeUsing(snap *store.Snapshot, service id.ID, slot uint64, volume string) id.ID {
	if data, _ := slotCopies(snap, service, slot).of(volume).sincePin().Locate(); snap.Node(data.Node) != nil {
		return data.Node
	}
	for t := range snap.TasksBySlot(service, slot) { // a first task that has no container yet
		for name := range namedVolumes(snap, service, t.Revision, slot, t.Node) {
			if name == volume && isPlaced(t) && snap.Node(t.Node) != nil {
				return t.Node
			}
		}
	}
	return id.ID{}
}

// MountsCopy reports whether the task of a replica mounts a volume of its node, and has no pinned one.
func MountsCopy(snap *store.Snapshot, t *store.Task) bool {
	for _, m := range namedVolumes(snap, t.Service, t.Revision, t.Slot, t.Node) {
		if volumespec.IsLocal(m) {
			return t.Slot != 0 && !t.Node.IsZero() && len(t.Volumes) == 0
		}
	}
	return false
}

// hasMount reports whether a revision has a mount for which is returns true.
func hasMount(snap *store.Snapshot, service id.ID, number uint64, is func(*modelv1.Mount) bool) bool {
	return slices.ContainsFunc(snap.Revision(service, number).GetTemplate().GetContainer().GetMounts(), is)
}

// LeftData returns a copy that the slot of t has on another node. isLatest is true if no task before t has continued without
// that copy. Otherwise the copy is returned only while the task history shows its node, because an operator may have deleted it.
func LeftData(snap *store.Snapshot, t *store.Task) (left Copy, isLatest bool) {
	if len(LocalVolumes(snap, t)) == 0 {
		return Copy{}, false
	}
	earlier := slices.DeleteFunc(slotTasks(snap, t.Service, slotOf(t)), func(o *store.Task) bool { return o.CreatedIndex >= t.CreatedIndex })
	remembered := &store.Task{Memory: t.Memory} // without the use by t itself
	copies := copiesOf(snap, append(earlier, remembered)...).localTo(snap, t.Service, t.Revision, t.Slot).sincePin()
	if data, _ := copies.Locate(); data.Node != t.Node {
		return data, !data.Node.IsZero()
	}
	left, _ = copies.where(func(c Copy) bool {
		return c.Node != t.Node && slices.ContainsFunc(earlier, func(o *store.Task) bool { return o.Node == c.Node })
	}).Locate()
	return left, false
}
