package manager

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// peerConns holds one persistent connection to each other manager. Each connection verifies
// the node id of its peer. So the handshake fails if another host now has the address.
type peerConns struct {
	holder  *ca.Holder
	options []grpc.DialOption

	mu       sync.Mutex // guards the fields below; no I/O under this lock
	conns    map[id.ID]*peerConn
	replaced map[*grpc.ClientConn]*time.Timer // replaced connections; the timer closes them
	closed   bool                             // rejects new connections, which would never be closed
}

type peerConn struct {
	address string
	// credential is this node's credential at the time of the connection. The peer checks this
	// credential for as long as the connection lasts, and refuses one that is too old.
	credential *ca.Credential
	conn       *grpc.ClientConn
}

// replacedConnLifetime is how long a connection stays open for its running calls after a renewed
// certificate replaced it.
const replacedConnLifetime = time.Minute

func newPeerConns(holder *ca.Holder, options []grpc.DialOption) *peerConns {
	return &peerConns{holder: holder, options: options, conns: make(map[id.ID]*peerConn), replaced: make(map[*grpc.ClientConn]*time.Timer)}
}

// connTo returns the connection to a manager. It opens one if the address or this node's
// certificate has changed.
func (c *peerConns) connTo(node id.ID, address string) (*grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, rpc.Errorf(errdefs.ErrUnavailable, "this manager is stopping")
	}
	old, shown := c.conns[node], c.holder.Get()
	if old != nil && old.address == address && old.credential == shown {
		if old.conn.GetState() == connectivity.TransientFailure {
			// The manager was unreachable and may be the leader now. Without the reset,
			// calls would also wait for the end of the backoff.
			old.conn.ResetConnectBackoff()
		}
		return old.conn, nil
	}
	conn, err := rpc.Dial(address, rpc.ClientTLS(c.holder, rpc.Peer{Node: node, Grace: rpc.ExpiredGrace}), c.options...)
	if err != nil {
		return nil, err
	}
	c.conns[node] = &peerConn{address: address, credential: shown, conn: conn}
	switch {
	case old == nil:
	case old.address != address:
		_ = old.conn.Close() // the member has moved; calls to the old address fail
	default:
		c.replaced[old.conn] = time.AfterFunc(replacedConnLifetime, func() { c.closeReplaced(old.conn) })
	}
	return conn, nil
}

// closeReplaced closes a replaced connection.
func (c *peerConns) closeReplaced(conn *grpc.ClientConn) {
	c.mu.Lock()
	delete(c.replaced, conn)
	c.mu.Unlock()
	_ = conn.Close() // its calls had replacedConnLifetime to finish
}

func (c *peerConns) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for node, k := range c.conns {
		_ = k.conn.Close() // the manager stops, so no call needs the connection
		delete(c.conns, node)
	}
	for conn, timer := range c.replaced {
		timer.Stop()
		_ = conn.Close()
		delete(c.replaced, conn)
	}
}

// dialMember opens a separate connection for consensus, which must close it.
func (m *Manager) dialMember(raftID uint64, address string) (*grpc.ClientConn, error) {
	node, err := m.nodeOf(raftID)
	if err != nil {
		return nil, err
	}
	peer := rpc.Peer{Node: node, Grace: rpc.ExpiredGrace, AnyRole: m.isWitness(raftID)}
	return rpc.Dial(address, rpc.ClientTLS(m.cfg.Credential, peer), rpc.WithDialer(m.cfg.Dial)...)
}

// isWitness reports whether a member is the witness.
func (m *Manager) isWitness(raftID uint64) bool {
	return store.IsWitness(m.store.Snapshot().Member(raftID))
}

// nodeOf returns the node of a member, from the cluster state or, if it has no record there, from
// the join response or the new members.
func (m *Manager) nodeOf(raftID uint64) (id.ID, error) {
	snap := m.store.Snapshot()
	if rec := snap.Member(raftID); rec != nil {
		return id.FromBytes(rec.GetNode())
	}
	if p, ok := m.unrecordedPeer(snap, raftID); ok {
		return p.Node, nil
	}
	return id.ID{}, fmt.Errorf("member %016x: this manager has no record of it", raftID)
}

// ping returns nil if the node responds at the address. The TLS handshake proves its
// identity.
func (m *Manager) ping(ctx context.Context, node id.ID, address string) error {
	peer := rpc.Peer{Node: node, AnyRole: m.store.Snapshot().Node(node).GetSpec().GetWitness()}
	conn, err := rpc.Dial(address, rpc.ClientTLS(m.cfg.Credential, peer), rpc.WithDialer(m.cfg.Dial)...)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = raftv1.NewRaftClient(conn).Ping(ctx, &raftv1.PingRequest{})
	return err
}

// followMembers updates the transport's peer addresses when the member records change. A member
// that joins has no records and waits for the leader's stream, because the managers refuse its
// own streams until they have its record.
func (m *Manager) followMembers(ctx context.Context) error {
	w := m.store.Watch(store.Key{Kind: store.KindMember})
	defer w.Close()
	known := make(map[uint64]string)
	for {
		w.Take()
		m.setPeers(known, m.store.Snapshot())
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-w.C():
		}
	}
}

func (m *Manager) setPeers(known map[uint64]string, snap *store.Snapshot) {
	seen := make(map[uint64]bool)
	for rec := range snap.Members() {
		seen[rec.GetRaftId()] = true
		if rec.GetRaftId() != m.raft.Status().RaftID && known[rec.GetRaftId()] != rec.GetAddress() {
			known[rec.GetRaftId()] = rec.GetAddress()
			m.transport.SetPeer(rec.GetRaftId(), rec.GetAddress())
		}
	}
	for raftID := range known {
		if !seen[raftID] {
			delete(known, raftID)
			m.transport.RemovePeer(raftID)
		}
	}
}

// hostname returns the name of a node for messages.
func hostname(n *modelv1.Node, node id.ID) string {
	if h := n.GetDescription().GetHostname(); h != "" {
		return h
	}
	return node.Short()
}
