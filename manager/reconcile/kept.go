package reconcile

import (
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/reap"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The container of a task can still work while its node is Down, so the task is kept until there is a better one (decision 99).

// HoldingVolume returns the name of the volume because of which t keeps its slot while its node is Down, or "". No other node
// could take the next task, so a replacement would only stop a container that may still work.
func HoldingVolume(snap *store.Snapshot, t *store.Task) string {
	if !mayOutlastLoss(snap, t) {
		return ""
	}
	switch pins, unpinned := pinsOf(snap, t), LocalVolumes(snap, t); {
	case slices.ContainsFunc(pins, func(v *modelv1.Volume) bool { return id.Of(v.GetNode()) != t.Node }):
		return ""
	case len(pins) > 0:
		return pins[0].GetName()
	case len(unpinned) > 0:
		return unpinned[0]
	}
	return ""
}

// pinsOf returns the pinned volumes that t has got, and newer ones that its slot follows. A pin that has ended is nil.
func pinsOf(snap *store.Snapshot, t *store.Task) (pins []*modelv1.Volume) {
	for _, x := range t.Volumes {
		pins = append(pins, snap.Volume(x))
	}
	return append(pins, NewFollower(snap, snap.Service(t.Service)).Volumes(t.Revision, t.Slot)...)
}

// mayOutlastLoss reports whether t is a started task of a service, and its container may continue while its node is Down.
func mayOutlastLoss(snap *store.Snapshot, t *store.Task) bool {
	n := snap.Node(t.Node)
	switch {
	case !t.HoldsReplica(), t.Observed < taskstate.Starting, t.Role == modelv1.TaskRole_TASK_ROLE_OVERLAPPING:
		return false
	case t.Run != 0, len(t.ClusterVolumes) > 0, snap.Service(t.Service).GetSpec().GetExclusive():
		return false
	}
	// A restored state can be older than the end of t, and than a move of the volume.
	return n != nil && !HasStopped(n.GetStatus()) && !snap.AwaitsVolumes(n)
}

// KeptWithoutData reports whether t, which no volume holds, keeps its slot although its node is Down. It does so until a successor is prepared,
// and at most until other tasks are orphaned, because the record of t keeps its revision and its addresses in use.
func KeptWithoutData(snap *store.Snapshot, t *store.Task, now time.Time) bool {
	status, svc := snap.Node(t.Node).GetStatus(), snap.Service(t.Service)
	switch {
	case status.GetState() != modelv1.NodeState_NODE_STATE_DOWN, !now.Before(keptUntil(status.GetLostSince())):
		return false
	case t.Observed != taskstate.Running, t.EndedByReboot(status.GetRebootedAt()), sickness.OfTask(status, t.ID).GetProgramEnded():
		return false
	case t.Slot == 0 && t.Revision != svc.GetCurrent() && t.Revision != svc.GetTarget(): // an update has skipped its node
		return false
	}
	hasData := len(pinsOf(snap, t)) > 0 || len(LocalVolumes(snap, t)) > 0
	return mayOutlastLoss(snap, t) && !hasData
}

func keptUntil(lostSince int64) time.Time { return time.Unix(0, lostSince).Add(reap.OrphanAfter) }

// addKept sets the fields of planned that tell whether t outlasts the loss of its node.
func (sp *servicePlanner) addKept(planned *orchestrate.Task, t *store.Task, o *outcome) {
	switch f := sp.nodes[t.Node]; {
	case t.Terminal(), f == nil, !f.reap.Down:
	case HoldingVolume(sp.snap, t) != "":
		planned.Kept = t.Node != sp.lost // PreviewLoss asks why a next task could not start
		o.unplaced = true                // like a task without a node, it depends on each change of a pin
	case KeptWithoutData(sp.snap, t, sp.now):
		planned.Kept, planned.Movable = true, t.Slot != 0
		o.wakeAt(keptUntil(f.reap.LostSince))
	}
}

// addSilence sets the field of planned that allows a successor for t while its node is Unknown.
func (sp *servicePlanner) addSilence(planned *orchestrate.Task, t *store.Task) {
	if f := sp.nodes[t.Node]; !t.Terminal() && t.Slot != 0 && f != nil && f.probablyLost {
		planned.SilentSince = f.reap.LostSince
	}
}

func (r *round) isOnDownNode(t *store.Task) bool { return r.reapNodes[t.Node].Down }
