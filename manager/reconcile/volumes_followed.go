package reconcile

import (
	"bytes"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Follower decides which pinned volumes the tasks of a service get through mounts without the option pin. Such a
// task follows the pin, unless the service has its own data with that name on another node. The decision depends
// only on the snapshot, so it holds for each revision, and for a volume that is pinned after the service was created.
// A Follower must not be used concurrently.
type Follower struct {
	snap    *store.Snapshot
	service *modelv1.Service
	// copies is the result of copiesByVolume, and own has the results of HasOwnVolume by name. Both are filled on first use.
	copies map[string]map[uint64]Copies
	own    map[string]bool
}

// NewFollower returns the Follower of a service.
func NewFollower(snap *store.Snapshot, service *modelv1.Service) *Follower {
	return &Follower{snap: snap, service: service, own: make(map[string]bool)}
}

// Volumes returns the pinned volumes that a new task of a revision follows in a slot.
func (f *Follower) Volumes(number, slot uint64) (out []*modelv1.Volume) {
	for _, m := range f.mounts(number) {
		if v := NamedVolume(f.snap, f.service, m, slot); v != nil && !volumespec.IsPinned(m) && !slices.Contains(out, v) && f.follows(number, m, v) {
			out = append(out, v)
		}
	}
	return out
}

// Needs reports whether new tasks in one of the first slots follow the pinned volume with the name.
func (f *Follower) Needs(name string, slots uint64) bool {
	for _, m := range f.mounts(f.service.GetTarget()) {
		prefix, _, varies := strings.Cut(m.GetSource(), "{{")
		if volumespec.IsPinned(m) || !strings.HasPrefix(name, prefix) {
			continue
		}
		for slot := uint64(1); slot == 1 || varies && slot <= slots; slot++ {
			if v := NamedVolume(f.snap, f.service, m, slot); v != nil && v.GetName() == name && f.follows(f.service.GetTarget(), m, v) {
				return true
			}
		}
	}
	return false
}

// HasOwnVolume reports whether a slot has its data in another volume with the name of v, on another node. A slot whose
// last task has used v does not return to such data.
func (f *Follower) HasOwnVolume(v *modelv1.Volume) bool {
	own, known := f.own[v.GetName()]
	if known {
		return own
	}
	for slot, copies := range f.slotsWith(v) {
		if copies = copies.sincePin(); len(copies) > 0 {
			data, _ := copies.Locate()
			isMember := f.snap.Node(data.Node) != nil
			if isMember && f.isOwn(data, slot, v) && f.isOwn(copies[0], slot, v) {
				own = true
			}
		}
	}
	f.own[v.GetName()] = own
	return own
}

// UsedBeforePin reports whether a slot follows v, but has so far used the data of v only without the pin. After a move of v, that
// slot would seem to have a volume of its own.
func (f *Follower) UsedBeforePin(v *modelv1.Volume) bool {
	if v.GetReplacement() != nil {
		return false
	}
	for slot, copies := range f.slotsWith(v) {
		used := slices.ContainsFunc(copies.sincePin(), func(c Copy) bool { return onHostOf(f.snap, c.Node, v) })
		isSnapshot := slices.Contains(SnapshotVolumes(f.snap, f.service, f.service.GetTarget(), slot), v.GetName())
		alwaysFollows := slices.ContainsFunc(f.mounts(f.service.GetTarget()), func(m *modelv1.Mount) bool {
			return volumespec.Pins(f.service, m) && NamedVolume(f.snap, f.service, m, slot) == v
		})
		if used && !isSnapshot && !alwaysFollows && slices.Contains(f.Volumes(f.service.GetTarget(), slot), v) {
			return true
		}
	}
	return false
}

// NamedVolume returns the pinned volume that a mount of a service names in a slot, or nil. A name that depends on
// the node or the task is not that of a pinned volume.
func NamedVolume(snap *store.Snapshot, service *modelv1.Service, m *modelv1.Mount, slot uint64) *modelv1.Volume {
	if !featurelevel.IsVolume(m) || !hasVolumes(snap) {
		return nil
	}
	name, err := placeholder.VolumeName(m, service, slot)
	if err != nil {
		return nil
	}
	return snap.VolumeByName(name)
}

// hasVolumes reports whether any volume is pinned.
func hasVolumes(snap *store.Snapshot) bool {
	for range snap.Volumes() {
		return true
	}
	return false
}

func (f *Follower) mounts(number uint64) []*modelv1.Mount {
	return f.snap.Revision(id.Of(f.service.GetId()), number).GetTemplate().GetContainer().GetMounts()
}

// follows reports whether the tasks of a revision follow v, which their mount m names.
func (f *Follower) follows(number uint64, m *modelv1.Mount, v *modelv1.Volume) bool {
	if servicemode.HasNodeSlots(f.service.GetSpec()) {
		return false
	}
	switch {
	case volumespec.Pins(f.service, m):
		return true
	case volumespec.IsSnapshot(m), v.GetReplacement() != nil: // a restore replaces the data of all that name the volume
		return true
	case v.GetConfirmed() && servicemode.IsJob(f.service.GetSpec()) && f.allowsNodeOf(number, v): // it has waited for this pin
		return true
	case f.HasOwnVolume(v):
		return false
	case f.hadOwnVolume(number, v): // a rollback can restore constraints that lead to the former data
		return f.allowsNodeOf(number, v)
	case m.GetWaitForPin(), f.hasUsedName(v):
		return true
	}
	// An older version has accepted the mount, and the tasks must still start.
	shared := f.service.GetSpec().GetReplicated().GetReplicas() > 1 && !strings.Contains(m.GetSource(), ".Task.Slot")
	return !shared && f.allowsNodeOf(number, v)
}

// allowsNodeOf reports whether the node of v satisfies the constraints of a revision.
func (f *Follower) allowsNodeOf(number uint64, v *modelv1.Volume) bool {
	service, node := id.Of(f.service.GetId()), f.snap.Node(id.Of(v.GetNode()))
	g, err := schedule.GroupOf(service, f.snap.Revision(service, number), f.snap.TeamOfService(service))
	if err != nil || node == nil {
		return false
	}
	n := schedule.NodeOf(node)
	return g.EvictingConstraint(&n) == ""
}

// slotsWith returns the copies with the name of v, by slot.
func (f *Follower) slotsWith(v *modelv1.Volume) map[uint64]Copies {
	if f.copies == nil {
		f.copies = copiesByVolume(f.snap, id.Of(f.service.GetId()))
	}
	return f.copies[v.GetName()]
}

// hasUsedName reports whether a slot has a copy with the name of v. A copy on a removed node counts only if v is there.
func (f *Follower) hasUsedName(v *modelv1.Volume) bool {
	for _, copies := range f.slotsWith(v) {
		if slices.ContainsFunc(copies, func(c Copy) bool { return f.snap.Node(c.Node) != nil || c.Node == id.Of(v.GetNode()) }) {
			return true
		}
	}
	return false
}

// hadOwnVolume reports whether a revision was the last to use another volume with the name of v, and has not followed the pin since.
func (f *Follower) hadOwnVolume(number uint64, v *modelv1.Volume) (had bool) {
	for slot, copies := range f.slotsWith(v) {
		if last := copies[0]; last.wasPinned() && last.revision == number {
			return false
		}
		had = had || slices.ContainsFunc(copies, func(c Copy) bool {
			return c.revision == number && f.snap.Node(c.Node) != nil && f.isOwn(c, slot, v)
		})
	}
	return had
}

// isOwn reports whether a copy of a slot has other data than v. A copy that a restored swarm knows from its backup proves nothing
// if v was pinned or moved after the backup: the data of the copy can be in v now.
func (f *Follower) isOwn(c Copy, slot uint64, v *modelv1.Volume) bool {
	restored := f.snap.Cluster().GetHistoryIndex()
	found := v.GetMeta().GetCreatedIndex() == f.snap.Node(id.Of(v.GetNode())).GetVolumesIndex() // by the first list of its node
	changedSinceBackup := v.GetMeta().GetVersion() >= restored && (found || v.GetMoved())
	if c.used < restored && changedSinceBackup {
		return false
	}
	return !c.wasPinned() && isOtherData(f.snap, slot, c.Node, v)
}

// HasOwnData reports whether t, whose mount names v, is on another node with a volume of its own. That is not so
// if v has moved away from there, or if an operator has given up that data by ending its pin.
func HasOwnData(snap *store.Snapshot, t *store.Task, v *modelv1.Volume) bool {
	return !t.Node.IsZero() && !hadPin(snap, t, v) && isOtherData(snap, t.Slot, t.Node, v)
}

// isOtherData reports whether a slot keeps a volume with the name of v on a node apart from v. A restore of v replaces the data of
// all slots, except in a global service.
func isOtherData(snap *store.Snapshot, slot uint64, node id.ID, v *modelv1.Volume) bool {
	return (v.GetReplacement() == nil || slot == 0) && !onHostOf(snap, node, v)
}

// IsAwayFrom reports whether t, whose mount names v, is on another host and has not got v.
func IsAwayFrom(snap *store.Snapshot, t *store.Task, v *modelv1.Volume) bool {
	return !t.Node.IsZero() && !onHostOf(snap, t.Node, v) && !slices.Contains(t.Volumes, id.Of(v.GetId()))
}

// onHostOf reports whether node is the node of v, or a former record of its host.
func onHostOf(snap *store.Snapshot, node id.ID, v *modelv1.Volume) bool {
	return node == id.Of(v.GetNode()) || !v.GetMoved() && bytes.Equal(snap.Node(node).GetDescription().GetVolumes()[v.GetName()], v.GetId())
}

// followed returns the pinned volumes that a new task follows.
func (sp *servicePlanner) followed(number, slot uint64) []*modelv1.Volume {
	if sp.follower == nil {
		sp.follower = NewFollower(sp.snap, sp.service)
	}
	return sp.follower.Volumes(number, slot)
}
