package reconcile

import (
	"bytes"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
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
	// history has the use of each pinned volume, by name. useOf creates it on first use.
	history map[string]*volumeUse
}

// NewFollower returns the Follower of a service.
func NewFollower(snap *store.Snapshot, service *modelv1.Service) *Follower {
	return &Follower{snap: snap, service: service}
}

// A volumeUse states where the tasks of a service have used the name of a pinned volume.
type volumeUse struct {
	// last has the newest user of each slot.
	last map[uint64]*store.Task
	// own is true if the newest user of a slot was on another node than the pinned volume.
	own bool
	// elsewhere has the revisions of all users on other nodes.
	elsewhere []uint64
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

// HasOwnVolume reports whether the newest task of a slot has used other data with the name of v, on another node.
func (f *Follower) HasOwnVolume(v *modelv1.Volume) bool { return f.useOf(v).own }

// UserBeforePin returns the newest task of a slot that follows v, if it has used the data without the pin, or nil.
// After a move of v, that task would seem to have had a volume of its own.
func (f *Follower) UserBeforePin(v *modelv1.Volume) *store.Task {
	if v.GetReplacement() != nil {
		return nil
	}
	for slot, t := range f.useOf(v).last {
		if slices.Contains(SnapshotVolumes(f.snap, f.service, f.service.GetTarget(), slot), v.GetName()) {
			continue
		}
		if onHostOf(f.snap, t, v) && !slices.Contains(t.Volumes, idOf(v.GetId())) && slices.Contains(f.Volumes(f.service.GetTarget(), slot), v) {
			return t
		}
	}
	return nil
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
	return f.snap.Revision(idOf(f.service.GetId()), number).GetTemplate().GetContainer().GetMounts()
}

// follows reports whether the tasks of a revision follow v, which their mount m names.
func (f *Follower) follows(number uint64, m *modelv1.Mount, v *modelv1.Volume) bool {
	if servicemode.HasNodeSlots(f.service.GetSpec()) {
		return false
	}
	switch use := f.useOf(v); {
	case volumespec.IsSnapshot(m), v.GetReplacement() != nil: // a restore replaces the data of all that name the volume
		return true
	case v.GetConfirmed() && servicemode.IsJob(f.service.GetSpec()) && f.allowsNodeOf(number, v): // it has waited for this pin
		return true
	case use.own:
		return false
	case slices.Contains(use.elsewhere, number): // a rollback can restore constraints that lead to the former data
		return f.allowsNodeOf(number, v)
	case m.GetWaitForPin(), len(use.last) > 0:
		return true
	}
	// An older version has accepted the mount, and the tasks must still start.
	shared := f.service.GetSpec().GetReplicated().GetReplicas() > 1 && !strings.Contains(m.GetSource(), ".Task.Slot")
	return !shared && f.allowsNodeOf(number, v)
}

// allowsNodeOf reports whether the node of v satisfies the constraints of a revision.
func (f *Follower) allowsNodeOf(number uint64, v *modelv1.Volume) bool {
	service, node := idOf(f.service.GetId()), f.snap.Node(idOf(v.GetNode()))
	g, err := schedule.GroupOf(service, f.snap.Revision(service, number), f.snap.TeamOfService(service))
	if err != nil || node == nil {
		return false
	}
	n := schedule.NodeOf(node)
	return g.EvictingConstraint(&n) == ""
}

// useOf returns where the tasks of the service have used the name of v.
func (f *Follower) useOf(v *modelv1.Volume) volumeUse {
	if f.history == nil {
		f.history = make(map[string]*volumeUse)
		for t := range f.snap.TasksByService(idOf(f.service.GetId())) {
			f.addUser(t)
		}
		for name, use := range f.history {
			pinned := f.snap.VolumeByName(name)
			for _, t := range use.last {
				use.own = use.own || f.keepsOwnData(t, pinned)
				if slices.Contains(t.Volumes, idOf(pinned.GetId())) { // its revision has followed the pin since
					use.elsewhere = slices.DeleteFunc(use.elsewhere, func(r uint64) bool { return r == t.Revision })
				}
			}
		}
	}
	if use := f.history[v.GetName()]; use != nil {
		return *use
	}
	return volumeUse{}
}

// addUser adds t to the history of the pinned volumes that it names. A task whose slot was removed does not
// count, and neither does one that has ended without a container. One whose node was removed counts only for the
// pinned volume, which is still there.
func (f *Follower) addUser(t *store.Task) {
	if t.Desired == taskstate.Remove || t.Node.IsZero() || t.Held() || t.Terminal() && !mayHaveUsed(t) {
		return
	}
	for _, m := range f.mounts(t.Revision) {
		v := NamedVolume(f.snap, f.service, m, t.Slot)
		if v == nil || f.snap.Node(t.Node) == nil && t.Node != idOf(v.GetNode()) {
			continue
		}
		use := f.history[v.GetName()]
		if use == nil {
			use = &volumeUse{last: make(map[uint64]*store.Task)}
			f.history[v.GetName()] = use
		}
		if last := use.last[t.Slot]; last == nil || last.CreatedIndex < t.CreatedIndex {
			use.last[t.Slot] = t
		}
		if f.keepsOwnData(t, v) && !slices.Contains(use.elsewhere, t.Revision) {
			use.elsewhere = append(use.elsewhere, t.Revision)
		}
	}
}

// keepsOwnData reports whether the successors of t stay away from v. The node of a task from a backup proves nothing if v
// was pinned or moved after the backup: the data of the task can be in v now.
func (f *Follower) keepsOwnData(t *store.Task, v *modelv1.Volume) bool {
	restored := f.snap.Cluster().GetHistoryIndex()
	found := v.GetMeta().GetCreatedIndex() == f.snap.Node(idOf(v.GetNode())).GetVolumesIndex() // by the first list of its node
	outdated := t.CreatedIndex < restored && v.GetMeta().GetVersion() >= restored && (found || v.GetMoved())
	return !outdated && HasOwnData(f.snap, t, v)
}

// HasOwnData reports whether t, whose mount names v, is on another node with a volume of its own. That is not so
// if v has moved away from there, if that host has joined again as the node of v, or if an operator has given up
// that data by ending its pin or by a restore.
func HasOwnData(snap *store.Snapshot, t *store.Task, v *modelv1.Volume) bool {
	replaced := v.GetReplacement() != nil && t.Slot != 0
	return !replaced && IsAwayFrom(snap, t, v) && !slices.ContainsFunc(t.Volumes, func(x id.ID) bool { return snap.Volume(x) == nil })
}

// IsAwayFrom reports whether t, whose mount names v, is on another host and has not got v.
func IsAwayFrom(snap *store.Snapshot, t *store.Task, v *modelv1.Volume) bool {
	return !t.Node.IsZero() && !onHostOf(snap, t, v) && !slices.Contains(t.Volumes, idOf(v.GetId()))
}

// onHostOf reports whether t is on the node of v, or on a former record of its host.
func onHostOf(snap *store.Snapshot, t *store.Task, v *modelv1.Volume) bool {
	return t.Node == idOf(v.GetNode()) || !v.GetMoved() && bytes.Equal(snap.Node(t.Node).GetDescription().GetVolumes()[v.GetName()], v.GetId())
}

// followed returns the pinned volumes that a new task follows.
func (sp *servicePlanner) followed(number, slot uint64) []*modelv1.Volume {
	if sp.follower == nil {
		sp.follower = NewFollower(sp.snap, sp.service)
	}
	return sp.follower.Volumes(number, slot)
}

// withoutUnmarked returns the volumes that a task of a revision gets on a node. An agent below feature level 3
// writes the id beside the data only for a mount with the option pin. So its task must not be the first user of a
// volume that it follows, or the volume would count as lost.
func (sp *servicePlanner) withoutUnmarked(volumes []schedule.Volume, number, slot uint64, node id.ID) []schedule.Volume {
	if featurelevel.OfNode(sp.snap.Node(node).GetDescription()) >= featurelevel.Third {
		return volumes
	}
	own, _ := placeholder.PinnedVolumes(sp.snap.Revision(sp.id, number).GetTemplate(), sp.service, slot) // the caller has read them
	return slices.DeleteFunc(slices.Clone(volumes), func(v schedule.Volume) bool {
		return !v.Used && !slices.ContainsFunc(own, func(p placeholder.PinnedVolume) bool { return p.Name == v.Name })
	})
}
