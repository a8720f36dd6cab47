package rpc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/skep-project/skep/ca"
)

// ExpiredGrace is how long after its expiry a raft member's certificate can still carry
// Raft traffic and request its renewal.
const ExpiredGrace = 30 * 24 * time.Hour

// PastGrace reports whether the certificate of a raft member expired more than ExpiredGrace before now.
func PastGrace(who ca.Identity, now time.Time) bool { return now.Sub(who.NotAfter) > ExpiredGrace }

const (
	defaultTimeout  = 30 * time.Second
	defaultElection = 2500 * time.Millisecond
	electionPoll    = 50 * time.Millisecond
	connectionAge   = 30 * time.Minute // see Server.options
	handshakeTime   = 30 * time.Second // a whole fleet may connect at once
	// Limits of a connection. With automatic window sizes gRPC sends a ping for every
	// message of a quiet stream. These fixed windows allow 100 MB/s at 2 ms latency and
	// limit the memory that a peer can use.
	streamWindow = 256 << 10
	connWindow   = 1 << 20
	// bulkWindow replaces streamWindow where the receiver trusts the sender: in a client, and on the socket of the host. A copy
	// then does not wait for the receiver after every few messages.
	bulkWindow = connWindow
	// writeBuffer is the most that one write sends. Idle connections have no buffer.
	writeBuffer     = 128 << 10
	maxMessageBytes = 16 << 20
	maxStreams      = 4096
)

// A Leader finds the leader and reports the state of this manager's replica. The manager
// implements it.
type Leader interface {
	// IsLeader reports whether this manager is the leader and ready to serve.
	IsLeader() bool
	// Conn returns a connection to the leader, which the caller must not close. Its error
	// is of kind Unavailable, preferably from RefuseNoLeader, which names the unreachable
	// managers. If ctx is over, Conn answers at once from what it knows.
	Conn(ctx context.Context) (*grpc.ClientConn, error)
	// WithLeader returns ctx for a call to the leader that Conn returns afterwards. The
	// context also ends when that manager stops leading. Otherwise a call to an
	// unreachable host would wait until its connection breaks.
	WithLeader(ctx context.Context) (context.Context, context.CancelFunc)
	// Barrier returns when the replica has applied every entry that was committed before
	// the call.
	Barrier(ctx context.Context) error
	// StaleOK returns nil if the replica may serve stale reads.
	StaleOK(ctx context.Context) error
	// Freshness describes the replica for the response header.
	Freshness() Freshness
}

// Config configures a Server. Only Log is required.
type Config struct {
	// Credential holds the node's own certificate. TLS needs it.
	Credential *ca.Holder
	// Authorizer authorises nodes and users. If nil, their calls are refused. See
	// SetManager.
	Authorizer Authorizer
	// Leader finds the leader. If nil, calls that need it fail as on a node that is not a
	// manager. See SetManager.
	Leader Leader
	// Managers returns the manager addresses to name in that error. May be nil.
	Managers func() []string
	// Starting reports whether this node is a manager that is starting or restarting. Calls
	// then fail with Unavailable, which clients retry; those on a socket wait for it first. May be nil.
	Starting func() bool
	// Unavailable returns a more specific error for a node that serves no manager calls now, for
	// example because it is locked. May be nil, and may return nil.
	Unavailable func() error
	// UID is the user, apart from root, whose processes may use the unix socket. Zero
	// means the user of this process.
	UID uint32
	// Timeout is the deadline of a unary call without one. Zero means 30s.
	Timeout time.Duration
	// ElectionWait is how long a call waits for a leader. Zero means 2.5s, enough for an
	// ordinary election and still an error within 3s.
	ElectionWait time.Duration
	// Grace is how long after its expiry a member's certificate is still accepted. Zero
	// means ExpiredGrace; negative means not at all.
	Grace time.Duration
	// Log receives the server's log records. Required.
	Log *slog.Logger
}

func (c Config) filled() (Config, error) {
	if c.Log == nil {
		return c, errors.New("rpc server: log: missing")
	}
	if c.UID == 0 {
		c.UID = uint32(os.Geteuid())
	}
	if c.Timeout == 0 {
		c.Timeout = defaultTimeout
	}
	if c.ElectionWait == 0 {
		c.ElectionWait = defaultElection
	}
	if c.Grace == 0 {
		c.Grace = ExpiredGrace
	}
	if c.Credential == nil {
		c.Credential = &ca.Holder{}
	}
	return c, nil
}

// managerSide holds the parts that change when a node is promoted or demoted.
type managerSide struct {
	authorizer Authorizer
	leader     Leader
}

// A Server serves the same services on TLS and on the unix socket. Register all services
// before the first Serve call.
type Server struct {
	cfg         Config
	managerSide atomic.Pointer[managerSide]
	tls         *grpc.Server
	unix        *grpc.Server
	streams     streamRegistry
	stats       callStats
	auditBuffer auditBuffer
	stopped     atomic.Bool

	mu      sync.Mutex // guards the fields below; held for memory only
	methods map[string]*method
	mounts  map[string]*mountPoint
	fault   error
}

// NewServer returns a server without services.
func NewServer(cfg Config) (*Server, error) {
	cfg, err := cfg.filled()
	if err != nil {
		return nil, err
	}
	s := &Server{cfg: cfg, methods: map[string]*method{}, mounts: map[string]*mountPoint{}}
	s.SetManager(cfg.Authorizer, cfg.Leader)
	authorizer := func() Authorizer { return s.managerSide.Load().authorizer }
	s.tls = grpc.NewServer(s.options(newTLSCreds(cfg.Credential, authorizer, cfg.Log))...)
	s.unix = grpc.NewServer(s.options(unixCreds{})...)
	return s, nil
}

// SetManager replaces the Authorizer and the Leader when this node is promoted or demoted.
// Either may be nil. Call Recheck afterwards.
func (s *Server) SetManager(a Authorizer, l Leader) {
	s.managerSide.Store(&managerSide{authorizer: a, leader: l})
}

// RegisterService offers desc and mounts impl. The generated Register functions call it.
// Check returns its errors.
func (s *Server) RegisterService(desc *grpc.ServiceDesc, impl any) {
	s.Offer(desc)
	s.Mount(desc, impl)
}

// Offer declares a service without an implementation. Until Mount, its methods fail as on
// a node that is not a manager.
func (s *Server) Offer(desc *grpc.ServiceDesc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mounts[desc.ServiceName] != nil {
		return
	}
	methods, err := policies(desc)
	if err != nil {
		s.fault = errors.Join(s.fault, err)
		return
	}
	for name, m := range methods {
		s.methods[name] = m
	}
	p := &mountPoint{server: s}
	s.mounts[desc.ServiceName] = p
	s.tls.RegisterService(p.wrap(desc), nil)
	s.unix.RegisterService(p.wrap(desc), nil)
}

// Mount sets the implementation of an offered service; nil removes it. Calls in progress
// continue with the previous one.
func (s *Server) Mount(desc *grpc.ServiceDesc, impl any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.mounts[desc.ServiceName]
	if p == nil {
		s.fault = errors.Join(s.fault, fmt.Errorf("service %s: mounted but never offered", desc.ServiceName))
		return
	}
	p.set(impl)
}

// Check returns the errors of all registrations so far, such as methods without a policy.
// The Serve methods return the same error.
func (s *Server) Check() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fault
}

// Services returns the sorted names of the offered services.
func (s *Server) Services() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []string
	for name := range s.mounts {
		out = append(out, name)
	}
	slices.Sort(out)
	return out
}

// ServeTLS serves l until Stop, or until l is closed, and closes l. It may be called
// again with another listener.
func (s *Server) ServeTLS(l net.Listener) error { return s.serve(s.tls, l) }

// ServeUnix serves l, a unix socket, as ServeTLS does.
func (s *Server) ServeUnix(l net.Listener) error { return s.serve(s.unix, l) }

func (s *Server) serve(g *grpc.Server, l net.Listener) error {
	if err := s.Check(); err != nil {
		return errors.Join(err, l.Close())
	}
	if err := g.Serve(l); err != nil && !errors.Is(err, grpc.ErrServerStopped) && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("serve %s: %w", l.Addr(), err)
	}
	return nil
}

// Stop ends open streams at once and waits for calls in progress until ctx is over. Then
// it cancels them. It returns when the server has stopped.
func (s *Server) Stop(ctx context.Context) {
	s.stopped.Store(true)
	s.streams.cancelAll(Errorf(errUnavailable, "the daemon is stopping"))
	var wg sync.WaitGroup
	wg.Go(s.tls.GracefulStop)
	wg.Go(s.unix.GracefulStop)
	cut := context.AfterFunc(ctx, func() { s.tls.Stop(); s.unix.Stop() })
	wg.Wait()
	cut()
}

func (s *Server) options(creds transportCreds) []grpc.ServerOption {
	perStream := int32(streamWindow)
	if _, isLocal := creds.(unixCreds); isLocal {
		perStream = bulkWindow
	}
	return []grpc.ServerOption{
		grpc.Creds(creds),
		grpc.ChainUnaryInterceptor(s.stats.count, s.unary),
		grpc.ChainStreamInterceptor(s.stats.countStream, s.stream),
		grpc.InTapHandle(s.tap),
		grpc.MaxRecvMsgSize(maxMessageBytes),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.ConnectionTimeout(handshakeTime),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 2 * time.Second, PermitWithoutStream: true}),
		grpc.ReadBufferSize(readBuffer(creds)),
		grpc.WriteBufferSize(writeBuffer),
		grpc.StaticStreamWindowSize(perStream),
		grpc.StaticConnWindowSize(connWindow),
		// Clients are asked to replace old connections, so that renewed certificates come
		// into use. Open streams continue.
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time:             math.MaxInt64, // enableKeepalive enables TCP keepalive instead
			MaxConnectionAge: connectionAge, MaxConnectionAgeGrace: math.MaxInt64,
		}),
	}
}
