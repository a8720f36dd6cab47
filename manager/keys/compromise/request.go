package compromise

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Deadline is the default time limit of the root rotation. Until the rotation ends,
// anyone with the old root's key can impersonate a manager.
const Deadline = 10 * time.Minute

const (
	stepOut     = modelv1.CondemnationStep_CONDEMNATION_STEP_OUT
	stepDataKey = modelv1.CondemnationStep_CONDEMNATION_STEP_DATA_KEY
	stepRoot    = modelv1.CondemnationStep_CONDEMNATION_STEP_ROOT
	quarantine  = modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE
)

// Begin records in c, a copy that the caller owns, that a node is compromised. It reports
// whether the node was already recorded. at is log time in Unix nanoseconds. An
// additional node restarts the steps, because it may know the keys replaced so far.
func Begin(c *modelv1.Cluster, node *modelv1.Condemned, msg *controlv1.CondemnNodeRequest, by string, at int64) (joined bool) {
	condemnation := c.GetCondemnation()
	if condemnation == nil {
		condemnation = &modelv1.Condemnation{Id: msg.GetRequestId(), StartedAt: at, By: by, Deadline: int64(Deadline), OnStraggler: quarantine}
		c.Condemnation = condemnation
	}
	if msg.GetDeadline() != 0 {
		condemnation.Deadline = msg.GetDeadline()
	}
	if msg.GetOnStraggler() != 0 {
		condemnation.OnStraggler = msg.GetOnStraggler()
	}
	if known := FindNode(condemnation, node.GetNode()); known != nil {
		known.Remove = known.GetRemove() || node.GetRemove()
		return true
	}
	condemnation.Nodes = append(condemnation.GetNodes(), node)
	condemnation.Step, condemnation.StepAt, condemnation.Roots = stepOut, at, nil
	condemnation.DataKey = max(store.ActiveKey(c), c.GetDataKey().GetOffered())
	noteKnownAccess(c)
	c.WorkerToken, c.ManagerToken, c.PreviousWorkerToken, c.PreviousManagerToken, c.PreviousUntil = nil, nil, nil, nil, 0
	return false
}

// CheckPolicy refuses a request to wait for users if the recovery has no rotation that could wait for them.
func CheckPolicy(snap *store.Snapshot, msg *controlv1.CondemnNodeRequest) error {
	root := snap.Cluster().GetRoot()
	if msg.GetOnStraggler() != modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT || !rootKeyExternal(root) || len(root.GetRotation().GetFrom().GetKey()) > 0 {
		return nil
	}
	users := usersOfAncestors(snap)
	if len(users) == 0 {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "with an external CA, the recovery cannot wait for the users with certificates of earlier roots (%d), such as %s", len(users), users[0].GetName()),
		"omit --on-straggler wait, and then give them new contexts: ctl user renew USER -o FILE")
}

// FindNode returns the entry of a node, or nil if the node is not compromised.
func FindNode(c *modelv1.Condemnation, node []byte) *modelv1.Condemned {
	for _, n := range c.GetNodes() {
		if bytes.Equal(n.GetNode(), node) {
			return n
		}
	}
	return nil
}

// Names returns the names of the nodes for a message.
func Names(nodes []*modelv1.Condemned) string {
	var names []string
	for _, n := range nodes {
		names = append(names, cmp.Or(n.GetName(), "unnamed node"))
	}
	return strings.Join(names, ", ")
}

// View adds the state of the compromise recovery to v.
func View(c *modelv1.Cluster, v *controlv1.RootView) *controlv1.RootView {
	v.Condemnation, v.Condemned = proto.CloneOf(c.GetCondemnation()), proto.CloneOf(c.GetCondemned())
	if x := v.GetCondemnation(); x != nil {
		x.KnownAccess = nil
	}
	if x := v.GetCondemned(); x != nil {
		x.KnownAccess = nil
	}
	return v
}

// knowsRoot reports whether the compromised managers know the root with this digest.
func knowsRoot(c *modelv1.Condemnation, digest []byte) bool {
	return slices.ContainsFunc(c.GetRoots(), func(d []byte) bool { return bytes.Equal(d, digest) })
}
