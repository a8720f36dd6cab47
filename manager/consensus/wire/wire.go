// Package wire sends raft messages between members over gRPC. It uses one long-lived
// stream per peer and direction, and one stream per snapshot.
//
// It owns the connections to peers and their send queues, and reports broken connections
// to raft. It does not decide who may connect (rpc does, with WHO_MEMBER, and
// Config.Check), or choose the addresses of members (SetPeer does).
//
// Invariant: a message reaches only the member that it names as receiver, from the member
// that it names as sender, or it is lost. Only one machine at a time sends as a member, and
// the machine at the recorded address comes first. Every queue is bounded.
package wire

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"

	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/consensus"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
)

const (
	// queueBytes and queueCount limit the queue of one peer. Messages beyond the limits
	// are dropped, and the peer is reported unreachable.
	queueBytes = 16 << 20
	queueCount = 4096
	// frameBytes is the maximum size of a frame. A single larger message gets its own
	// frame.
	frameBytes = 1 << 20
	// chunkBytes is the size of the chunks of a snapshot.
	chunkBytes = 64 << 10
)

// Config configures a Transport. FIPS, FeatureLevel, OnHello, Check, Silent and Probe may be nil.
type Config struct {
	// RaftID is this member's raft id.
	RaftID uint64
	// Hello returns the hello message that this member sends first on every stream.
	Hello func() *rpcv1.Hello
	// Address is the address at which peers reach this member. If it is empty, it is not
	// sent.
	Address string
	// Dial returns an authenticated connection to a member. The Transport closes it.
	Dial func(ctx context.Context, raftID uint64, address string) (*grpc.ClientConn, error)
	// FIPS reports whether peers must be in FIPS 140-3 mode. Nil means that they need not
	// be.
	FIPS func() bool
	// FeatureLevel returns the feature level that every peer must support.
	// Nil means that it is not checked.
	FeatureLevel func() uint32
	// OnHello is called with each peer's hello message.
	OnHello func(raftID uint64, hello *rpcv1.Hello)
	// Check returns an error if the caller of ctx may not act as the member raftID.
	Check func(ctx context.Context, raftID uint64) error
	// Silent returns the members that do not respond to this one while it leads. Every frame
	// carries them. It must not block.
	Silent func() []uint64
	// Probe opens a plain connection to an address. Nil means a TCP connection with
	// net.Dialer.
	Probe func(ctx context.Context, address string) (net.Conn, error)
	// Log is the logger.
	Log *slog.Logger
}

// A Transport implements consensus.Transport over gRPC.
type Transport struct {
	cfg Config

	mu              sync.Mutex // guards the fields below; never held across I/O
	peers           map[uint64]*peer
	records         map[uint64]string         // addresses set by SetPeer
	streamAddresses map[uint64]*streamAddress // addresses that peers sent on their open streams
	silent          map[uint64][]uint64       // Config.Silent of each peer, from its last frame
	machines        map[uint64]machines
	handler         consensus.Handler // nil unless Run is running
	start           func(*peer)       // starts a peer's goroutines; nil unless Run is running
}

var _ consensus.Transport = (*Transport)(nil)

// New returns a Transport. It connects to peers only while Run is running.
func New(cfg Config) *Transport {
	if cfg.Probe == nil {
		cfg.Probe = func(ctx context.Context, address string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "tcp", address)
		}
	}
	if cfg.Silent == nil {
		cfg.Silent = func() []uint64 { return nil }
	}
	return &Transport{
		cfg: cfg, peers: map[uint64]*peer{}, records: map[uint64]string{}, streamAddresses: map[uint64]*streamAddress{},
		silent: map[uint64][]uint64{}, machines: map[uint64]machines{},
	}
}

// Run connects to the peers and passes received messages to h until ctx ends. All of its
// goroutines have ended when it returns.
func (t *Transport) Run(ctx context.Context, h consensus.Handler) error {
	var wg sync.WaitGroup
	t.mu.Lock()
	t.handler = h
	t.start = func(p *peer) {
		run, stop := context.WithCancel(ctx)
		p.stop = stop
		wg.Go(func() { p.run(run, h) })
		wg.Go(func() { p.runSnapshots(run, h) })
	}
	for _, p := range t.peers {
		t.start(p)
	}
	t.mu.Unlock()

	<-ctx.Done()
	t.mu.Lock()
	t.handler, t.start = nil, nil
	t.mu.Unlock()
	wg.Wait()
	return nil
}

// SetPeer sets the address of a member from its record. A new address replaces the
// connection, unless the member has sent its address on an open stream. Records may be
// outdated, especially while the log is replayed after a start.
func (t *Transport) SetPeer(raftID uint64, address string) {
	if raftID == t.cfg.RaftID || raftID == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.records[raftID] = address
	if t.streamAddresses[raftID] == nil {
		t.setAddress(raftID, address)
	}
}

// A streamAddress is the address that a member sent on a stream that is still open.
type streamAddress struct{ address string }

// setStreamAddress uses the address that a member sent, until the returned function is called. After
// that the address in the record applies again, as soon as the member is not connected. A member without a
// record is then forgotten: it may never get one, and it sends its address with its next stream.
func (t *Transport) setStreamAddress(raftID uint64, address string) (forget func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := &streamAddress{address}
	t.streamAddresses[raftID] = w
	t.setAddress(raftID, address)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.streamAddresses[raftID] != w {
			return // a newer stream sent an address, or the member was removed
		}
		delete(t.streamAddresses, raftID)
		record, p := t.records[raftID], t.peers[raftID]
		switch {
		case p == nil:
		case record == "":
			p.leave()
			delete(t.peers, raftID)
		case !p.isUp():
			t.setAddress(raftID, record)
		}
	}
}

// returnToRecord replaces p, whose stream has failed, if its address is from a stream that has ended.
func (t *Transport) returnToRecord(p *peer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if record := t.records[p.id]; record != "" && t.peers[p.id] == p && t.streamAddresses[p.id] == nil {
		t.setAddress(p.id, record)
	}
}

// setAddress sets the address of a member and replaces its connection if the address is new.
// The caller must hold t.mu.
func (t *Transport) setAddress(raftID uint64, address string) {
	if old := t.peers[raftID]; old != nil {
		if old.address == address {
			return
		}
		old.shutdown()
	}
	p := newPeer(t, raftID, address)
	t.peers[raftID] = p
	if t.start != nil {
		t.start(p)
	}
}

// peerConnected ends the delay before the next dial to a peer, because the peer has opened a
// stream to this member.
func (t *Transport) peerConnected(raftID uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[raftID]; p != nil {
		p.retryNow()
	}
}

// RemovePeer removes a member. It closes the connection after the queued messages are
// sent, or after a second.
func (t *Transport) RemovePeer(raftID uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.records, raftID)
	delete(t.silent, raftID)
	delete(t.streamAddresses, raftID)
	delete(t.machines, raftID)
	if p := t.peers[raftID]; p != nil {
		p.leave()
		delete(t.peers, raftID)
	}
}

// Connected reports whether this member's stream to a peer is up.
func (t *Transport) Connected(raftID uint64) bool {
	t.mu.Lock()
	p := t.peers[raftID]
	t.mu.Unlock()
	return p != nil && p.isUp()
}

// LastError returns why the last stream to a peer ended, or nil while one is up.
func (t *Transport) LastError(raftID uint64) error {
	t.mu.Lock()
	p := t.peers[raftID]
	t.mu.Unlock()
	if p == nil {
		return nil
	}
	return p.lastError()
}

// SilentAt reports whether the last frame of leader named raftID as a member that does not respond.
func (t *Transport) SilentAt(leader, raftID uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Contains(t.silent[leader], raftID)
}

func (t *Transport) setSilent(from uint64, silent []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(silent) == 0 {
		delete(t.silent, from)
		return
	}
	t.silent[from] = silent
}

// Send queues messages for their receivers. It does not block.
func (t *Transport) Send(msgs []*raftpb.Message) {
	t.mu.Lock()
	h := t.handler
	byPeer := make(map[*peer][]*raftpb.Message, len(t.peers))
	var order []*peer
	var unknown []*raftpb.Message
	for _, m := range msgs {
		p := t.peers[m.GetTo()]
		if p == nil {
			unknown = append(unknown, m) // no address known: lost, as on any network
			continue
		}
		if byPeer[p] == nil {
			order = append(order, p)
		}
		byPeer[p] = append(byPeer[p], m)
	}
	t.mu.Unlock()
	for _, m := range unknown {
		reportLost(m, h)
	}
	for _, p := range order {
		for _, m := range byPeer[p] {
			p.send(m, h)
		}
		wait.Notify(p.wake)
	}
}

// checkHello returns an error if a peer's hello message shows another cluster or history, a
// missing FIPS mode, or a program that is too old for the cluster.
func (t *Transport) checkHello(raftID uint64, theirs *rpcv1.Hello) error {
	ours := t.cfg.Hello()
	if string(theirs.GetCluster()) != string(ours.GetCluster()) {
		return fmt.Errorf("member %016x belongs to another cluster", raftID)
	}
	if string(theirs.GetHistory()) != string(ours.GetHistory()) {
		return fmt.Errorf("member %016x has another history of this cluster: one of the two members was started with --force-new-cluster, the other must rejoin", raftID)
	}
	if t.cfg.FIPS != nil && t.cfg.FIPS() && !theirs.GetFips() {
		return fmt.Errorf("member %016x is not in FIPS 140-3 mode, which the swarm requires: start its daemon as \"ctl daemon --fips\"", raftID)
	}
	if t.cfg.FeatureLevel != nil {
		if needs := t.cfg.FeatureLevel(); theirs.GetFeatureLevel() < needs {
			return fmt.Errorf("member %016x runs version %s, and the members with version %s need feature level %d: install the same version on all managers",
				raftID, theirs.GetVersion(), ours.GetVersion(), needs)
		}
	}
	if t.cfg.OnHello != nil {
		t.cfg.OnHello(raftID, theirs)
	}
	return nil
}

func (t *Transport) currentHandler() consensus.Handler {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.handler
}
