package rpc

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/skep-project/skep/internal/wait"
)

// startWait limits how long a call on a socket waits for a manager that starts.
const startWait = 10 * time.Second

// A mountPoint holds the implementation of a service.
type mountPoint struct {
	server *Server

	mu   sync.RWMutex // guards impl; held for memory only
	impl any
}

func (p *mountPoint) set(impl any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.impl = impl
}

func (p *mountPoint) get() any {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.impl
}

// awaitManager delays a call on a socket while the manager starts: the sockets listen before the manager
// runs, and their callers have no other manager to try.
func (p *mountPoint) awaitManager(ctx context.Context) {
	if p.get() != nil || !onSocket(ctx) {
		return
	}
	ctx, stop := context.WithTimeout(ctx, startWait)
	defer stop()
	for p.get() == nil && p.server.expectsManager() && wait.Sleep(ctx, electionPoll) {
	}
}

func onSocket(ctx context.Context) bool {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	link, ok := p.AuthInfo.(*connInfo)
	return ok && link.local
}

// mountOf returns the mount point of a method, by its full gRPC name. gRPC calls only methods that were offered.
func (s *Server) mountOf(method string) *mountPoint {
	service, _, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mounts[service]
}

// expectsManager reports whether this node's manager will serve calls without an action of the operator.
func (s *Server) expectsManager() bool {
	return !s.stopped.Load() && s.unavailableReason() == nil && s.managerStarting()
}

func (s *Server) managerStarting() bool { return s.cfg.Starting != nil && s.cfg.Starting() }

func (s *Server) unavailableReason() error {
	if s.cfg.Unavailable == nil {
		return nil
	}
	return s.cfg.Unavailable()
}

// wrap returns desc with handlers that look up the implementation for each call. A nil
// implementation is safe: the interceptor refuses unary calls before the generated
// handler uses it.
func (p *mountPoint) wrap(desc *grpc.ServiceDesc) *grpc.ServiceDesc {
	out := &grpc.ServiceDesc{ServiceName: desc.ServiceName, HandlerType: desc.HandlerType, Metadata: desc.Metadata}
	for _, m := range desc.Methods {
		next := m.Handler
		m.Handler = func(_ any, ctx context.Context, dec func(any) error, i grpc.UnaryServerInterceptor) (any, error) {
			p.awaitManager(ctx)
			return next(p.get(), ctx, dec, scopeUnary(next, i))
		}
		out.Methods = append(out.Methods, m)
	}
	for _, st := range desc.Streams {
		next := st.Handler
		st.Handler = func(_ any, stream grpc.ServerStream) error {
			impl := p.get()
			if impl == nil {
				return p.server.errUnserved()
			}
			return scopeStream(next, impl, stream)
		}
		out.Streams = append(out.Streams, st)
	}
	return out
}

// errUnserved returns why a service has no implementation now.
func (s *Server) errUnserved() error {
	if err := s.unavailableReason(); err != nil {
		return err
	}
	if s.managerStarting() {
		return Refuse(Errorf(errdefs.ErrUnavailable, "this manager is starting or stopping"), "try again in a moment")
	}
	return s.notManager()
}

func (s *Server) notManager() error {
	if s.cfg.Managers == nil {
		return RefuseNotManager(nil)
	}
	return RefuseNotManager(s.cfg.Managers())
}
