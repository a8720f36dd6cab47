package reconcile

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The managers do not know volumes without a pin. If an update pins one, its data is on the node of the
// last task that used it.

// locateData sets the node of the volumes that do not exist yet for the managers, but have data of earlier
// tasks of the service.
func (sp *servicePlanner) locateData(volumes []schedule.Volume) {
	for i := range volumes {
		if v := &volumes[i]; v.Node.IsZero() {
			if t := sp.unpinnedUsers()[v.Name]; t != nil {
				v.Node = t.Node
			}
		}
	}
}

// usesVolume reports whether t, a task of any service on the node of v, uses v with a pin or without one.
func (sp *servicePlanner) usesVolume(t *store.Task, v schedule.Volume) bool {
	return slices.Contains(t.Volumes, v.ID) || slices.ContainsFunc(sp.snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts(), func(m *modelv1.Mount) bool {
		name, err := placeholder.VolumeName(m, sp.snap.Service(t.Service), t.Slot)
		return err == nil && featurelevel.IsVolume(m) && name == v.Name
	})
}

// unpinnedUsers returns the last task with data in each volume without a pin, by the name of the volume.
// It omits a volume that was pinned for a later task: an operator has ended that pin, so the next task may
// start on any node. It also omits the tasks of nodes that were removed.
func (sp *servicePlanner) unpinnedUsers() map[string]*store.Task {
	if sp.lastUsers != nil {
		return sp.lastUsers
	}
	sp.lastUsers = make(map[string]*store.Task)
	tasks := slices.Clone(sp.tasks)
	slices.SortStableFunc(tasks, compareUsers)
	for _, t := range tasks {
		if sp.nodes[t.Node] == nil || !mayHaveUsed(t) {
			continue
		}
		for _, m := range sp.snap.Revision(sp.id, t.Revision).GetTemplate().GetContainer().GetMounts() {
			name, err := placeholder.VolumeName(m, sp.service, t.Slot)
			switch {
			case m.GetType() != modelv1.MountType_MOUNT_TYPE_VOLUME || err != nil: // no pinned volume has such a name
			case volumespec.IsPinned(m):
				delete(sp.lastUsers, name)
			default:
				sp.lastUsers[name] = t
			}
		}
	}
	return sp.lastUsers
}

// dataLocators returns the tasks whose records stay in addition to the history, because nothing else shows where the data
// of a slot is: the newest one that may have used its volumes, the newest one that has certainly had a container, and the newest one that has served.
func (sp *servicePlanner) dataLocators() map[id.ID]bool {
	mounts := sp.snap.Revision(sp.id, sp.service.GetTarget()).GetTemplate().GetContainer().GetMounts()
	if !slices.ContainsFunc(mounts, func(m *modelv1.Mount) bool { return featurelevel.IsVolume(m) && m.GetSource() != "" }) {
		return nil
	}
	kept := make(map[id.ID]bool)
	seen, found, served := make(map[uint64]bool), make(map[uint64]bool), make(map[uint64]bool) // by slot
	for _, t := range slices.Backward(sp.tasks) {
		if t.Desired == taskstate.Remove || t.Run != 0 || t.Node.IsZero() {
			continue
		}
		if hasServed(t) && !served[t.Slot] {
			kept[t.ID], served[t.Slot] = true, true
		}
		if !mayHaveUsed(t) || found[t.Slot] {
			continue
		}
		kept[t.ID] = kept[t.ID] || !seen[t.Slot] || t.HadContainer()
		seen[t.Slot], found[t.Slot] = true, t.HadContainer()
	}
	return kept
}

// mayHaveUsed reports whether a container of t may have written to its volumes. After a power failure, a
// stopped task has no exit code, like one that was stopped before it had a container.
func mayHaveUsed(t *store.Task) bool {
	return t.HadContainer() || !t.Held() && (t.Observed == taskstate.Shutdown || t.Observed == taskstate.Orphaned)
}

// compareUsers sorts tasks by age, after those that may not have had a container.
func compareUsers(a, b *store.Task) int {
	switch {
	case a.HadContainer() == b.HadContainer():
		return cmp.Compare(a.CreatedIndex, b.CreatedIndex)
	case b.HadContainer():
		return -1
	}
	return 1
}
