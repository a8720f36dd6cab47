package reconcile

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxRememberedCopies limits the copies of one volume in the memory of a slot. The slot forgets the oldest ones, except
// the copy with the data.
const maxRememberedCopies = 8

// memoryWithCopies returns the memory for the new task of a plan. It includes the copies of the slot.
func (sp *servicePlanner) memoryWithCopies(plan orchestrate.SlotPlan) *modelv1.SlotMemory {
	if plan.Slot == 0 || !sp.hasNamedVolumes() {
		return plan.Memory
	}
	memory := plan.Memory
	for _, c := range sp.copiesToKeep(plan.Slot, slotTasks(sp.snap, sp.id, slotKey{slot: plan.Slot})) {
		memory = cmp.Or(memory, &modelv1.SlotMemory{})
		memory.Copies = append(memory.Copies, &modelv1.VolumeCopy{Volume: c.Volume, Node: c.Node.Bytes(),
			UsedIndex: c.used, ServedIndex: c.served, PinnedIndex: c.pinned, Revision: c.revision})
	}
	return memory
}

// dataWitnesses returns the tasks among expired that must stay, because no other task shows one of the copies to keep.
// Such a task stays only until a later task remembers the copy. The tasks of the data always stay, because they keep
// "ctl volume rm" from deleting it.
func (sp *servicePlanner) dataWitnesses(expired []id.ID) map[id.ID]bool {
	if len(expired) == 0 || !sp.hasNamedVolumes() {
		return nil
	}
	isExpired, slots, witnesses := make(map[id.ID]bool), make(map[uint64]bool), make(map[id.ID]bool)
	for _, x := range expired {
		if t := sp.snap.Task(x); t.Slot != 0 && t.Run == 0 && t.Desired != taskstate.Remove {
			isExpired[x], slots[t.Slot] = true, true
		}
	}
	for slot := range slots {
		tasks := slotTasks(sp.snap, sp.id, slotKey{slot: slot})
		after := copiesOf(sp.snap, slices.DeleteFunc(slices.Clone(tasks), func(t *store.Task) bool { return isExpired[t.ID] })...)
		kept := sp.copiesToKeep(slot, tasks)
		for _, c := range kept {
			if data, _ := kept.of(c.Volume).Locate(); c != data && slices.Contains(after, c) {
				continue
			}
			for _, t := range tasks {
				if t.CreatedIndex == c.used || t.CreatedIndex == c.served {
					witnesses[t.ID] = true
				}
			}
		}
	}
	return witnesses
}

// reachableRevisions returns the revisions that new tasks can get without a new template, for example by a rollback.
func (sp *servicePlanner) reachableRevisions() []uint64 {
	return []uint64{sp.service.GetCurrent(), sp.service.GetPrevious(), sp.service.GetTarget(), sp.service.GetPreviousRelease()}
}

// hasNamedVolumes reports whether a reachable revision mounts a named volume.
func (sp *servicePlanner) hasNamedVolumes() bool {
	return slices.ContainsFunc(sp.reachableRevisions(), func(number uint64) bool {
		return slices.ContainsFunc(sp.template(number).GetContainer().GetMounts(), isNamedVolume)
	})
}

// copiesToKeep returns the copies that a slot must not forget: for each volume that a reachable revision mounts, the data and
// the newest copies.
func (sp *servicePlanner) copiesToKeep(slot uint64, tasks []*store.Task) Copies {
	all := copiesOf(sp.snap, tasks...)
	return all.where(func(c Copy) bool {
		same := all.of(c.Volume)
		data, _ := same.Locate()
		return (c == data || slices.Index(same, c) < maxRememberedCopies) && sp.canMount(slot, c)
	})
}

// canMount reports whether a reachable revision mounts the copy in a slot.
func (sp *servicePlanner) canMount(slot uint64, c Copy) bool {
	for _, number := range sp.reachableRevisions() {
		for name := range namedVolumes(sp.snap, sp.id, number, slot, c.Node) {
			if name == c.Volume {
				return true
			}
		}
	}
	return false
}
