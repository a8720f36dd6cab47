package node

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// describe adds the state of the membership to the response of "ctl info".
func (mem *member) describe(out *localv1.InfoResponse) {
	v, s := mem.snapshot(), mem.agent.Status()
	cred := mem.node.holder.Get()
	out.Node, out.Cluster = mem.identity.Node.Bytes(), mem.identity.Cluster.Bytes()
	out.Role = cred.Identity.Role
	out.Wanted, out.Witness = v.desired.GetRole(), mem.node.isWitness()
	out.CertNotAfter = cred.Identity.NotAfter.UnixNano()
	out.CertRenewAt = mem.renewer.NextAt().UnixNano()
	for _, m := range s.Managers.GetManagers() {
		out.ManagerAddresses = append(out.ManagerAddresses, m.GetAddress())
	}
	out.Running = uint32(s.Running) //nolint:gosec // a host runs fewer than 2^32 containers
	out.Conditions = mem.agent.Conditions()
	out.Description, out.Runtime = s.Session.Description, s.Session.Description.GetRuntime()
	mem.mu.Lock()
	out.Address, out.FipsRequired = endpoint{advertise: mem.me.Settings.Advertise}.host(), mem.me.Settings.FIPS
	if mem.clock.ahead != 0 {
		out.ClockAhead, out.ClockBy = int64(mem.clock.ahead), mem.clock.by.Bytes()
	}
	mem.mu.Unlock()
	switch {
	case v.pending != nil:
		out.State, out.Error = localv1.State_STATE_PENDING, fmt.Sprintf("%v: %v", v.revoked, v.pending)
	case v.revoked != "":
		out.State, out.Error = localv1.State_STATE_ERROR, cmp.Or(v.renewalErr, v.revoked)
	case v.clone != "":
		out.State, out.Error = localv1.State_STATE_ERROR, v.clone
	case v.fault != nil && v.desired.GetWitness() != nil:
		out.Error = "this node cannot be the witness: " + v.fault.Error()
	case v.fault != nil:
		out.State, out.Error = localv1.State_STATE_ERROR, v.fault.Error()
	case v.addressErr != nil:
		out.Error = v.addressErr.Error() + "; the node waits for it"
	case s.Session.Disconnected.Err != nil:
		out.Error = fmt.Sprintf(`no session with a manager for %v; retrying all managers, last error: %v; after a restore or a move of all managers, run "ctl swarm join" here`,
			time.Since(s.Session.Disconnected.Since).Round(time.Second), s.Session.Disconnected.Err)
	}
	if v.manager != nil {
		v.manager.Describe(out)
	}
	if out.GetOutOfContact() && v.formerFault != nil && out.GetError() == "" {
		out.State, out.Error = localv1.State_STATE_ERROR, v.formerFault.Error()
	}
}

// withHint returns the text of err with its hint, for a place that has no line for hints.
func withHint(err error) string {
	if hint := rpc.HintOf(err); hint != "" {
		return err.Error() + "; " + hint
	}
	return err.Error()
}

// runtimeConditions returns a condition if the bundled containerd does not listen. In a swarm, the agent checks containerd instead.
func (n *Node) runtimeConditions(ctx context.Context) []*modelv1.NodeCondition {
	if n.containerdSocket == "" {
		return nil
	}
	dialer := net.Dialer{Timeout: time.Second}
	if c, err := dialer.DialContext(ctx, "unix", n.containerdSocket); err == nil {
		_ = c.Close() // nothing was sent
		return nil
	}
	return []*modelv1.NodeCondition{{
		Type:    modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE,
		Message: "containerd does not answer; if this lasts, see " + filepath.Join(n.cfg.StateDir, "containerd", "containerd.log"),
	}}
}
