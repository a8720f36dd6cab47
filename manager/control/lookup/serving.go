package lookup

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
)

// ServingTask is [RunningTask], but for the name of a service it chooses a task: the lowest slot that serves. If none does, it
// takes one that is not healthy yet.
func ServingTask(snap *store.Snapshot, ref string) (*store.Task, error) {
	var running []*store.Task
	if svc := snap.ServiceByName(ref); svc != nil {
		for t := range snap.TasksByService(idOf(svc.GetId())) {
			if HasContainer(t) {
				running = append(running, t)
			}
		}
	}
	if len(running) == 0 {
		return RunningTask(snap, ref)
	}
	return slices.MinFunc(running, func(a, b *store.Task) int {
		return cmp.Or(cmp.Compare(servingRank(a), servingRank(b)), cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.CreatedIndex, b.CreatedIndex))
	}), nil
}

// servingRank orders tasks with a container: healthy ones, starting ones, and those that are to stop.
func servingRank(t *store.Task) int {
	switch {
	case !isWanted(t):
		return 2
	case t.Observed != taskstate.Running:
		return 1
	}
	return 0
}
