package reconcile

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// LocalData is a volume without a pin on a node. Only the tasks of a slot show where it is. The zero value is none.
type LocalData struct {
	Volume string
	Node   id.ID
}

// otherFileSystems keep no lasting data on their node, like sharedVolumes.
var otherFileSystems = []string{"tmpfs", "ramfs", "ceph", "glusterfs", "lustre"}

func hasLastingData(m *modelv1.Mount) bool {
	return hasLocalData(m) && !slices.Contains(otherFileSystems, strings.ToLower(m.GetVolumeOptions()["type"]))
}

// localVolumes returns the names of the volumes with lasting data that a revision has in the slot and on the node of t.
func localVolumes(snap *store.Snapshot, number uint64, t *store.Task) (names []string) {
	for _, m := range snap.Revision(t.Service, number).GetTemplate().GetContainer().GetMounts() {
		if !hasLastingData(m) {
			continue
		}
		if name, err := placeholder.VolumeNameOn(m, snap.Service(t.Service), t.Slot, snap.Node(t.Node)); err == nil { // else each task has its own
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
	return localVolumes(snap, t.Revision, t)
}

// hasServed reports whether t is known to have run as the incumbent of its slot.
func hasServed(t *store.Task) bool {
	return (t.RanAt != 0 || t.Observed == taskstate.Complete) && t.Role == modelv1.TaskRole_TASK_ROLE_INCUMBENT
}

// lastData returns where tasks, those of one slot by age, have last used a local volume of a revision. A task that has
// served takes precedence, because a later one can have failed for lack of the data.
func lastData(snap *store.Snapshot, number uint64, tasks []*store.Task) (data LocalData) {
	for _, t := range slices.Backward(tasks) {
		if t.Desired == taskstate.Remove || !hasServed(t) && !mayHaveUsed(t) {
			continue
		}
		needed := localVolumes(snap, number, t)
		for _, name := range localVolumes(snap, t.Revision, t) {
			switch {
			case !slices.Contains(needed, name):
			case hasServed(t):
				return LocalData{name, t.Node}
			case !t.Node.IsZero():
				data = cmp.Or(data, LocalData{name, t.Node})
			}
		}
	}
	return data
}

// LeftData returns the data that the slot of t has on another node, as far as the task history shows. isLatest is true if no
// task before t has continued without that data.
func LeftData(snap *store.Snapshot, t *store.Task) (data LocalData, isLatest bool) {
	if len(LocalVolumes(snap, t)) == 0 {
		return LocalData{}, false
	}
	earlier := slices.DeleteFunc(slotTasks(snap, t.Service, slotOf(t)), func(o *store.Task) bool {
		return o.CreatedIndex >= t.CreatedIndex || len(o.Volumes) > 0 // an operator has moved a pinned volume, or given it up
	})
	if data = lastData(snap, t.Revision, earlier); data.Node != t.Node {
		return data, !data.Node.IsZero()
	}
	return lastData(snap, t.Revision, slices.DeleteFunc(earlier, func(o *store.Task) bool { return o.Node == t.Node })), false
}
