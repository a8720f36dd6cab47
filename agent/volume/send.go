package volume

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/tarcopy"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

const (
	// handshakeTimeout limits the handshake of a caller. The next one waits until it has ended.
	handshakeTimeout = 5 * time.Second
	// detachTimeout limits the wait for the containers of tasks that were removed.
	detachTimeout = 8 * time.Second
)

// Send sends a pinned volume to another node. The first request starts it; the others return its error. The
// last one ends it.
func (m *Mover) Send(ctx context.Context, req *dispatchv1.SendVolumeRequest) (*dispatchv1.SendVolumeResponse, error) {
	if req.GetEnd() {
		return &dispatchv1.SendVolumeResponse{}, m.end(ctx, req.GetMove())
	}
	node, keys, err := peer(req.GetTo())
	if err != nil {
		return nil, err
	}
	t, err := m.transfer(req.GetMove(), req.GetName(), func(ctx context.Context, t *transfer) error {
		return m.send(ctx, t, req, rpc.NodeTLS(m.cred, node, keys, moveProtocol))
	})
	if err != nil {
		return nil, err
	}
	port := 0
	select {
	case port = <-t.listening:
		t.listening <- port // for the next request
	case <-t.ended:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case <-t.ended:
		if t.err != nil {
			return nil, moveError(t.err)
		}
	default:
	}
	return &dispatchv1.SendVolumeResponse{Port: uint32(port)}, nil //nolint:gosec // it is a port
}

// send waits for the other node and sends it the volume. It keeps other users from the volume until the move
// has ended, so that nobody changes the original after the copy.
func (m *Mover) send(ctx context.Context, t *transfer, req *dispatchv1.SendVolumeRequest, config *tls.Config) error {
	name := req.GetName()
	leave, err := m.volumes.locks.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer leave()
	if err = m.maySend(name, req.GetId()); err == nil {
		err = m.awaitDetach(ctx, name, req.GetEnded())
	}
	if err != nil {
		return fmt.Errorf("volume %s: %w", name, err)
	}
	conn, err := m.awaitPeer(ctx, t, config)
	if err != nil {
		return fmt.Errorf("wait for the node that gets volume %s: %w", name, err)
	}
	defer conn.NetConn().Close() // the other node checks whether it has everything
	defer context.AfterFunc(ctx, func() { _ = conn.NetConn().Close() })()
	tree, err := tarcopy.OpenRoot(m.volumes.path(name))
	if err == nil {
		err = errors.Join(tree.ArchiveAll(conn, dataDir), tree.Close())
	}
	if err == nil {
		err = conn.Close()
	}
	if err != nil {
		return fmt.Errorf("send volume %s: %w", name, err)
	}
	<-ctx.Done()
	return nil
}

// awaitDetach waits until only the tasks in ended have containers with the volume. Those of tasks that were
// removed disappear soon.
func (m *Mover) awaitDetach(ctx context.Context, name string, ended [][]byte) error {
	for began := time.Now(); ; {
		user, err := m.volumes.userExcept(name, ended)
		switch {
		case err != nil || user.IsZero():
			return err
		case time.Since(began) >= detachTimeout:
			return fmt.Errorf("it is in use by task %s", user)
		}
		select {
		case <-time.After(detachTimeout / 80):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// maySend returns an error if this node does not have the data.
func (m *Mover) maySend(name string, volume []byte) error {
	r, err := m.volumes.read(name)
	if err != nil {
		return err
	}
	if x, err := id.FromBytes(volume); err != nil || r.ID != x.String() {
		return m.volumes.missing(name, m.volumes.path(name)+" is another volume")
	}
	if len(r.Options) > 0 {
		return errors.New("it mounts a file system, whose data is not on the node; unpin it, and create it on the other node")
	}
	return m.volumes.checkData(name, r)
}

// awaitPeer returns the connection of the other node. It closes those of others.
func (m *Mover) awaitPeer(ctx context.Context, t *transfer, config *tls.Config) (*tls.Conn, error) {
	l, err := m.network.Listen(ctx, m.port)
	if errors.Is(err, unix.EADDRINUSE) {
		return nil, fmt.Errorf("TCP port %d is in use by another program or another move", m.port)
	}
	if err != nil {
		return nil, err
	}
	defer l.Close()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	port := m.port
	if a, ok := l.Addr().(*net.TCPAddr); ok {
		port = a.Port
	}
	t.listening <- port
	var refused error
	for {
		raw, err := l.Accept()
		if err != nil {
			return nil, errors.Join(err, refused)
		}
		conn := tls.Server(stallingConn{raw}, config)
		handshake, stop := context.WithTimeout(ctx, handshakeTimeout)
		refused = conn.HandshakeContext(handshake)
		stop()
		if refused == nil {
			return conn, nil
		}
		_ = raw.Close()
	}
}
