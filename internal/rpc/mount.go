package rpc

import (
	"context"
	"sync"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
)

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

// wrap returns desc with handlers that look up the implementation for each call. A nil
// implementation is safe: the interceptor refuses unary calls before the generated
// handler uses it.
func (p *mountPoint) wrap(desc *grpc.ServiceDesc) *grpc.ServiceDesc {
	out := &grpc.ServiceDesc{ServiceName: desc.ServiceName, HandlerType: desc.HandlerType, Metadata: desc.Metadata}
	for _, m := range desc.Methods {
		next := m.Handler
		m.Handler = func(_ any, ctx context.Context, dec func(any) error, i grpc.UnaryServerInterceptor) (any, error) {
			return next(p.get(), ctx, dec, i)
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
			return next(impl, stream)
		}
		out.Streams = append(out.Streams, st)
	}
	return out
}

// errUnserved returns why a service has no implementation now.
func (s *Server) errUnserved() error {
	if s.cfg.Unavailable != nil {
		if err := s.cfg.Unavailable(); err != nil {
			return err
		}
	}
	if s.cfg.Starting != nil && s.cfg.Starting() {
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
