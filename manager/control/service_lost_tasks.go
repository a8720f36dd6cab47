package control

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// lostTaskWarnings returns the warnings for a change of a service that has tasks on silent nodes. Clients do not wait for those nodes
// after a scale down, or after an update of a global service.
func lostTaskWarnings(snap *store.Snapshot, old, svc *modelv1.Service) (warnings []string) {
	replicas := svc.GetSpec().GetReplicated().GetReplicas()
	shrinks := replicas < old.GetSpec().GetReplicated().GetReplicas()
	if !shrinks && (svc.GetSpec().GetGlobal() == nil || svc.GetTarget() == old.GetTarget()) {
		return nil
	}
	var lost, available []*store.Task
	for t := range snap.TasksByService(id.Of(svc.GetId())) {
		switch status := snap.Node(t.Node).GetStatus(); {
		case t.Terminal(), t.Observed < taskstate.Starting:
		case status.GetState() != modelv1.NodeState_NODE_STATE_DOWN:
			if t.Available() {
				available = append(available, t)
			}
		case !reconcile.HasStopped(status):
			lost = append(lost, t)
		}
	}
	name := svc.GetSpec().GetName()
	if len(lost) > 0 {
		warnings = append(warnings, fmt.Sprintf("service %s: these tasks can keep running unchanged until their nodes answer again: %s", name, display.TaskNames(snap, lost)))
	}
	stays := func(t *store.Task) bool { return t.Slot <= replicas }
	if replicas > 0 && len(available) > 0 && !slices.ContainsFunc(available, stays) && reconcile.SlotsHaveData(snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate()) {
		warnings = append(warnings, fmt.Sprintf("service %s loses all its available tasks, because the lowest slots stay with their volumes; to undo this: ctl service scale %s=%d",
			name, name, old.GetSpec().GetReplicated().GetReplicas()))
	}
	return warnings
}
