package control

import (
	"fmt"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// changeWitness validates a request that makes n the witness, or ends that. It returns warnings for
// the operator.
func (s *Server) changeWitness(tx *store.Tx, n *modelv1.Node, msg *controlv1.UpdateNodeRequest) (warnings []string, err error) {
	if !n.GetSpec().GetWitness() {
		return nil, s.checkWitnessRemoval(n, msg.GetRef())
	}
	if err := checkNewWitness(tx.Snapshot, n, msg.GetRef()); err != nil {
		return nil, err
	}
	if old := otherWitness(tx.Snapshot, n); old != nil {
		if !msg.GetReplaceWitness() {
			return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s is the witness already; one is enough", display.NodeName(old)),
				fmt.Sprintf("replace it with: ctl node promote --witness %s --replace", msg.GetRef()))
		}
		old = proto.CloneOf(old)
		old.Spec.Witness = false
		if err := tx.PutNode(old); err != nil {
			return nil, err
		}
	}
	if n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN {
		warnings = append(warnings, fmt.Sprintf("node %s is down: it becomes the witness when it returns", msg.GetRef()))
	}
	// Of two requests at the same time, one must see the other: both write the cluster object.
	if c := tx.Cluster(); c != nil {
		return warnings, tx.PutCluster(c)
	}
	return warnings, nil
}

// otherWitness returns the node other than n that is to be the witness, or nil.
func otherWitness(snap *store.Snapshot, n *modelv1.Node) *modelv1.Node {
	for o := range snap.Nodes() {
		if o.GetSpec().GetWitness() && id.Of(o.GetId()) != id.Of(n.GetId()) {
			return o
		}
	}
	return nil
}

// checkNewWitness returns an error if a node cannot be the witness.
func checkNewWitness(snap *store.Snapshot, n *modelv1.Node, ref string) error {
	member := snap.MemberByNode(id.Of(n.GetId()))
	if n.GetRole() == manager || n.GetSpec().GetRole() == manager || member != nil && !store.IsWitness(member) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s is a manager, which votes already; the witness is a worker", ref),
			"choose a worker, or demote the node first: ctl node demote "+ref)
	}
	if d := n.GetDescription(); d.GetVersion() == "" && d.GetFeatureLevel() == 0 { // the client tries again
		return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "node %s cannot be the witness yet: it has not reported its version since it joined", ref), "try again in a moment")
	}
	if !featurelevel.HasSupportedAgent(n) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s cannot be the witness: it runs version %s, which the managers do not support", ref, n.GetDescription().GetVersion()),
			"install the version of the managers on it")
	}
	if display.Membership(n) == membershipPending {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s waits for approval", ref), "ctl node accept "+ref)
	}
	return checkPromotion(snap.Cluster(), id.Of(n.GetId()), ref)
}

// checkWitnessRemoval returns an error if the managers have no quorum without the vote of the witness.
func (s *Server) checkWitnessRemoval(n *modelv1.Node, ref string) error {
	switch err := s.cfg.Group.CanLose(id.Of(n.GetId())); {
	case errdefs.IsUnavailable(err): // the client tries again
		return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "witness %s cannot be removed now: %v", ref, err), "try again in a moment")
	case err != nil:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "witness %s cannot be removed: this would result in a loss of quorum: %v", ref, err),
			"restart the other manager, or demote it first")
	}
	return nil
}

// evenManagers returns a warning if a witness would let the swarm survive one more failure, or "". n is
// the node whose role changes, and managers the number of managers afterwards.
func evenManagers(snap *store.Snapshot, n *modelv1.Node, managers int) string {
	if managers%2 != 0 || managers == 0 || otherWitness(snap, n) != nil {
		return ""
	}
	worker := possibleWitnessRef(snap, id.Of(n.GetId()))
	switch {
	case managers == 2 && worker == "":
		return twoManagers + "; add a third manager, or use only one"
	case managers == 2:
		return twoManagers + "; add a third manager, or let a worker vote: ctl node promote --witness " + worker
	case worker == "":
		return ""
	}
	return fmt.Sprintf("%d managers tolerate the loss of %d, like %d managers; to tolerate one more, let a worker vote: ctl node promote --witness %s",
		managers, (managers-1)/2, managers-1, worker)
}

// possibleWitnessRef returns a node other than except that can be the witness, or "".
func possibleWitnessRef(snap *store.Snapshot, except id.ID) string {
	for o := range snap.Nodes() {
		if id.Of(o.GetId()) != except && o.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY && checkNewWitness(snap, o, "") == nil {
			return display.NodeRef(o)
		}
	}
	return ""
}

const twoManagers = "a swarm of two managers tolerates no failure: if one fails, there is no leader"
