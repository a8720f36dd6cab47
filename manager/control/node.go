package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	manager = modelv1.Role_ROLE_MANAGER
	worker  = modelv1.Role_ROLE_WORKER
)

// nodeView returns a node with its state as a manager, as this manager sees it.
func (s *Server) nodeView(snap *store.Snapshot, n *modelv1.Node) *controlv1.NodeView {
	x := id.Of(n.GetId())
	view := &controlv1.NodeView{Node: publicNode(n), Self: x == s.cfg.Self, Manager: s.managerStatus(snap, x)}
	if snap.IsForTeams() { // the description names the volumes of all teams
		view = discoveredNode(view)
		if isolatesTasks(snap, n) { // without the cause
			view.Node.Status.DataPathFault = &modelv1.DataPathFault{Unreachable: true}
		}
	}
	return view
}

// isolatesTasks reports whether n is unreachable, and runs a task of the snapshot that needs other nodes.
func isolatesTasks(snap *store.Snapshot, n *modelv1.Node) bool {
	if !nodefault.IsUnreachable(n) {
		return false
	}
	for t := range snap.TasksByNode(id.Of(n.GetId())) {
		if t.HoldsReplica() && reconcile.NeedsDataPath(snap, t) {
			return true
		}
	}
	return false
}

// managerStatus returns the state of a node as a member of the raft group, or nil if it is none.
func (s *Server) managerStatus(snap *store.Snapshot, node id.ID) *controlv1.ManagerStatus {
	m := snap.MemberByNode(node)
	if m == nil {
		return nil
	}
	return &controlv1.ManagerStatus{
		Leader:       m.GetRaftId() == s.cfg.Group.Leader(),
		Reachability: s.cfg.Group.Reachability(m.GetRaftId()),
		Address:      m.GetAddress(), Voter: m.GetVoter(), RaftId: m.GetRaftId(),
		UnreachableSince: s.cfg.Group.MissedSince(m.GetRaftId()), StateDiffersSince: m.GetStateDiffersSince(), Witness: store.IsWitness(m),
	}
}

// ListNodes returns the nodes that match the filter, by id.
func (s *Server) ListNodes(ctx context.Context, msg *controlv1.ListNodesRequest) (*controlv1.ListNodesResponse, error) {
	if err := lookup.CheckFilter("nodes", msg.GetFilter(), "ids", "names", "labels", "node_labels", "roles", "memberships"); err != nil {
		return nil, err
	}
	snap, resp := s.snapshot(), &controlv1.ListNodesResponse{Clock: time.Now().UnixNano()}
	replaced := s.replacedHolders(ctx, snap)
	resp.Nodes, resp.NextPage = listPage(msg.GetPage(), snap.Nodes(), func(n *modelv1.Node) (*controlv1.NodeView, bool) {
		if !nodePasses(n, msg.GetFilter()) {
			return nil, false
		}
		if mayOnlyDiscover(ctx) {
			return discoveredNode(s.nodeView(snap, n)), true
		}
		return s.nodeView(snap, replaced.Corrected(n)), true
	})
	return resp, nil
}

func nodePasses(n *modelv1.Node, f *controlv1.Filter) bool {
	return lookup.IDPasses(id.Of(n.GetId()), f.GetIds()) &&
		lookup.NamePasses(f.GetNames(), n.GetSpec().GetName(), n.GetDescription().GetHostname()) &&
		lookup.LabelsPass(n.GetDescription().GetEngineLabels(), f.GetLabels()) &&
		lookup.LabelsPass(n.GetSpec().GetLabels(), f.GetNodeLabels()) &&
		oneOf(n.GetRole(), f.GetRoles()) &&
		oneOf(display.Membership(n), f.GetMemberships())
}

// GetNode returns one node.
func (s *Server) GetNode(ctx context.Context, msg *controlv1.GetNodeRequest) (*controlv1.GetNodeResponse, error) {
	snap := s.snapshot()
	n, err := lookup.Node(ctx, snap, s.cfg.Self, msg.GetRef())
	if err != nil {
		return nil, err
	}
	view := s.nodeView(snap, s.replacedHolders(ctx, snap).Corrected(n))
	if mayOnlyDiscover(ctx) {
		view = discoveredNode(view)
	}
	return &controlv1.GetNodeResponse{
		Node: view, Roots: snap.Cluster().GetRoot().GetCertificates(), Clock: time.Now().UnixNano(),
	}, nil
}

// UpdateNode changes the spec of a node. A new role takes effect later, after the raft
// group has changed.
func (s *Server) UpdateNode(ctx context.Context, msg *controlv1.UpdateNodeRequest) (*controlv1.UpdateNodeResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) {
		if err := checkNodeUpdate(msg); err != nil {
			return id.ID{}, err
		}
		return idOrError(lookup.Node(ctx, snap, s.cfg.Self, msg.GetRef()))
	}
	var warnings []string
	var unchanged bool
	var before *store.Snapshot
	var changed *modelv1.Node
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) (err error) {
		warnings, unchanged, err = s.editNode(tx, x, msg)
		before, changed = tx.Base(), proto.CloneOf(tx.Base().Node(x))
		if err != nil {
			return err
		}
		changed.Spec = tx.Node(x).GetSpec()
		belowMinimum, err := checkMinimums(tx, x, msg)
		warnings = slices.Concat(warnings, belowMinimum, floating.PortWarnings(tx.Base(), tx.Snapshot))
		return err
	})
	if err != nil {
		return nil, err
	}
	if changed != nil { // nil for a repeated request
		warnings = append(warnings, leaveWarnings(before, changed)...)
		warnings = append(warnings, lastCandidateWarnings(before, a.Object, changed)...)
	}
	snap := s.snapshot()
	n := snap.Node(a.Object)
	if n == nil {
		return nil, lookup.NotFound("node", a.Object.String())
	}
	return &controlv1.UpdateNodeResponse{Node: s.nodeView(snap, n), Unchanged: unchanged, Warnings: warnings, DeadlineIsSoft: hasSoftDeadline(snap, n)}, nil
}

func checkNodeUpdate(msg *controlv1.UpdateNodeRequest) error {
	var f faults.List
	if msg.Role != nil {
		f.Check(msg.GetRole() == manager || msg.GetRole() == worker, "role: want worker or manager")
	}
	f.Check(!msg.GetWitness() || msg.GetRole() != manager, "witness: a manager cannot be the witness")
	f.Check(!msg.GetReplaceWitness() || msg.GetWitness(), "replace witness: want a new witness")
	if msg.Availability != nil {
		_, known := modelv1.Availability_name[int32(msg.GetAvailability())]
		f.Check(known && msg.GetAvailability() != 0, "availability: want active, pause or drain")
	}
	f.Labels("label", msg.GetLabelsAdd())
	validateDrainDeadline(&f, "deadline", msg.GetDeadline())
	if msg.GetName() != "" {
		f.Name("name", msg.GetName())
	}
	return f.Err("node " + msg.GetRef())
}

// editNode stores the new spec and deadline of a node. unchanged is true if the request asks only for
// a role or the witness, and the spec already has it.
func (s *Server) editNode(tx *store.Tx, x id.ID, msg *controlv1.UpdateNodeRequest) (warnings []string, unchanged bool, err error) {
	old := tx.Node(x)
	if old == nil {
		return nil, false, lookup.NotFound("node", msg.GetRef())
	}
	if have := old.GetMeta().GetVersion(); msg.GetVersion() != 0 && msg.GetVersion() != have {
		return nil, false, request.OutOfSequence("node "+msg.GetRef(), have, msg.GetVersion())
	}
	n := proto.CloneOf(old)
	if n.Spec == nil {
		n.Spec = &modelv1.NodeSpec{Role: n.GetRole()}
	}
	editNodeSpec(n.Spec, msg)
	n.LeaveBy, n.LeaveForced = leaveBy(tx.Base(), n, msg), leaveForced(tx.Base(), n, msg)
	if proto.Equal(n.GetSpec(), old.GetSpec()) && !msg.GetRevoke() {
		if n.GetLeaveBy() != old.GetLeaveBy() || n.GetLeaveForced() != old.GetLeaveForced() {
			err = tx.PutNode(n)
		}
		return nil, msg.Role != nil || msg.Witness != nil, err
	}
	if msg.GetRevoke() {
		if warnings, err = revokeCerts(tx, n, msg.GetRef()); err != nil {
			return nil, false, err
		}
	}
	if err := renameNode(tx, x, old.GetSpec().GetName(), n.GetSpec().GetName()); err != nil {
		return nil, false, err
	}
	if n.GetSpec().GetWitness() != old.GetSpec().GetWitness() {
		if warnings, err = s.changeWitness(tx, n, msg); err != nil {
			return nil, false, err
		}
	}
	if n.GetSpec().GetRole() != old.GetSpec().GetRole() {
		more, err := s.changeRole(tx, n, msg.GetRef())
		if err != nil {
			return nil, false, err
		}
		warnings = append(warnings, more...)
	}
	return warnings, false, tx.PutNode(n)
}

// revokeCerts revokes all certificates of n. It returns an error for a manager, which
// must be demoted first to keep the quorum.
func revokeCerts(tx *store.Tx, n *modelv1.Node, ref string) (warnings []string, err error) {
	switch {
	case n.GetRole() == manager || n.GetSpec().GetRole() == manager || tx.MemberByNode(id.Of(n.GetId())) != nil:
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s is a manager: it must be demoted before its certificates are revoked", ref),
			"ctl node demote "+ref)
	case n.GetCurrent() == nil:
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s has no certificate", ref)
	}
	n.Revoked, n.RevokedAt, n.Wait = n.GetCurrent().GetGeneration(), tx.Base().Now().UnixNano(), nil
	return []string{fmt.Sprintf("all certificates of node %s are revoked. Its containers keep running; its tasks without a pinned volume are replaced when its lease ends. "+
		"The node requests a new certificate and waits for \"ctl node accept %s\". If its key was stolen, the thief can request one too: "+
		"compare the key that the command shows, or remove the node and let it join again", ref, ref)}, nil
}

func editNodeSpec(spec *modelv1.NodeSpec, msg *controlv1.UpdateNodeRequest) {
	if msg.Role != nil {
		spec.Role, spec.Witness = msg.GetRole(), false
	}
	if msg.Witness != nil {
		spec.Witness = msg.GetWitness()
	}
	if msg.Availability != nil {
		spec.Availability = msg.GetAvailability()
	}
	if msg.Name != nil {
		spec.Name = msg.GetName()
	}
	for _, k := range msg.GetLabelsRm() {
		delete(spec.GetLabels(), k)
	}
	if len(msg.GetLabelsAdd()) > 0 {
		if spec.Labels == nil {
			spec.Labels = make(map[string]string)
		}
		maps.Copy(spec.Labels, msg.GetLabelsAdd())
	}
}

// renameNode replaces the claim for the name of a node.
func renameNode(tx *store.Tx, x id.ID, old, name string) error {
	switch name {
	case old:
		return nil
	case lookup.Self:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "node %s: the name %q is reserved", x, lookup.Self),
			"choose another name; commands use this one for the node that they call")
	}
	if holder, held := tx.Holder(store.ClaimNodeName, name); held && name != "" {
		return rpc.Errorf(errdefs.ErrAlreadyExists, "the name %s belongs to node %s", name, holder)
	}
	if holder, held := tx.Holder(store.ClaimNodeName, old); held && holder == x {
		if err := tx.Release(store.ClaimNodeName, old, x); err != nil {
			return err
		}
	}
	if name == "" {
		return nil
	}
	return tx.Claim(store.ClaimNodeName, name, x)
}

// changeRole validates a change of role and returns warnings for the operator.
func (s *Server) changeRole(tx *store.Tx, n *modelv1.Node, ref string) (warnings []string, err error) {
	managers := countOtherManagers(tx, n) // after the change
	if n.GetSpec().GetRole() == manager {
		if err := checkPromotion(tx.Cluster(), id.Of(n.GetId()), ref); err != nil {
			return nil, err
		}
		if err := checkManagerVersion(tx, n, ref); err != nil {
			return nil, err
		}
		managers++
		if n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN {
			warnings = append(warnings, fmt.Sprintf("node %s is down: it becomes a manager when it returns", ref))
		}
	} else {
		if err := s.checkDemotion(tx, n, ref, managers); err != nil {
			return nil, err
		}
		warnings = append(warnings, compromisedWarning(ref))
	}
	if text := evenManagers(tx.Snapshot, n, managers); text != "" {
		warnings = append(warnings, text)
	}
	return warnings, nil
}

// checkManagerVersion returns an error if the other managers would refuse a node, because its version does not support the
// feature level of the swarm. A worker can keep such a version.
func checkManagerVersion(tx *store.Tx, n *modelv1.Node, ref string) error {
	d, needs := n.GetDescription(), tx.FeatureLevel()
	if d.GetVersion() == "" || featurelevel.OfNode(d) >= needs { // a new node has not reported its version yet
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s cannot become a manager: it runs version %s, and the swarm uses feature level %d", ref, d.GetVersion(), needs),
		"install the version of the managers on it")
}

// countOtherManagers counts the nodes other than n that should be managers.
func countOtherManagers(tx *store.Tx, n *modelv1.Node) (managers int) {
	for other := range tx.Nodes() {
		if other.GetSpec().GetRole() == manager && id.Of(other.GetId()) != id.Of(n.GetId()) {
			managers++
		}
	}
	return managers
}

// compromisedWarning returns the warning for a demotion: a former manager has held the swarm's
// keys.
func compromisedWarning(ref string) string {
	return fmt.Sprintf("%s had the keys of the swarm; if it may be compromised, shut down its host and replace all keys: "+
		"ctl node rm --compromised %s", ref, ref)
}

// checkDemotion returns an error if a demotion leaves no manager or no quorum. It also writes
// the cluster object, because the check depends on a count: of two concurrent demotions,
// one conflicts and is checked again.
func (s *Server) checkDemotion(tx *store.Tx, n *modelv1.Node, ref string, remain int) error {
	if err := s.checkRemainingManagers(n, ref, remain); err != nil {
		return err
	}
	if c := tx.Cluster(); c != nil {
		return tx.PutCluster(c)
	}
	return nil
}

// checkRemainingManagers returns an error if the demotion of n leaves no manager or no quorum. remain
// is the number of remaining managers.
func (s *Server) checkRemainingManagers(n *modelv1.Node, ref string, remain int) error {
	if remain == 0 {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "attempting to demote the last manager of the swarm: node %s", ref),
			"promote another node first: ctl node promote NODE")
	}
	switch err := s.cfg.Group.CanLose(id.Of(n.GetId())); {
	case errdefs.IsUnavailable(err): // the client tries again
		return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "node %s cannot be demoted now: %v", ref, err), "try again in a moment")
	case err != nil:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s cannot be demoted: this would result in a loss of quorum: %v", ref, err),
			"restart the other managers, or promote another node first")
	}
	return nil
}

// RemoveNode deletes a node. It never deletes a manager, even with force, because the
// manager must leave the raft group first.
func (s *Server) RemoveNode(ctx context.Context, msg *controlv1.RemoveNodeRequest) (*controlv1.RemoveNodeResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) {
		return idOrError(lookup.Node(ctx, snap, s.cfg.Self, msg.GetRef()))
	}
	var warnings []string
	var n *modelv1.Node
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) (err error) {
		if n = tx.Node(x); n == nil {
			return lookup.NotFound("node", msg.GetRef())
		}
		warnings, err = checkRemoval(tx.Snapshot, n, msg)
		if err != nil {
			return err
		}
		if err := tx.Delete(store.KindNode, x.Bytes()); err != nil {
			return err
		}
		warnings = slices.Concat(warnings, lastCandidateWarnings(tx.Base(), x, nil), floating.PortWarnings(tx.Base(), tx.Snapshot))
		return nil
	})
	resp := &controlv1.RemoveNodeResponse{Id: a.Object.Bytes(), Warnings: warnings}
	if err == nil && n != nil { // the present state also has the tasks that were placed while the entry was in flight
		resp.Exposure = s.snapshot().Exposure(n)
	}
	return resp, err
}

func checkRemoval(snap *store.Snapshot, n *modelv1.Node, msg *controlv1.RemoveNodeRequest) (warnings []string, err error) {
	x, ref := id.Of(n.GetId()), msg.GetRef()
	if err := volumes.CheckNodeRemoval(snap, x, ref, msg.GetForce()); err != nil {
		return nil, err
	}
	if err := clustervolumes.CheckNodeRemoval(snap, n, ref); err != nil {
		return nil, err
	}
	if store.IsWitness(snap.MemberByNode(x)) {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s is the witness: its vote must be removed first", ref), "ctl node demote "+ref)
	}
	if n.GetRole() == manager || n.GetSpec().GetRole() == manager || snap.MemberByNode(x) != nil {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s is a manager: it must be demoted to worker before removal", ref),
			"ctl node demote "+ref)
	}
	if err := checkNoExclusiveTask(snap, n, ref); err != nil {
		return nil, err
	}
	if n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN || n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING {
		return nil, nil
	}
	if !msg.GetForce() {
		hint := "run \"ctl swarm leave\" on it first, or use --force; if its host is dead, wait until it is Down"
		if isRefused(n) {
			hint = "its version is too old, so it never becomes Down; if its host is gone for good, use --force"
		}
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s is not down and can't be removed", ref), hint)
	}
	if snap.CountByNode(x) > 0 {
		warnings = append(warnings, fmt.Sprintf("node %s was not down: its tasks are replaced now, and its old containers may keep running", ref))
	}
	return warnings, nil
}

// oneOf reports whether want is empty or contains v.
func oneOf[T comparable](v T, want []T) bool { return len(want) == 0 || slices.Contains(want, v) }
