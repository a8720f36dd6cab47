package volume

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A pinned volume moves in these steps. The command "ctl volume move" repeats its request until the last one.
//
//  1. The leader writes a VolumeMove into the record of the volume, with an end in 30 s that the requests
//     extend. Until then, no task gets the volume.
//  2. The leader asks the old node to send the volume. The request names the new node and its keys. The old
//     node listens at [MovePort]. Until the end of the move, nothing on the old node gets the volume.
//  3. The leader asks the new node to receive it, and names the old node, its keys and its address.
//  4. The new node connects to the old one. Each side verifies that a root of the swarm has signed the other
//     certificate, and that it belongs to the node and has a key that the leader named.
//  5. The old node sends an archive. The new node writes it into a directory of its own, and then reads
//     everything back and compares the SHA-256.
//  6. At the next request, the new node gives the directory the name of the volume, and answers "done".
//  7. One entry ends the VolumeMove and pins the volume to the new node.
//  8. The leader ends the part of the old node, which then deletes its copy.
//
// If the requests end before step 6, both nodes stop, and the new one deletes what it has received. If they
// end before step 7, the new node has a copy that no task gets, because the volume is pinned to the old one.

const (
	// MovePort is the TCP port at which a node waits for the one that gets its volume. It is open only
	// during a move. Docker's firewall rules for a swarm allow it between all nodes.
	MovePort = 7946
	// moveProtocol names the protocol in the TLS handshake.
	moveProtocol = "skep-volume"
	// transferTimeout ends a transfer for which no request has arrived. The result is known for this time.
	transferTimeout = 30 * time.Second
	// stallTimeout ends a transfer whose connection transports nothing.
	stallTimeout = time.Minute
	// answerDelay is how long a request waits for the end of the transfer.
	answerDelay = 2 * time.Second
	// receivingPrefix begins the names of the directories for incomplete copies. No volume has such a name.
	receivingPrefix = ".receiving-"
)

// A Mover sends volumes of this host to other nodes, and receives volumes.
type Mover struct {
	volumes *Manager
	cred    *ca.Holder
	port    int
	network Network

	mu        sync.Mutex      // guards the fields below; held for memory only
	accepts   bool            // Run runs, so transfers can start
	ctx       context.Context //nolint:containedctx // that of Run
	transfers map[id.ID]*transfer
	running   sync.WaitGroup
}

// NewMover returns a Mover, which listens at port during a move. Run runs it.
func NewMover(volumes *Manager, cred *ca.Holder, port int) *Mover {
	return &Mover{volumes: volumes, cred: cred, port: port, network: hostNetwork{}, transfers: make(map[id.ID]*transfer)}
}

// A Network connects the two nodes of a move.
type Network interface {
	Listen(ctx context.Context, port int) (net.Listener, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
}

// UseNetwork replaces the network of the host, for tests of whole nodes. Call it before Run.
func (m *Mover) UseNetwork(n Network) { m.network = n }

type hostNetwork struct{}

func (hostNetwork) Listen(ctx context.Context, port int) (net.Listener, error) {
	return (&net.ListenConfig{}).Listen(ctx, "tcp", ":"+strconv.Itoa(port))
}

func (hostNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	return (&net.Dialer{Timeout: handshakeTimeout}).DialContext(ctx, "tcp", address)
}

// Run runs the transfers until ctx ends. It deletes what an earlier process has left: incomplete copies, and the rest of
// deleted volumes.
func (m *Mover) Run(ctx context.Context) error {
	_ = m.volumes.deleteLeft(receivingPrefix) // the next start tries it again
	m.accept(ctx, true)
	_ = m.volumes.deleteLeft(deletedPrefix) // transfers do not wait for it, because it can take long
	<-ctx.Done()
	m.accept(ctx, false)
	m.running.Wait()
	return nil
}

// accept sets whether transfers can start.
func (m *Mover) accept(ctx context.Context, accepts bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ctx, m.accepts = ctx, accepts
}

// A transfer is this node's part of a move.
type transfer struct {
	volume    string
	stop      context.CancelFunc
	idle      *time.Timer   // calls stop
	listening chan int      // capacity 1: the port
	wanted    chan struct{} // without capacity: a request waits while the copy is complete
	ended     chan struct{} // closed when err is final
	err       error
	copied    atomic.Int64
}

func moveID(b []byte) (id.ID, error) {
	x, err := id.FromBytes(b)
	if err != nil {
		return x, rpc.Errorf(errdefs.ErrInvalidArgument, "move a volume: %v", err)
	}
	return x, nil
}

// transfer returns the transfer of a move. The first call starts it with run, and ends an earlier move of the
// volume, which must have failed.
func (m *Mover) transfer(move []byte, volume string, run func(context.Context, *transfer) error) (*transfer, error) {
	x, err := moveID(move)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if t := m.transfers[x]; t != nil {
		t.idle.Reset(transferTimeout)
		return t, nil
	}
	if !m.accepts {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "move a volume: the node is starting or stopping")
	}
	for _, t := range m.transfers {
		if t.volume == volume {
			t.stop()
		}
	}
	ctx, stop := context.WithCancel(m.ctx)
	t := &transfer{
		volume: volume, stop: stop, idle: time.AfterFunc(transferTimeout, stop),
		listening: make(chan int, 1), wanted: make(chan struct{}), ended: make(chan struct{}),
	}
	m.transfers[x] = t
	m.running.Go(func() {
		defer stop()
		t.err = run(ctx, t)
		close(t.ended)
		<-ctx.Done() // later requests get the result
		t.idle.Stop()
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.transfers, x)
	})
	return t, nil
}

// end ends this node's part of a move. It returns the error of this node if it is the reason for the end.
func (m *Mover) end(ctx context.Context, move []byte) error {
	x, err := moveID(move)
	if err != nil {
		return err
	}
	m.mu.Lock()
	t := m.transfers[x]
	m.mu.Unlock()
	if t == nil {
		return nil
	}
	defer t.stop()
	select {
	case <-t.ended:
		if _, broke := errors.AsType[*net.OpError](t.err); broke {
			return nil // the other node has ended it
		}
		return moveError(t.err)
	default:
	}
	t.stop()
	select {
	case <-t.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// peer returns the id and the keys of the other node.
func peer(p *dispatchv1.VolumePeer) (node id.ID, keys []ca.Digest, err error) {
	if node, err = moveID(p.GetNode()); err != nil {
		return node, nil, err
	}
	for _, b := range p.GetKeys() {
		key, err := ca.DigestFromBytes(b)
		if err != nil {
			return node, nil, rpc.Errorf(errdefs.ErrInvalidArgument, "move a volume: %v", err)
		}
		keys = append(keys, key)
	}
	return node, keys, nil
}

// moveError marks the error of a transfer that has failed. Other errors can be those of a connection between
// the node and the managers, and the transfer continues.
func moveError(err error) error {
	if err == nil {
		return nil
	}
	return rpc.Errorf(errdefs.ErrAborted, "%s", strings.ReplaceAll(err.Error(), "\n", "; "))
}

// A stallingConn is a connection that breaks if it transports nothing for stallTimeout.
type stallingConn struct{ net.Conn }

func (c stallingConn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

func (c stallingConn) Write(p []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}
