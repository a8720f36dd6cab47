package control

import (
	"fmt"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// exclusiveWarnings returns a warning if the loss of one manager ends the containers of an exclusive service.
func exclusiveWarnings(snap *store.Snapshot, spec *modelv1.ServiceSpec) []string {
	voters := 0
	for m := range snap.Members() {
		if m.GetVoter() {
			voters++
		}
	}
	if !spec.GetExclusive() || voters > 2 {
		return nil
	}
	loss, remedy := "the loss of the only manager", "use three managers: ctl node promote NODE"
	if voters == 2 {
		loss = "the loss of one of the two managers"
		if worker := possibleWitnessRef(snap, id.ID{}); worker != "" {
			remedy = "let a worker vote: ctl node promote --witness " + worker
		}
	}
	return []string{fmt.Sprintf("the containers of an exclusive service stop when most managers are unreachable for %v: %s stops those of service %s; %s",
		clusterspec.Lease(snap.Cluster().GetSpec()), loss, spec.GetName(), remedy)}
}

// checkNoExclusiveTask returns an error if a container of an exclusive service may run on a node that is to be removed.
func checkNoExclusiveTask(snap *store.Snapshot, n *modelv1.Node, ref string) error {
	for t := range snap.TasksByNode(id.Of(n.GetId())) {
		if !snap.MayRun(t) {
			continue
		}
		hint := "move its tasks first: ctl node update --availability drain " + ref
		if n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN {
			hint = "try again " + display.SuccessorDue(snap, n) + ": its containers end by themselves"
		}
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s cannot be removed yet: the container of task %s.%d may still run there, and the service is exclusive",
			ref, snap.Service(t.Service).GetSpec().GetName(), t.Slot), hint)
	}
	return nil
}

// refuseName returns the error for a new service with the name of an existing one.
func refuseName(existing *modelv1.Service, name string) error {
	if existing.GetRemoving() {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "the exclusive service %s is being removed, and its containers may still run", name),
			"try again when \"ctl service ps "+name+"\" no longer finds it")
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "service %s already exists", name),
		"choose another name, or change the service with: ctl service update "+name)
}
