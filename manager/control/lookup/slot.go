package lookup

import (
	"iter"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Slots returns the slots of a service: those that have tasks, and then the lowest free numbers, which the planner
// gives to missing replicas. A scale down can leave gaps between them. There is at least one, because a service that is
// scaled to 0 needs its data later.
func Slots(snap *store.Snapshot, svc *modelv1.Service) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		used := make(map[uint64]bool)
		if svc.GetSpec().GetReplicated() != nil {
			x, _ := id.FromBytes(svc.GetId()) // zero for a service that is not stored
			for t := range snap.TasksByService(x) {
				if t.Desired >= taskstate.Remove || used[t.Slot] {
					continue
				}
				if used[t.Slot] = true; !yield(t.Slot) {
					return
				}
			}
		}
		want := max(1, min(SlotCount(svc), servicespec.MaxReplicas))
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

// SlotCount returns the number of slots of a replicated service or job.
func SlotCount(svc *modelv1.Service) uint64 {
	return max(svc.GetSpec().GetReplicated().GetReplicas(), svc.GetSpec().GetReplicatedJob().GetCompletions())
}
