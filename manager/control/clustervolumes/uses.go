package clustervolumes

import (
	"iter"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxSlotNames limits the names that the mounts of one template have for single slots. A service with more names of cluster
// volumes is refused. Further names of other volumes are not compared.
const maxSlotNames = MaxVolumes

// A use is the mount of a volume by a service.
type use struct {
	service *modelv1.Service
	mount   *modelv1.Mount
	volume  string
	// slot is 0 if all slots have this name.
	slot uint64
	// task is nil for the use in a template.
	task *store.Task
}

// mayOutliveLease reports whether the container can continue to write on a lost node.
func (u use) mayOutliveLease() bool {
	return !u.mount.GetReadOnly() && !u.service.GetSpec().GetExclusive()
}

func dependsOnSlot(m *modelv1.Mount) bool { return strings.Contains(m.GetSource(), ".Task") }

// usesIn returns the uses of the mounts of one kind in a template. A name that cannot be expanded is empty. complete is
// false beyond maxSlotNames.
func usesIn(snap *store.Snapshot, svc *modelv1.Service, t *modelv1.TaskTemplate, kind func(*modelv1.Mount) bool) (uses []use, complete bool) {
	left := maxSlotNames
	add := func(m *modelv1.Mount, slot uint64) {
		name, _ := placeholder.VolumeName(m, svc, slot)
		uses = append(uses, use{service: svc, mount: m, volume: name, slot: slot})
	}
	for _, m := range t.GetContainer().GetMounts() {
		switch {
		case !kind(m):
		case !dependsOnSlot(m):
			add(m, 0)
		default:
			for slot := range lookup.Slots(snap, svc) {
				if left--; left < 0 {
					break
				}
				add(m, slot)
			}
		}
	}
	return uses, left >= 0
}

// liveTemplates returns the templates that a service can run without another request, the target first. A removed service has none.
func liveTemplates(snap *store.Snapshot, svc *modelv1.Service) (all []*modelv1.TaskTemplate) {
	if svc.GetRemoving() {
		return nil
	}
	for _, number := range lookup.LiveRevisions(snap, svc) {
		all = append(all, snap.Revision(id.Of(svc.GetId()), number).GetTemplate())
	}
	return all
}

// allUses walks the uses in the live templates of all services.
func allUses(snap *store.Snapshot, kind func(*modelv1.Mount) bool) iter.Seq[use] {
	return func(yield func(use) bool) {
		for svc := range snap.Services() {
			for _, t := range liveTemplates(snap, svc) {
				uses, _ := usesIn(snap, svc, t, kind)
				if slices.ContainsFunc(uses, func(u use) bool { return !yield(u) }) {
					return
				}
			}
		}
	}
}

// hasVolumes saves a swarm without cluster volumes the expansion of mounts.
func hasVolumes(snap *store.Snapshot) bool {
	for range snap.ClusterVolumes() {
		return true
	}
	return false
}

// servicesByVolume returns the sorted names of the services that mount each cluster volume.
func servicesByVolume(snap *store.Snapshot) map[string][]string {
	if !hasVolumes(snap) {
		return nil
	}
	all := make(map[string][]string)
	for u := range allUses(snap, volumespec.IsCluster) {
		if at, found := slices.BinarySearch(all[u.volume], u.service.GetSpec().GetName()); !found {
			all[u.volume] = slices.Insert(all[u.volume], at, u.service.GetSpec().GetName())
		}
	}
	return all
}

// usesOf returns the uses of a volume in templates, and then those of the tasks that can still use it.
func usesOf(snap *store.Snapshot, v *modelv1.ClusterVolume) []use {
	uses := slices.Collect(allUses(snap, volumespec.IsCluster))
	for t := range snap.TasksByClusterVolume(id.Of(v.GetId())) {
		svc := snap.Service(t.Service)
		for _, m := range snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts() {
			if volumespec.IsCluster(m) && canUse(t, v) {
				name, _ := placeholder.VolumeName(m, svc, t.Slot)
				uses = append(uses, use{service: svc, mount: m, volume: name, slot: t.Slot, task: t})
			}
		}
	}
	return slices.DeleteFunc(uses, func(u use) bool { return u.volume != v.GetSpec().GetName() })
}

// canUse reports whether a task has its volume or can get it. A task on a lost node never reports its end, but its attachment ends.
func canUse(t *store.Task, v *modelv1.ClusterVolume) bool {
	return t.HoldsReplica() || !t.Terminal() && volumespec.AttachmentTo(v, t.Node.Bytes()) != nil
}
