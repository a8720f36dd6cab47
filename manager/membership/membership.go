// Package membership changes the members of the raft group.
//
// It sends the keyring to a node that is to be a manager and adds the node as a learner. It
// makes the learner a voter when it has caught up, and removes a member whose node is to
// be a worker. A witness, which receives no keyring, votes beside an even number of managers. It
// follows Node.spec.role, which package control writes, and writes
// Node.role and the member records. If the cluster's settings allow it, it removes a dead
// manager and records the reason in the node.
//
// Invariants: there is one change at a time. One entry changes the group and the records.
// After each change the recently active voters are a quorum. The removal of a dead
// manager leaves at least three voters. Apply never refuses the transaction of a change, because a
// witness could not see the refusal.
package membership

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/keylock"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

const (
	// checkInterval is the interval at which Run checks the group without a change of the
	// records. No record shows that a learner has caught up.
	checkInterval = 250 * time.Millisecond
	// changeTimeout limits one membership change.
	changeTimeout = 10 * time.Second
	// pingTimeout limits the check that a new manager is reachable.
	pingTimeout = 5 * time.Second
)

// A Voter is a member with a vote.
type Voter struct {
	RaftID uint64
	// Active is true if the voter responded within an election timeout, and always for
	// the leader.
	Active bool
	// Unjudged is true if the voter is not active, but may respond at any moment, because the leader is new or reconnects.
	Unjudged bool
	// Unproven is true if the voter is new and has not yet been active for 2 s. Only this leader has that information.
	Unproven bool
	// Witness is true if the voter is the witness and not a manager.
	Witness bool
}

// A Learner is a member that is not yet a voter.
type Learner struct {
	RaftID uint64
	// CaughtUp is true if the learner is active and its log is near the commit index.
	CaughtUp bool
}

// Group is the raft group as its leader sees it. Each change of the group carries the
// transaction that changes the records.
type Group interface {
	Self() uint64
	Members() ([]Voter, []Learner)
	AddLearner(ctx context.Context, raftID uint64, address string, tx []byte) error
	Promote(ctx context.Context, raftID uint64, tx []byte) error
	// Retire makes a voter a learner.
	Retire(ctx context.Context, raftID uint64, tx []byte) error
	Remove(ctx context.Context, raftID uint64, tx []byte) error
	// TransferLeadership returns when another member leads. It sends why to the new
	// leader.
	TransferLeadership(ctx context.Context, why string) error
}

// Config configures a Server. Every field but Initiator and Record is required.
type Config struct {
	Store *store.Store
	// Commit proposes one transaction.
	Commit func(ctx context.Context, tx []byte) error
	Group  Group
	// Keyring returns the data keys, which a new manager receives before it becomes a
	// member.
	Keyring func() *logv1.Keyring
	// RecordRecipient records that a node will receive the data keys, before they are sent. RecordKeys
	// records which keys a manager has stored. Both run on the leader only.
	RecordRecipient func(ctx context.Context, node id.ID) error
	RecordKeys      func(ctx context.Context, node id.ID, kept *raftv1.KeptRequest) error
	// Initiator returns the initiator of the action in ctx for the audit trail, or nil without
	// one. Record writes events of another manager into the trail. If either is nil, its
	// part is not recorded.
	Initiator func(ctx context.Context) *logv1.Initiator
	Record    func(ctx context.Context, by id.ID, sights []*logv1.AuditEvent) error
	// Ping connects to an address and returns an error unless the node answers there.
	Ping func(ctx context.Context, node id.ID, address string) error
	// CommitTimes returns how long this manager takes to commit a change.
	CommitTimes func() *raftv1.CommitTimesResponse
	// CallNode sends a request to the agent of a node, and stores its answer in response. May be nil.
	CallNode func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request, response proto.Message) error
	Log      *slog.Logger
}

// A Server handles the requests of nodes that join or leave the group, and runs the
// membership changes.
type Server struct {
	raftv1.UnimplementedMembersServer

	cfg Config
	// change is held during a membership change: raft ignores a second concurrent one. See lockChange.
	change keylock.Locks
	// refused has the last logged error of each member, to log it only once.
	refused map[uint64]string
	// unreachableFor and witness belong to Run; change guards them.
	unreachableFor unreachableTicks
	witness        chosenWitness
}

// New returns a Server.
func New(cfg Config) *Server {
	return &Server{cfg: cfg, refused: make(map[uint64]string), unreachableFor: unreachableTicks{}}
}

// lockChange acquires the lock change, which the caller releases with leave. It returns an error if ctx ends before: another
// membership change can take until changeTimeout.
func (s *Server) lockChange(ctx context.Context) (leave func(), err error) {
	if leave, err = s.change.Lock(ctx, ""); err != nil {
		return nil, fmt.Errorf("wait for another membership change: %w", err)
	}
	return leave, nil
}

// managerNode returns the caller's record, or an error unless the caller is to be a manager.
func (s *Server) managerNode(ctx context.Context, doing string) (*modelv1.Node, error) {
	caller, ok := rpc.FromContext(ctx)
	if !ok || caller.Node.IsZero() {
		return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "%s: caller is not a node", doing)
	}
	n := s.cfg.Store.Snapshot().Node(caller.Node)
	switch {
	case n == nil:
		return nil, rpc.Errorf(errdefs.ErrNotFound, "%s: node %s", doing, caller.Node)
	case n.GetSpec().GetRole() != modelv1.Role_ROLE_MANAGER:
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "%s: the desired role of node %s is worker", doing, caller.Node),
			fmt.Sprintf(`run "ctl node promote %s" on a manager`, caller.Node.Short()))
	}
	return n, nil
}

// Join sends the keyring and the members of the group to a new manager.
func (s *Server) Join(ctx context.Context, req *raftv1.JoinRequest) (*raftv1.JoinResponse, error) {
	n, err := s.managerNode(ctx, "join the managers")
	if err != nil {
		return nil, err
	}
	if req.GetRaftId() == 0 || req.GetAddress() == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "join the managers: raft id and address are required")
	}
	node, err := id.FromBytes(n.GetId())
	if err != nil {
		return nil, err
	}
	if err := refusePublishedPort(ctx, s.cfg.Store.Snapshot(), node, req.GetAddress()); err != nil {
		return nil, err
	}
	pctx, stop := context.WithTimeout(ctx, pingTimeout)
	defer stop()
	if err := s.cfg.Ping(pctx, node, req.GetAddress()); err != nil {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "join the managers: node %s cannot be reached at %s: %v", node, req.GetAddress(), err),
			"open the port between the managers, or name another address with --advertise-addr")
	}
	snap := s.cfg.Store.Snapshot()
	if _, err := levelOf(snap, req.GetHello()); err != nil {
		return nil, err
	}
	if snap.Cluster().GetFips() && !req.GetHello().GetFips() {
		return nil, rpc.RefuseFIPS("join the managers")
	}
	if err := s.cfg.RecordRecipient(ctx, node); err != nil {
		return nil, fmt.Errorf("join the managers: %w", err)
	}
	snap = s.cfg.Store.Snapshot()
	resp := &raftv1.JoinResponse{
		Keyring: s.cfg.Keyring(), History: snap.Cluster().GetHistory(),
		UnlockKey: snap.Cluster().GetUnlockKey(), UnlockNumber: snap.Cluster().GetUnlockNumber(),
	}
	for m := range snap.Members() {
		if m.GetRaftId() != req.GetRaftId() {
			resp.Peers = append(resp.Peers, &raftv1.Peer{RaftId: m.GetRaftId(), Node: m.GetNode(), Address: m.GetAddress()})
		}
	}
	return resp, nil
}

// Ready adds a node that has the keyring, or the witness, as a learner. A repeated call changes
// nothing.
func (s *Server) Ready(ctx context.Context, req *raftv1.ReadyRequest) (*raftv1.ReadyResponse, error) {
	var n *modelv1.Node
	var err error
	kind := modelv1.MemberKind_MEMBER_KIND_FULL
	if req.GetWitness() {
		kind = modelv1.MemberKind_MEMBER_KIND_WITNESS
		n, err = s.witnessNode(ctx, req)
	} else {
		n, err = s.managerNode(ctx, "join the managers")
	}
	if err != nil {
		return nil, err
	}
	node, err := id.FromBytes(n.GetId())
	if err != nil {
		return nil, err
	}
	leave, err := s.lockChange(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	snap := s.cfg.Store.Snapshot()
	level, err := levelOf(snap, req.GetHello()) // the cluster's level may have risen since Join
	if err != nil {
		return nil, err
	}
	if m := snap.MemberByNode(node); m != nil {
		if m.GetRaftId() == req.GetRaftId() {
			return &raftv1.ReadyResponse{Index: m.GetMeta().GetVersion()}, nil
		}
		// The node has a new raft id, so its old member will never respond again (see
		// "Rollback detection" in ordering-rules.md).
		if err := s.removeOnRequest(ctx, m, ""); err != nil {
			return nil, fmt.Errorf("join the managers: remove the previous member of node %s: %w", node, err)
		}
	}
	m := &modelv1.Member{
		RaftId: req.GetRaftId(), Node: node.Bytes(), Address: req.GetAddress(),
		Kind: kind, FeatureLevel: level,
	}
	tx, err := encode(s.initiator(ctx), putMember(m))
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithTimeout(ctx, changeTimeout)
	defer stop()
	if err := s.cfg.Group.AddLearner(ctx, req.GetRaftId(), req.GetAddress(), tx); err != nil {
		return nil, fmt.Errorf("add node %s as a learner: %w", node, err)
	}
	s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "member added as a learner", slog.String("node", node.String()), slog.String("addr", req.GetAddress()), slog.Bool("witness", req.GetWitness()))
	return &raftv1.ReadyResponse{Index: s.cfg.Store.Snapshot().Member(req.GetRaftId()).GetMeta().GetVersion()}, nil
}

// levelOf returns the feature level of a new manager, or an error if it is lower than the
// cluster's.
func levelOf(snap *store.Snapshot, hello *rpcv1.Hello) (uint32, error) {
	has, needs := max(hello.GetFeatureLevel(), 1), snap.FeatureLevel() // a hello without a level has the first one
	if has < needs {
		return 0, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "join the managers: version %s supports feature levels up to %d, the swarm uses level %d",
			hello.GetVersion(), has, needs), "install the version that the other managers run")
	}
	return has, nil
}

// Move records the new address of the calling manager or witness.
func (s *Server) Move(ctx context.Context, req *raftv1.MoveRequest) (*raftv1.MoveResponse, error) {
	caller, _ := rpc.FromContext(ctx)
	node := caller.Node
	if node.IsZero() || !store.IsWitness(s.cfg.Store.Snapshot().MemberByNode(node)) {
		if _, err := s.managerNode(ctx, "record a manager's address"); err != nil {
			return nil, err
		}
	}
	if err := s.SetAddress(ctx, node, req.GetRaftId(), req.GetAddress()); err != nil {
		return nil, err
	}
	return &raftv1.MoveResponse{}, nil
}

// SetAddress records the address at which a node's member is reachable.
func (s *Server) SetAddress(ctx context.Context, node id.ID, raftID uint64, address string) error {
	leave, err := s.lockChange(ctx) // it writes the whole record, which a membership change also does
	if err != nil {
		return err
	}
	defer leave()
	m := s.cfg.Store.Snapshot().MemberByNode(node)
	if m == nil || m.GetRaftId() != raftID {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "record the address of node %s: the raft id is not that of its member", node)
	}
	if _, _, err := net.SplitHostPort(address); err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "record the address of node %s: %q is not host:port", node, address)
	}
	if m.GetAddress() == address {
		return nil
	}
	if err := refusePublishedPort(ctx, s.cfg.Store.Snapshot(), node, address); err != nil {
		return err
	}
	moved := proto.CloneOf(m)
	moved.Address = address
	tx, err := encode(s.initiator(ctx), putMember(moved))
	if err != nil {
		return err
	}
	if err := s.cfg.Commit(ctx, tx); err != nil {
		return fmt.Errorf("record the address of node %s: %w", node, err)
	}
	s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "address of a manager changed", slog.String("node", node.String()), slog.String("addr", address))
	return nil
}

// refusePublishedPort returns an error if a service has published the port of a manager's address:
// the connections to the manager would reach the service.
func refusePublishedPort(ctx context.Context, snap *store.Snapshot, node id.ID, address string) error {
	_, text, _ := net.SplitHostPort(address)
	port, err := net.DefaultResolver.LookupPort(ctx, "tcp", text)
	if err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "address of the manager on node %s: %q is not host:port", node, address)
	}
	if svc := snap.Publisher(&modelv1.PublishedPort{Published: uint32(port)}); svc != nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "address of the manager on node %s: port %d is published by service %s", node, port, svc.GetSpec().GetName()),
			"choose another port for the daemon with --listen-addr, or change the service")
	}
	return nil
}

// Leave removes the caller from the group because it leaves the swarm.
func (s *Server) Leave(ctx context.Context, _ *raftv1.LeaveRequest) (*raftv1.LeaveResponse, error) {
	caller, ok := rpc.FromContext(ctx)
	if !ok || caller.Node.IsZero() {
		return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "leave the managers: caller is not a node")
	}
	leave, err := s.lockChange(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	m := s.cfg.Store.Snapshot().MemberByNode(caller.Node)
	if m == nil {
		return &raftv1.LeaveResponse{}, nil
	}
	reason := phrase.ManagerLeft
	if store.IsWitness(m) {
		reason = ""
	}
	if err := s.removeOnRequest(ctx, m, reason); err != nil {
		return nil, fmt.Errorf("leave the managers: node %s: %w", caller.Node, err)
	}
	return &raftv1.LeaveResponse{}, nil
}

func putMember(m *modelv1.Member) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: m}}
}

func putRole(node []byte, role modelv1.Role) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_NodeRole{NodeRole: &logv1.NodeRole{Node: node, Role: role}}}
}

// initiator returns the initiator of the action in ctx, or nil without one.
func (s *Server) initiator(ctx context.Context) *logv1.Initiator {
	if s.cfg.Initiator == nil {
		return nil
	}
	return s.cfg.Initiator(ctx)
}

// encode returns a transaction without expected versions, so it cannot conflict.
func encode(by *logv1.Initiator, ops ...*logv1.Operation) ([]byte, error) {
	return encodeUnit(by, &logv1.Unit{Operations: ops})
}

func encodeUnit(by *logv1.Initiator, unit *logv1.Unit) ([]byte, error) {
	b, err := proto.Marshal(&logv1.Transaction{Units: []*logv1.Unit{unit}, Initiator: by})
	if err != nil {
		return nil, fmt.Errorf("encode a membership change: %w", err)
	}
	return b, nil
}
