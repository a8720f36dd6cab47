package reconcile

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// otherFileSystems keep no lasting data on their node, like sharedVolumes.
var otherFileSystems = []string{"tmpfs", "ramfs", "ceph", "glusterfs", "lustre"}

func hasLastingData(m *modelv1.Mount) bool {
	return hasLocalData(m) && !slices.Contains(otherFileSystems, strings.ToLower(m.GetVolumeOptions()["type"]))
}

// localVolumes returns the names of the volumes with lasting data that a revision has in a slot on a node.
func localVolumes(snap *store.Snapshot, service id.ID, number, slot uint64, node id.ID) (names []string) {
	for name, m := range namedVolumes(snap, service, number, slot, node) {
		if hasLastingData(m) {
			names = append(names, name)
		}
	}
	return names
}

// LocalVolumes returns the names of the volumes that t leaves behind if its slot gets another node. A task with a pinned volume
// and one of a global service get no other node.
func LocalVolumes(snap *store.Snapshot, t *store.Task) []string {
	if t.Slot == 0 || t.Node.IsZero() || len(t.Volumes) > 0 {
		return nil
	}
	return localVolumes(snap, t.Service, t.Revision, t.Slot, t.Node)
}

// localTo returns the copies that a revision mounts in a slot as volumes with lasting data.
func (cs Copies) localTo(snap *store.Snapshot, service id.ID, number, slot uint64) Copies {
	return cs.where(func(c Copy) bool { return slices.Contains(localVolumes(snap, service, number, slot, c.Node), c.Volume) })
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
