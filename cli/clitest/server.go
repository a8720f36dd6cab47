package clitest

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// server is the RPC server of the host on which the commands run.
type server struct {
	socket *rpc.Server
	memory *bufconn.Listener
	leader leader
}

// serve serves the connections in memory until the test ends.
func (s *Swarm) serve() {
	if s.cfg.Previous {
		s.hideStatus()
	}
	s.memory = bufconn.Listen(64 << 10)
	s.socket = s.newServer(rpc.Config{})
	s.running.Go(func() { _ = s.socket.ServeUnix(ownListener{s.memory}) }) // it ends with the server
}

// newServer returns a server with the services of the host. It stops when the test ends.
func (s *Swarm) newServer(cfg rpc.Config) *rpc.Server {
	cfg.Leader, cfg.Log = &s.leader, discard
	srv := must(rpc.NewServer(cfg))
	srv.RegisterService(s.intercept(&localv1.Local_ServiceDesc), s.Daemon)
	srv.Offer(s.intercept(&controlv1.Control_ServiceDesc))
	if !s.cfg.OnWorker {
		srv.Mount(&controlv1.Control_ServiceDesc, s.Server)
	}
	s.Cleanup(func() { srv.Stop(s.ctx) })
	return srv
}

// hideStatus removes from the answers what the previous release does not send.
func (s *Swarm) hideStatus() {
	OnAnswer(s, func(resp *controlv1.ListServicesResponse) error {
		for _, v := range resp.GetServices() {
			v.Status = nil
		}
		return nil
	})
	OnRequest(s, func(context.Context, *controlv1.WatchServiceStatusRequest) error {
		return rpc.Errorf(errdefs.ErrNotImplemented, "unknown method WatchServiceStatus")
	})
}

// Dial connects to the socket of the daemon in memory. It fits iostreams.Streams.DialSocket.
func (s *Swarm) Dial(ctx context.Context, _ string) (net.Conn, error) {
	return s.memory.DialContext(ctx)
}

// Listen returns the path of a real socket of the daemon, for a swarm in real time.
func (s *Swarm) Listen() string {
	dir := must(os.MkdirTemp("", "ctl")) // short: the path of a socket may have at most 108 bytes
	s.Cleanup(func() { _ = os.RemoveAll(dir) })
	l := must(net.Listen("unix", filepath.Join(dir, "ctl.sock")))
	s.running.Go(func() { _ = s.socket.ServeUnix(l) }) // it ends with the server
	return l.Addr().String()
}

// ownListener gives its connections the user of this process, as a unix socket would.
type ownListener struct{ net.Listener }

type ownConn struct{ net.Conn }

func (l ownListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, net.ErrClosed
	}
	return ownConn{c}, nil
}

func (ownConn) PeerUID() (uint32, error) { return uint32(os.Getuid()), nil }

// Isolate cuts the manager off from the managers dev02 and dev03, or connects it again. It has not noticed that it is no longer the leader.
func (s *Swarm) Isolate(isolated bool) { s.leader.isolated.Store(isolated) }

// leader is the leader as the RPC server sees it.
type leader struct{ isolated atomic.Bool }

func (*leader) IsLeader() bool                { return true }
func (*leader) StaleOK(context.Context) error { return nil }

func (l *leader) Barrier(context.Context) error {
	if l.isolated.Load() {
		return rpc.RefuseNoLeader([]string{"dev02 (192.0.2.2:2377)", "dev03 (192.0.2.3:2377)"}, 2, 1)
	}
	return nil
}

func (l *leader) Freshness() rpc.Freshness {
	if l.isolated.Load() {
		return rpc.Freshness{Stale: true, Silence: time.Minute}
	}
	return rpc.Freshness{InContact: true}
}

func (*leader) Conn(context.Context) (*grpc.ClientConn, error) {
	return nil, rpc.RefuseNoLeader(nil, 1, 0)
}

func (*leader) WithLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}
