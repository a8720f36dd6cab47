package control

import (
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// isRefused reports whether the managers refuse the agent of a node because it is below the floor. Its containers can still run.
func isRefused(n *modelv1.Node) bool {
	return featurelevel.HasOlderAgent(n, featurelevel.Floor) && !lookup.IsReady(n)
}

// checkTasksCanStop returns an error if a service has a task on a refused node. After a removal, that container would keep running,
// also beside a new service with the same name. The container of an exclusive service stops when its lease ends.
func checkTasksCanStop(snap *store.Snapshot, service id.ID) error {
	if snap.Service(service).GetSpec().GetExclusive() {
		return nil
	}
	for t := range snap.TasksByService(service) {
		if n := snap.Node(t.Node); !t.Terminal() && isRefused(n) {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "task %s cannot be stopped: the managers refuse its node %s, which has the version %s",
				display.TaskName(snap, t), display.NodeName(n), n.GetDescription().GetVersion()),
				"upgrade that host first; if it is gone for good: ctl node rm --force "+display.NodeRef(n))
		}
	}
	return nil
}

// checkSurplusCanStop refuses fewer replicas while a task is on a refused node. Operators scale to 0 to be sure that nothing runs.
func (a *admission) checkSurplusCanStop() error {
	if a.spec.GetReplicated().GetReplicas() >= a.old.GetSpec().GetReplicated().GetReplicas() {
		return nil
	}
	return checkTasksCanStop(a.tx.Snapshot, id.Of(a.svc.GetId()))
}
