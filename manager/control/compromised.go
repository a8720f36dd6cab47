package control

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/keys/compromise"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CondemnNode demotes a manager that may be compromised, and starts the replacement of
// all keys and tokens that it knew. The request is one log entry; the current leader
// executes it.
func (s *Server) CondemnNode(ctx context.Context, msg *controlv1.CondemnNodeRequest) (*controlv1.CondemnNodeResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) {
		var f faults.List
		validateRotationEnd(&f, msg.GetDeadline(), msg.GetOnStraggler())
		if err := f.Err("node " + msg.GetRef()); err != nil {
			return id.ID{}, err
		}
		if err := compromise.CheckPolicy(snap, msg); err != nil {
			return id.ID{}, err
		}
		return s.compromisedNode(ctx, snap, msg.GetRef())
	}
	var joined bool
	var warnings []string
	_, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) (err error) {
		joined, warnings, err = s.startRecovery(tx, x, msg, callerName(ctx))
		return err
	})
	if err != nil {
		return nil, err
	}
	return &controlv1.CondemnNodeResponse{Root: rootView(s.snapshot()), Joined: joined, Warnings: warnings}, nil
}

// compromisedNode returns the id of the node to which ref refers. It also finds compromised
// nodes that are already removed, by their name or id.
func (s *Server) compromisedNode(ctx context.Context, snap *store.Snapshot, ref string) (id.ID, error) {
	x, err := idOrError(lookup.Node(ctx, snap, s.cfg.Self, ref))
	if !errdefs.IsNotFound(err) {
		return x, err
	}
	for _, c := range snap.Cluster().GetCondemnation().GetNodes() {
		if x := id.Of(c.GetNode()); ref == c.GetName() || ref == x.String() || ref == x.Short() {
			return x, nil
		}
	}
	return id.ID{}, err
}

func (s *Server) startRecovery(tx *store.Tx, x id.ID, msg *controlv1.CondemnNodeRequest, by string) (joined bool, warnings []string, err error) {
	c, err := cluster(tx.Snapshot)
	if err != nil {
		return false, nil, err
	}
	n := tx.Node(x)
	entry := &modelv1.Condemned{Node: x.Bytes(), Name: nameOf(n, x), Remove: msg.GetRemove(), Exposure: compromise.WorkerExposure(tx.Snapshot, n)}
	c = proto.CloneOf(c)
	joined = compromise.Begin(c, entry, msg, by, now(tx.Base()))
	out := c.GetCondemnation().GetStep() > modelv1.CondemnationStep_CONDEMNATION_STEP_OUT
	switch {
	case n == nil && !joined:
		return false, nil, lookup.NotFound("node", msg.GetRef())
	case n == nil:
	case out && msg.GetRemove():
		if known := compromise.FindNode(c.GetCondemnation(), x.Bytes()); known.GetExposure() != nil {
			known.Exposure = entry.GetExposure()
		}
		// The entry in the cluster comes first: it allows to delete a node with pinned volumes.
		if err = tx.PutCluster(c); err == nil {
			err = tx.Delete(store.KindNode, x.Bytes())
		}
	case !joined:
		warnings, err = s.demote(tx, n, msg.GetRef())
	}
	if err != nil {
		return false, nil, err
	}
	if isWorker := compromise.FindNode(c.GetCondemnation(), x.Bytes()).GetExposure() != nil; !isWorker && len(c.GetRoot().GetKey()) == 0 {
		warnings = append(warnings, "the swarm cannot replace the root or the authentication key of an external CA; change the authentication key when the other keys are replaced")
	}
	return joined, append(warnings, floating.PortWarnings(tx.Base(), tx.Snapshot)...), tx.PutCluster(c)
}

// demote changes the desired role of a manager to worker.
func (s *Server) demote(tx *store.Tx, n *modelv1.Node, ref string) (warnings []string, err error) {
	if n.GetSpec().GetRole() != manager {
		if n.GetRole() != manager {
			warnings = []string{fmt.Sprintf("node %s is a worker; it has keys of the swarm only if it was a manager before", ref)}
		}
		if !n.GetSpec().GetWitness() {
			return warnings, nil
		}
		n = proto.CloneOf(n)
		n.Spec.Witness = false
		if err := s.checkWitnessRemoval(n, ref); err != nil {
			return nil, err
		}
		return warnings, tx.PutNode(n)
	}
	n = proto.CloneOf(n)
	n.Spec.Role = worker
	n.LeaveForced = true // no minimum keeps a task that only a manager may run
	managers := countOtherManagers(tx, n)
	if err := s.checkRemainingManagers(n, ref, managers); err != nil {
		return nil, err
	}
	if text := evenManagers(tx.Snapshot, n, managers); text != "" {
		warnings = append(warnings, text)
	}
	return warnings, tx.PutNode(n)
}

// nameOf returns the name, the host name or the short id of a node.
func nameOf(n *modelv1.Node, x id.ID) string {
	switch {
	case n.GetSpec().GetName() != "":
		return n.GetSpec().GetName()
	case n.GetDescription().GetHostname() != "":
		return n.GetDescription().GetHostname()
	}
	return x.Short()
}

// refuseTokens returns an error during the recovery from a compromised manager. A join token
// would pin the root whose key that manager knows.
func refuseTokens(c *modelv1.Cluster) error {
	condemnation := c.GetCondemnation()
	if condemnation == nil {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "join tokens are disabled: node %s may be compromised, and the keys that it knew are still being replaced",
		compromise.Names(condemnation.GetNodes())), `wait until they are replaced; "ctl swarm ca" shows the progress`)
}

// checkPromotion returns an error if the node may be compromised.
func checkPromotion(c *modelv1.Cluster, x id.ID, ref string) error {
	for _, n := range c.GetCondemnation().GetNodes() {
		if id.Of(n.GetNode()) == x {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s may be compromised and cannot be promoted: the keys and tokens that it had are still being replaced", ref),
				`wait until they are replaced; "ctl swarm ca" shows the progress`)
		}
	}
	return nil
}

// refuseAbort returns an error for the abort of a root rotation during the recovery from a
// compromised manager, because that manager knows the key of the previous root.
func refuseAbort(c *modelv1.Cluster) error {
	condemnation := c.GetCondemnation()
	if condemnation == nil {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the rotation of the root CA cannot be aborted: node %s may be compromised, so the swarm must not return to the previous root CA",
		compromise.Names(condemnation.GetNodes())), "follow the rotation with: ctl swarm ca --rotate; --deadline and --on-straggler set when and how it ends")
}

// RevokeToken ends a join token on behalf of the swarm, not of a user.
func RevokeToken(tx *store.Tx, token id.ID, reason string) error {
	return revoke(tx, token, "the swarm", reason)
}

// checkRotatorLimits limits callers without the role admin to a plain rotation. They may not provide
// a root, change settings, set a short deadline or replace the rotation of another
// caller.
func checkRotatorLimits(ctx context.Context, msg *controlv1.RotateRootRequest) error {
	if isAdmin(ctx) {
		return nil
	}
	var f faults.List
	f.Check(len(msg.GetCertificate()) == 0 && len(msg.GetKey()) == 0, "provide a root CA")
	f.Check(len(msg.GetExternal()) == 0 && len(msg.GetCross()) == 0, "use an external CA")
	f.Check(msg.GetCertExpiry() == 0, "change the lifetime of certificates")
	f.Check(!msg.GetReplace(), "replace the rotation in progress")
	f.Check(msg.GetDeadline() == 0 || time.Duration(msg.GetDeadline()) >= clusterspec.MinRotatorDeadline, "set a deadline of less than %v", clusterspec.MinRotatorDeadline)
	if len(f) == 0 {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "rotate root CA: the role admin is required to: %s", strings.Join(f, "; ")), "omit these options, or ask an admin")
}

// withoutOverrides returns msg without its deadline and straggler policy if a caller without the
// role admin joins a rotation in progress. Such a caller must not change the rotation.
func withoutOverrides(ctx context.Context, c *modelv1.Cluster, msg *controlv1.RotateRootRequest) *controlv1.RotateRootRequest {
	if isAdmin(ctx) || c.GetRoot().GetRotation() == nil {
		return msg
	}
	msg = proto.CloneOf(msg)
	msg.Deadline, msg.OnStraggler = 0, 0
	return msg
}
