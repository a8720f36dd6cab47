package manager

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager/auditor"
	"github.com/skep-project/skep/manager/consensus/wire"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/dispatch"
	"github.com/skep-project/skep/manager/identity"
	"github.com/skep-project/skep/manager/keys/compromise"
	"github.com/skep-project/skep/manager/membership"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/replicacheck"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/streams"
	"github.com/skep-project/skep/manager/workload"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// components contains the components of a manager.
type components struct {
	control    *control.Server
	authority  *authority.Server
	dispatch   *dispatch.Server
	streams    *streams.Server
	membership *membership.Server
	reconcile  *reconcile.Loop
	registry   *identity.Registry
	compromise *compromise.Responder
	replicas   *replicacheck.Checker
	workloads  *workload.Server
}

// newComponents creates the components and connects them.
func (m *Manager) newComponents() (r components, err error) {
	a := raftAdapter{m}
	r.dispatch = dispatch.New(dispatch.Config{
		Store: m.store, Commit: m.commitUnits, Raft: a, Managers: identity.ManagerList, SpareImages: reconcile.SpareImages,
		Hello: m.hello, Admit: admitAgent, Self: m.cfg.Node, Log: m.cfg.Log,
	})
	r.streams = streams.New(streams.Config{
		Self: m.cfg.Node, Node: func(x id.ID) *modelv1.Node { return m.store.Snapshot().Node(x) }, Sessions: r.dispatch, Raft: a,
	})
	r.membership = membership.New(membership.Config{
		Store: m.store, Commit: m.commit, Group: a, Keyring: func() *logv1.Keyring { return m.cfg.Ring.Proto() },
		RecordRecipient: m.keys.RecordRecipient, RecordKeys: m.keys.RecordStored, Initiator: auditor.InitiatorOf, Record: m.recordAuditEvents,
		Ping: m.ping, CommitTimes: m.commitTimes, CallNode: r.streams.Call, Log: m.cfg.Log,
	})
	r.reconcile = reconcile.New(reconcile.Config{DB: m.db, Store: m.store, Heartbeats: r.dispatch, OnRound: m.counters.Round, Log: m.cfg.Log})
	r.registry = identity.NewRegistry(m.db)
	if r.authority, err = authority.New(authority.Config{Members: r.registry, ExternalSigner: m.externalCA, Self: m.cfg.Node, Log: m.cfg.Log}); err != nil {
		return components{}, err
	}
	r.compromise = compromise.New(compromise.Config{DB: m.db, Log: m.cfg.Log, Revoke: control.RevokeToken, Rotate: RootMaker{Authority: r.authority}.Prepare})
	r.replicas = replicacheck.New(replicacheck.Config{
		Store: m.store, Consensus: replicas{a}, Version: version.Version, Ring: m.cfg.Ring, Place: m.replicaPlace,
		Commit: func(ctx context.Context, op *logv1.Operation) error {
			return m.commitUnits(ctx, []*logv1.Unit{{Operations: []*logv1.Operation{op}}})
		},
		Record: r.membership.RecordState, Log: m.cfg.Log,
	})
	r.workloads = workload.New(workload.Config{Snapshot: m.store.Snapshot, InContact: a.InContact, Barrier: a.Barrier, Record: m.sendAuditEvents, Log: m.cfg.Log})
	r.control, err = control.New(control.Config{
		Self: m.cfg.Node, DB: m.db, Group: group{a, r.membership}, Events: m.events, Users: r.authority, Roots: RootMaker{Authority: r.authority}, Managers: identity.ManagerList,
		SignCheckpoint: m.signCheckpoint, ResolveImage: m.cfg.ResolveImage, ImagePlatforms: m.cfg.ImagePlatforms, FindImage: m.cfg.FindImage,
		VerifyIdentities: m.cfg.VerifyIdentities, CallNode: r.streams.Call,
		OpenNode: openNode(r.streams), RecordUse: m.auditRecorder.RecordUse, CheckRecipients: checkRecipients, DialIssuer: m.cfg.Dial,
	})
	return r, err
}

// openNode returns a function that opens a stream to a node.
func openNode(s *streams.Server) func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message) (nodes.Stream, error) {
	return func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request proto.Message) (nodes.Stream, error) {
		str, err := s.Open(ctx, node, kind, request)
		if err != nil {
			return nil, err // not a nil pointer in an interface
		}
		return str, nil
	}
}

// group adapts the raft group for control.
type group struct {
	raftAdapter
	membership *membership.Server
}

// Leader returns the raft id of the leader.
func (g group) Leader() uint64 {
	lead, _ := g.raft.Leadership()
	return lead.Leader
}

// MissedSince returns when a member stopped responding to this manager, in Unix
// nanoseconds of the local clock; 0 if it responds.
func (g group) MissedSince(raftID uint64) int64 {
	answers := g.Reachability(raftID) != controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
	if since := g.unreachable.update(raftID, answers); !since.IsZero() {
		return since.UnixNano()
	}
	return 0
}

// Reachability returns whether a member responds to this manager and to the leader.
func (g group) Reachability(raftID uint64) controlv1.ManagerStatus_Reachability {
	s := g.raft.Status() // Progress and InContact depend on the role of the raft core, not on Leadership
	switch {
	case raftID == s.RaftID, s.Progress[raftID].Active, raftID == s.Leader && s.InContact:
		return controlv1.ManagerStatus_REACHABILITY_REACHABLE
	case !s.Leading && g.responds(raftID):
		return controlv1.ManagerStatus_REACHABILITY_REACHABLE
	}
	return controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
}

// contactGrace is how long a manager may be out of contact before its data is reported as
// old. An election is shorter.
const contactGrace = 3 * time.Second

// Contact returns nil while this manager is in contact with the quorum.
func (g group) Contact() error {
	select {
	case <-g.consensusDone: // the status is final
		return errStopping()
	default:
	}
	if f := g.Freshness(); f.InContact || f.Silence < contactGrace {
		return nil
	}
	return g.noLeader()
}

// RaiseFeatureLevel raises the cluster to the highest level that every manager supports, or a cluster below the floor to the floor.
func (g group) RaiseFeatureLevel(ctx context.Context, force bool) (level uint32, unchanged bool, err error) {
	if g.IsBelowFloor() {
		return featurelevel.Floor, false, g.raiseToFloor(ctx)
	}
	return g.membership.RaiseFeatureLevel(ctx, force)
}

// CanLose returns nil if the group keeps its quorum without the node's vote.
func (g group) CanLose(node id.ID) error { return g.membership.CanLose(node) }

// DiskSpace returns an error while the disk of this manager is too full for changes.
func (g group) DiskSpace() error { return g.raft.DiskSpace() }

// services returns the manager's services and their implementations.
func (m *Manager) services() map[*grpc.ServiceDesc]any {
	return map[*grpc.ServiceDesc]any{
		&controlv1.Control_ServiceDesc:    m.components.control,
		&cav1.Authority_ServiceDesc:       m.counters.Authority(m.components.authority),
		&dispatchv1.Dispatch_ServiceDesc:  m.counters.Dispatch(m.components.dispatch),
		&dispatchv1.Streams_ServiceDesc:   m.components.streams,
		&raftv1.Members_ServiceDesc:       m.components.membership,
		&raftv1.Replicas_ServiceDesc:      m.components.replicas,
		&raftv1.Raft_ServiceDesc:          m.transport.Server(),
		&workloadv1.Workloads_ServiceDesc: m.components.workloads,
	}
}

// mount registers the services on the node's server, and makes the server authorise and
// forward calls as a manager. It returns the authorizer of the callers.
func (m *Manager) mount() *identity.Authorizer {
	a := raftAdapter{m}
	authorizer := &identity.Authorizer{
		Store: m.store, Barrier: a.Barrier, InContact: a.InContact, StaleOK: a.StaleOK, IsJoinPeer: m.isJoinPeer, Managers: m.cfg.Managers,
	}
	m.cfg.Server.SetManager(authorizer, a)
	m.cfg.Server.SetAuditor(m.auditRecorder)
	for desc, impl := range m.services() {
		m.cfg.Server.Mount(desc, impl)
	}
	return authorizer
}

// unmount removes the services from the server and ends the open streams of nodes.
func (m *Manager) unmount() {
	for desc := range m.services() {
		m.cfg.Server.Mount(desc, nil)
	}
	m.cfg.Server.SetManager(nil, nil)
	m.cfg.Server.SetAuditor(nil)
	m.cfg.Server.Recheck()
}

// isJoinPeer reports whether a node was a member when this one joined.
func (m *Manager) isJoinPeer(node id.ID) bool {
	for _, p := range m.cfg.Peers {
		if p.Node == node {
			return true
		}
	}
	return false
}

// transport connects to the other members. It is empty until connect, because consensus
// needs it before this member's raft id is known.
type transport struct{ *wire.Transport }

// connect creates the transport of this member.
func (m *Manager) connect() {
	m.transport.Transport = wire.New(wire.Config{
		RaftID: m.raft.Status().RaftID, Address: m.cfg.Address, Hello: m.hello, Check: m.isMember, Probe: m.cfg.Dial, Log: m.cfg.Log,
		Silent:       func() []uint64 { return silentMembers(m.raft.Status()) },
		FIPS:         func() bool { return m.store.Snapshot().Cluster().GetFips() },
		FeatureLevel: func() uint32 { return max(featurelevel.Floor, m.store.Snapshot().FeatureLevel()) },
		Dial: func(_ context.Context, raftID uint64, address string) (*grpc.ClientConn, error) {
			return m.dialMember(raftID, address)
		},
	})
}

// isMember returns nil if the caller is the node of the member raftID, according to the
// cluster state or the join response, or if it is a new member.
func (m *Manager) isMember(ctx context.Context, raftID uint64) error {
	caller, ok := rpc.FromContext(ctx)
	if !ok || caller.Node.IsZero() {
		return rpc.Errorf(errdefs.ErrPermissionDenied, "member %016x: the caller is not a node", raftID)
	}
	node, err := m.nodeOf(raftID)
	if err != nil {
		if m.addNewMember(ctx, raftID, caller.Identity) {
			return nil
		}
		return rpc.Errorf(errdefs.ErrUnavailable, "%v", err)
	}
	if node != caller.Node {
		return rpc.Errorf(errdefs.ErrPermissionDenied, "node %s claims to be member %016x, which is node %s", caller.Node, raftID, node)
	}
	return nil
}

// JoinToken returns the default join token of a role.
func (m *Manager) JoinToken(role modelv1.Role) (string, error) {
	token, ok := store.DefaultJoinToken(m.store.Snapshot().Cluster(), role)
	if !ok {
		return "", fmt.Errorf("the swarm has no default join token: %w", errdefs.ErrNotFound)
	}
	return token.Reveal(), nil
}
