package reconcile

import (
	"slices"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// HoldingPin returns the pinned volume because of which t keeps its slot while its node is Down, or nil. No other node
// could take the next task, so a replacement would only stop a container that may still work.
func HoldingPin(snap *store.Snapshot, t *store.Task) *modelv1.Volume {
	if !mayOutlastLoss(snap, t) {
		return nil
	}
	var pins []*modelv1.Volume
	for _, x := range t.Volumes {
		pins = append(pins, snap.Volume(x)) // nil if the pin has ended
	}
	pins = append(pins, NewFollower(snap, snap.Service(t.Service)).Volumes(t.Revision, t.Slot)...) // pins that are newer than t
	if len(pins) == 0 || slices.ContainsFunc(pins, func(v *modelv1.Volume) bool { return idOf(v.GetNode()) != t.Node }) {
		return nil
	}
	return pins[0]
}

// mayOutlastLoss reports whether t is a started replica whose container may continue while its node is Down.
func mayOutlastLoss(snap *store.Snapshot, t *store.Task) bool {
	n := snap.Node(t.Node)
	switch {
	case !t.HoldsReplica(), t.Observed < taskstate.Starting, t.Role == modelv1.TaskRole_TASK_ROLE_OVERLAPPING:
		return false
	case t.Slot == 0, t.Run != 0, len(t.ClusterVolumes) > 0, snap.Service(t.Service).GetSpec().GetExclusive():
		return false
	}
	// A restored state can be older than the end of t, and than a move of the volume.
	return n != nil && !hasStopped(n.GetStatus()) && !snap.AwaitsVolumes(n)
}
