package manager

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/consensus/wire"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// WitnessConfig configures a Witness. Only Dial is optional.
type WitnessConfig struct {
	// Dir is the directory of the encrypted log and snapshots.
	Dir string
	// Node and Cluster are the ids of this node and its cluster. The raft id is in Dir.
	Node, Cluster id.ID
	// Credential is the node's certificate and key.
	Credential *ca.Holder
	// Server is the node's gRPC server.
	Server *rpc.Server
	// Hello is the first message of this node on each stream. The Witness sets cluster, node
	// and history.
	Hello *rpcv1.Hello
	// Address is the address at which the managers reach this node.
	Address string
	// FIPS is true if the swarm requires FIPS 140-3 mode.
	FIPS bool
	// State is the newest state from a manager.
	State *dispatchv1.WitnessState
	// HasQuorum reports whether the managers have a quorum and send this node their newest state.
	HasQuorum func() bool
	// Dial opens connections to managers. Nil means a net.Dialer.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Log receives log records.
	Log *slog.Logger
}

// A Witness is the raft membership of a worker. It stores the encrypted log and votes. It has no
// data key, so it reads no entry, serves no API and does not lead. The managers send it what it
// needs of the state, see Update.
type Witness struct {
	cfg       WitnessConfig
	raft      *consensus.Runner
	transport *transport
	oldestKey chan struct{} // capacity 1: signals a new state

	mu    sync.Mutex // guards the field below
	state *dispatchv1.WitnessState
}

// WitnessLog creates the empty log of a witness that joins. l needs no Ring.
func WitnessLog(l RaftLog) error {
	cfg := l.config(nil)
	cfg.Machine, cfg.Ring = nil, nil
	return consensus.JoinDir(cfg)
}

// OpenWitness opens the log of this member. Call Run to start the Witness.
func OpenWitness(cfg WitnessConfig) (*Witness, error) {
	w := &Witness{cfg: cfg, transport: &transport{}, oldestKey: make(chan struct{}, 1)}
	raft, err := consensus.Open(consensus.Config{
		Dir: cfg.Dir, Cluster: cfg.Cluster, Node: cfg.Node, Transport: w.transport, Snapshots: w.snapshots, Log: cfg.Log,
	})
	if err != nil {
		return nil, err
	}
	w.raft = raft
	w.transport.Transport = wire.New(wire.Config{
		RaftID: w.RaftID(), Address: cfg.Address, Hello: w.hello, Check: w.isMember, Probe: cfg.Dial, Log: cfg.Log,
		FIPS:         func() bool { return cfg.FIPS },
		FeatureLevel: func() uint32 { return featurelevel.Floor },
		Dial: func(_ context.Context, raftID uint64, address string) (*grpc.ClientConn, error) {
			return w.dial(raftID, address)
		},
	})
	w.Update(cfg.State)
	return w, nil
}

// RaftID returns the raft id of this member.
func (w *Witness) RaftID() uint64 { return w.raft.Status().RaftID }

// Votes reports whether this member is a voter.
func (w *Witness) Votes() bool {
	s := w.raft.Status()
	for _, v := range s.Voters {
		if v == s.RaftID {
			return true
		}
	}
	return false
}

// Run takes part in the raft group until ctx ends or consensus fails.
func (w *Witness) Run(ctx context.Context) error {
	w.cfg.Server.SetManager(w, nil)
	w.cfg.Server.Mount(&raftv1.Raft_ServiceDesc, w.transport.Server())
	defer func() {
		w.cfg.Server.Mount(&raftv1.Raft_ServiceDesc, nil)
		w.cfg.Server.SetManager(nil, nil)
		w.cfg.Server.Recheck()
	}()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return named("consensus", w.raft.Run(ctx)) })
	g.Go(func() error { return w.dropOldKeys(ctx) })
	err := g.Wait()
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// Update sets the newest state from a manager.
func (w *Witness) Update(state *dispatchv1.WitnessState) {
	w.mu.Lock()
	old := w.state
	w.state = state
	w.mu.Unlock()
	if proto.Equal(old, state) {
		return
	}
	for _, m := range state.GetMembers() {
		w.transport.SetPeer(m.GetRaftId(), m.GetAddress())
	}
	for _, m := range old.GetMembers() {
		if peerOf(state, func(p *dispatchv1.WitnessPeer) bool { return p.GetRaftId() == m.GetRaftId() }) == nil {
			w.transport.RemovePeer(m.GetRaftId())
		}
	}
	w.cfg.Server.Recheck() // a removed member loses its streams
	wait.Notify(w.oldestKey)
}

func (w *Witness) current() *dispatchv1.WitnessState {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state
}

// peerOf returns the first member for which is returns true, or nil.
func peerOf(state *dispatchv1.WitnessState, is func(*dispatchv1.WitnessPeer) bool) *dispatchv1.WitnessPeer {
	for _, m := range state.GetMembers() {
		if is(m) {
			return m
		}
	}
	return nil
}

func (w *Witness) snapshots() consensus.Snapshots {
	s := w.current()
	return consensus.Snapshots{Interval: s.GetSnapshotInterval(), Old: int(min(s.GetOldSnapshots(), maxOldSnapshots))}
}

func (w *Witness) hello() *rpcv1.Hello {
	h := proto.CloneOf(w.cfg.Hello)
	h.Cluster, h.Node, h.History = w.cfg.Cluster.Bytes(), w.cfg.Node.Bytes(), w.raft.History().Bytes()
	return h
}

// dial opens a connection for consensus, which must close it.
func (w *Witness) dial(raftID uint64, address string) (*grpc.ClientConn, error) {
	m := peerOf(w.current(), func(p *dispatchv1.WitnessPeer) bool { return p.GetRaftId() == raftID })
	node, err := id.FromBytes(m.GetNode())
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrUnavailable, "this witness does not know member %016x", raftID)
	}
	return rpc.Dial(address, rpc.ClientTLS(w.cfg.Credential, rpc.Peer{Node: node, Grace: rpc.ExpiredGrace}), rpc.WithDialer(w.cfg.Dial)...)
}

// oldKeysRetry is the pause after an attempt to drop old data that failed. The managers may not
// have a snapshot under the new key yet.
const oldKeysRetry = 5 * time.Second

// dropOldKeys removes all data from the disk that is encrypted with a data key which the swarm has
// replaced. A node that had this key could decrypt it.
func (w *Witness) dropOldKeys(ctx context.Context) error {
	for done := uint32(1); ; { // nothing is older than the first key
		if key := w.current().GetOldestDataKey(); key > done {
			err := w.raft.RewriteLog(ctx, key)
			if err == nil {
				done = key
				w.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "removed the data that is encrypted with previous data keys", slog.Uint64("key", uint64(key)))
				continue
			}
			w.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "data that is encrypted with previous data keys remains, will retry", slog.Any("err", err))
			if !wait.Sleep(ctx, oldKeysRetry) {
				return ctx.Err()
			}
			continue
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-w.oldestKey:
		}
	}
}

// isMember returns nil if the caller is the node of the member raftID.
func (w *Witness) isMember(ctx context.Context, raftID uint64) error {
	caller, _ := rpc.FromContext(ctx)
	m := peerOf(w.current(), func(p *dispatchv1.WitnessPeer) bool { return p.GetRaftId() == raftID })
	switch {
	case m == nil:
		return rpc.Errorf(errdefs.ErrUnavailable, "this witness does not know member %016x yet", raftID)
	case caller.Node.IsZero() || string(m.GetNode()) != string(caller.Node.Bytes()):
		return rpc.Errorf(errdefs.ErrPermissionDenied, "node %s claims to be member %016x, which is another node", caller.Node, raftID)
	}
	return nil
}

var _ rpc.Authorizer = (*Witness)(nil)

// Member returns nil if the node belongs to the raft group and its certificate is recorded. A certificate that this witness
// does not know counts only while there is no quorum: the managers may need this vote before they can send its record.
func (w *Witness) Member(_ context.Context, p rpc.Proof) error {
	m := peerOf(w.current(), func(m *dispatchv1.WitnessPeer) bool { return string(m.GetNode()) == string(p.Identity.Node.Bytes()) })
	switch {
	case m == nil && p.Open:
		return rpc.Errorf(errdefs.ErrPermissionDenied, "node %s is not a member of the raft group", p.Identity.Node)
	case m == nil:
		return rpc.Errorf(errdefs.ErrUnavailable, "this witness does not know yet whether node %s is a member of the raft group", p.Identity.Node)
	case p.Generation < m.GetGeneration():
		return rpc.Errorf(errdefs.ErrUnauthenticated, "certificate of node %s, generation %d: it was replaced by a newer one", p.Identity.Node, p.Generation)
	case len(m.GetKeys()) == 0 || slices.ContainsFunc(m.GetKeys(), func(key []byte) bool { return bytes.Equal(key, p.KeySHA256[:]) }) || !w.cfg.HasQuorum():
		return nil
	case p.Open:
		return rpc.Errorf(errdefs.ErrUnauthenticated, "certificate of node %s, generation %d: no manager has recorded it", p.Identity.Node, p.Generation)
	default:
		return rpc.Errorf(errdefs.ErrUnavailable, "certificate of node %s, generation %d: this witness does not know it yet", p.Identity.Node, p.Generation)
	}
}

// Node refuses the caller, because a witness serves only members of the raft group.
func (w *Witness) Node(context.Context, rpc.Proof) (modelv1.Role, error) {
	return 0, w.notManager()
}

// User refuses the caller.
func (w *Witness) User(context.Context, rpc.UserProof) (modelv1.UserRole, error) {
	return 0, w.notManager()
}

func (w *Witness) notManager() error {
	var managers []string
	for _, m := range w.current().GetMembers() {
		if m.GetRaftId() != w.RaftID() {
			managers = append(managers, m.GetAddress())
		}
	}
	return rpc.RefuseNotManager(managers)
}
