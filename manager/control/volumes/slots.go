package volumes

import (
	"iter"
	"slices"

	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// slotsOf returns the slots of a service: those that have tasks, and then the lowest free numbers, which the planner
// gives to missing replicas. A scale down can leave gaps between them. There is at least one, because a service that is
// scaled to 0 needs its data later.
func slotsOf(snap *store.Snapshot, svc *modelv1.Service) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		used := make(map[uint64]bool)
		if svc.GetSpec().GetReplicated() != nil {
			for t := range snap.TasksByService(idOf(svc.GetId())) {
				if t.Desired >= taskstate.Remove || used[t.Slot] {
					continue
				}
				if used[t.Slot] = true; !yield(t.Slot) {
					return
				}
			}
		}
		want := max(1, min(slotCount(svc), servicespec.MaxReplicas))
		for slot, have := uint64(1), uint64(len(used)); have < want; slot++ {
			if used[slot] {
				continue
			}
			if have++; !yield(slot) {
				return
			}
		}
	}
}

// slotCount returns the number of slots of a replicated service or job.
func slotCount(svc *modelv1.Service) uint64 {
	return max(svc.GetSpec().GetReplicated().GetReplicas(), svc.GetSpec().GetReplicatedJob().GetCompletions())
}

// followsPin reports whether new tasks in a slot of the service follow the pinned volume with the name, without the
// option pin.
func followsPin(snap *store.Snapshot, svc *modelv1.Service, name string) bool {
	if !mayMount(snap, idOf(svc.GetId()), name) {
		return false
	}
	follower, slots := reconcile.NewFollower(snap, svc), slices.Collect(slotsOf(snap, svc))
	// Needs also counts the gaps, but is much cheaper for a service with other volumes.
	return follower.Needs(name, slices.Max(slots)) && slices.ContainsFunc(slots, func(slot uint64) bool {
		return slices.ContainsFunc(follower.Volumes(svc.GetTarget(), slot), func(v *modelv1.Volume) bool { return v.GetName() == name })
	})
}
