package lookup

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ServingTask is [RunningTask], but for the name of a service it chooses a task: the lowest slot that serves, and a canary
// only if no other task serves. If no task serves, it takes one that is not healthy yet.
func ServingTask(snap *store.Snapshot, ref string) (*store.Task, error) {
	var running []*store.Task
	svc := snap.ServiceByName(ref)
	if svc != nil {
		for t := range snap.TasksByService(id.Of(svc.GetId())) {
			if HasContainer(t) {
				running = append(running, t)
			}
		}
	}
	if len(running) == 0 {
		return RunningTask(snap, ref)
	}
	return slices.MinFunc(running, func(a, b *store.Task) int {
		return cmp.Or(cmp.Compare(servingRank(snap, svc, a), servingRank(snap, svc, b)), cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.CreatedIndex, b.CreatedIndex))
	}), nil
}

// servingRank orders tasks with a container: healthy ones, healthy canaries, starting and withdrawn ones, those that are to stop,
// and those on a node that is down.
func servingRank(snap *store.Snapshot, svc *modelv1.Service, t *store.Task) int {
	switch {
	case IsDown(snap.Node(t.Node)):
		return 4
	case !isWanted(t):
		return 3
	case !t.Available():
		return 2
	case rollout.Of(svc).Canaries > 0 && t.Revision != svc.GetCurrent():
		return 1
	}
	return 0
}
