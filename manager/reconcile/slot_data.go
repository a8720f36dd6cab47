package reconcile

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A volume without a pin has no record, and each node can have a copy with its name. Only this file reads from tasks
// where the data of a slot is (decision 95).

// A Copy is a named volume on one node, as the tasks of a slot have used it. The zero value is no copy.
type Copy struct {
	Volume string
	Node   id.ID
	// used, served and pinned are the CreatedIndex of the last task that may have written to the copy, that has served with
	// the copy, and that had the copy as a pinned volume. They are 0 without such a task.
	used, served, pinned uint64
	// revision is the revision of the task that used names.
	revision uint64
}

// wasPinned reports whether the last task that used c had it as a pinned volume.
func (c Copy) wasPinned() bool { return c.pinned == c.used }

// Copies are sorted by their last use, the newest first.
type Copies []Copy

// Locate returns the copy that has the data, and the other nodes with a copy. The data is where a task has last served,
// because later tasks can have failed for lack of the data. If no task has served, the data is in the newest copy.
func (cs Copies) Locate() (data Copy, others []id.ID) {
	for i, c := range cs {
		if i == 0 || c.served > data.served {
			data = c
		}
	}
	for _, c := range cs {
		if c.Node != data.Node && !slices.Contains(others, c.Node) {
			others = append(others, c.Node)
		}
	}
	return data, others
}

// copiesOf returns the copies that the tasks of one slot have used or remember. A slot that was removed has no copies.
func copiesOf(snap *store.Snapshot, tasks ...*store.Task) (cs Copies) {
	for _, t := range tasks {
		if t.Desired == taskstate.Remove {
			continue
		}
		for _, c := range t.Memory.GetCopies() {
			cs.add(Copy{c.GetVolume(), id.Of(c.GetNode()), c.GetUsedIndex(), c.GetServedIndex(), c.GetPinnedIndex(), c.GetRevision()})
		}
		served := (t.RanAt != 0 || t.Observed == taskstate.Complete) && t.Role == modelv1.TaskRole_TASK_ROLE_INCUMBENT
		if t.Node.IsZero() || !served && !mayHaveUsed(t) {
			continue
		}
		for name, m := range namedVolumes(snap, t.Service, t.Revision, t.Slot, t.Node) {
			c := Copy{Volume: name, Node: t.Node, used: t.CreatedIndex, revision: t.Revision}
			if served {
				c.served = t.CreatedIndex
			}
			if volumespec.IsPinned(m) || hadPin(snap, t, snap.VolumeByName(name)) || lostPinByRenaming(snap, t, name, m) {
				c.pinned = t.CreatedIndex
			}
			cs.add(c)
		}
	}
	cs.sort()
	return cs
}

// mayHaveUsed reports whether a container of t may have written to its volumes. After a power failure, a
// stopped task has no exit code, like one that was stopped before it had a container.
func mayHaveUsed(t *store.Task) bool {
	return t.HadContainer() || !t.Held() && (t.Observed == taskstate.Shutdown || t.Observed == taskstate.Orphaned)
}

// hadPin reports whether t got the pinned volume v, or a volume whose pin has ended since. v can be nil.
func hadPin(snap *store.Snapshot, t *store.Task, v *modelv1.Volume) bool {
	return slices.ContainsFunc(t.Volumes, func(x id.ID) bool { return snap.Volume(x) == nil || x == id.Of(v.GetId()) })
}

// lostPinByRenaming reports whether the mount m of t pins the volume with the name by default, and the data that t has got has another
// name now. If no other volume has taken the name, the node of t does not have a copy.
func lostPinByRenaming(snap *store.Snapshot, t *store.Task, name string, m *modelv1.Mount) bool {
	if snap.VolumeByName(name) != nil || !volumespec.Pins(snap.Service(t.Service), m) {
		return false
	}
	mounted := maps.Collect(namedVolumes(snap, t.Service, t.Revision, t.Slot, t.Node))
	return slices.ContainsFunc(t.Volumes, func(x id.ID) bool { return mounted[snap.Volume(x).GetName()] == nil })
}

// add merges c into cs. The order of the calls does not matter, and neither does a repeated call.
func (cs *Copies) add(c Copy) {
	i := slices.IndexFunc(*cs, func(o Copy) bool { return o.Volume == c.Volume && o.Node == c.Node })
	if i < 0 {
		*cs = append(*cs, c)
		return
	}
	known := &(*cs)[i]
	if c.used > known.used {
		known.used, known.revision = c.used, c.revision
	}
	known.served, known.pinned = max(known.served, c.served), max(known.pinned, c.pinned)
}

func (cs Copies) sort() {
	slices.SortFunc(cs, func(a, b Copy) int {
		return cmp.Or(cmp.Compare(b.used, a.used), cmp.Compare(a.Volume, b.Volume), id.Compare(a.Node, b.Node))
	})
}

// where returns the copies for which keep is true.
func (cs Copies) where(keep func(Copy) bool) Copies {
	return slices.DeleteFunc(slices.Clone(cs), func(c Copy) bool { return !keep(c) })
}

// of returns the copies of one volume.
func (cs Copies) of(volume string) Copies {
	return cs.where(func(c Copy) bool { return c.Volume == volume })
}

// sincePin returns the copies that tasks have used since the last task with a pin. That pin has chosen among
// the older copies, and an operator who ends a pin gives up its data.
func (cs Copies) sincePin() Copies {
	var pinned uint64
	for _, c := range cs {
		pinned = max(pinned, c.pinned)
	}
	return cs.where(func(c Copy) bool { return c.used > pinned })
}

// namedVolumes returns the volumes that a revision mounts in a slot on a node. It omits a volume that each task has for itself.
func namedVolumes(snap *store.Snapshot, service id.ID, number, slot uint64, node id.ID) iter.Seq2[string, *modelv1.Mount] {
	return func(yield func(string, *modelv1.Mount) bool) {
		for _, m := range snap.Revision(service, number).GetTemplate().GetContainer().GetMounts() {
			if !isNamedVolume(m) {
				continue
			}
			if name, err := placeholder.VolumeNameOn(m, snap.Service(service), slot, snap.Node(node)); err == nil && !yield(name, m) {
				return
			}
		}
	}
}

func isNamedVolume(m *modelv1.Mount) bool { return featurelevel.IsVolume(m) && m.GetSource() != "" }

// copiesByVolume returns the copies of a service, by the name of the volume and then by slot.
func copiesByVolume(snap *store.Snapshot, service id.ID) map[string]map[uint64]Copies {
	slots := make(map[uint64][]*store.Task)
	for t := range snap.TasksByService(service) {
		slots[t.Slot] = append(slots[t.Slot], t)
	}
	volumes := make(map[string]map[uint64]Copies)
	for slot, tasks := range slots {
		for _, c := range copiesOf(snap, tasks...) {
			if volumes[c.Volume] == nil {
				volumes[c.Volume] = make(map[uint64]Copies)
			}
			volumes[c.Volume][slot] = append(volumes[c.Volume][slot], c)
		}
	}
	return volumes
}

// UnpinnedCopies returns the copies among which a new pin must choose, as far as the slots of a service know them, by
// the name of the volume. It omits the copies on nodes that were removed.
func UnpinnedCopies(snap *store.Snapshot, service id.ID) map[string]Copies {
	volumes := make(map[string]Copies)
	for name, slots := range copiesByVolume(snap, service) {
		var all Copies
		for _, cs := range slots {
			for _, c := range cs {
				all.add(c)
			}
		}
		all.sort()
		volumes[name] = all.sincePin().where(func(c Copy) bool { return snap.Node(c.Node) != nil })
	}
	return volumes
}
