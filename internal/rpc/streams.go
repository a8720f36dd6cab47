package rpc

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
)

// cancelGrace is how long the handler of a cancelled stream may take to return an error.
// Then the connection is closed.
const cancelGrace = 500 * time.Millisecond

// openStream is an open stream.
type openStream struct {
	call *call
	// recheck authorises the caller again.
	recheck func() error
	cancel  context.CancelCauseFunc
	ctx     context.Context //nolint:containedctx // the stream's: it is over when the stream is cut
}

// streamRegistry holds the open streams. The zero value is ready to use.
type streamRegistry struct {
	mu   sync.Mutex // guards open; held for memory only
	open map[*openStream]struct{}
}

func (r *streamRegistry) add(o *openStream) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.open == nil {
		r.open = map[*openStream]struct{}{}
	}
	r.open[o] = struct{}{}
}

func (r *streamRegistry) remove(o *openStream) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.open, o)
}

func (r *streamRegistry) all() []*openStream {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := make([]*openStream, 0, len(r.open))
	for o := range r.open {
		out = append(out, o)
	}
	return out
}

func (r *streamRegistry) cancelAll(why error) {
	for _, o := range r.all() {
		o.cancel(why)
	}
}

// cancelError marks the reason for which the server cancelled a stream. The client gets that
// reason as the error.
type cancelError struct{ error }

func (e cancelError) Unwrap() error { return e.error }

// stream is the interceptor for streams.
func (s *Server) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) (err error) {
	defer func() {
		err = toStatus(s.handlePanic(recover(), info.FullMethod, err))
	}()
	s.mountOf(info.FullMethod).awaitManager(ss.Context())
	c, err := s.admitCall(ss.Context(), info.FullMethod)
	if err != nil {
		return err
	}
	if err := s.ensureFresh(ss.Context(), c, ss.SetHeader); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(c.context(ss.Context()))
	defer cancel(nil)
	o := &openStream{
		call:    c,
		recheck: func() error { return s.recheck(ctx, c) },
		cancel:  func(why error) { cancel(cancelError{why}) },
		ctx:     ctx,
	}
	s.streams.add(o)
	defer s.streams.remove(o)
	defer s.closeAfterGrace(ctx, c)()

	// Before the first message, because a stream may stay open for long, and a refused one shows nothing.
	err = next(srv, &servedStream{ServerStream: ss, ctx: ctx, shown: sync.OnceFunc(func() { s.recordSecretRead(c) })})
	if cut, ok := errors.AsType[cancelError](context.Cause(ctx)); ok {
		err = cut.error
	}
	s.recordRefusal(c, err)
	return err
}

// closeAfterGrace closes the connection of a cancelled stream whose handler does not return,
// for instance because it waits for the peer's next message. The caller must call the
// returned function when the handler has returned.
func (s *Server) closeAfterGrace(ctx context.Context, c *call) func() {
	var mu sync.Mutex // guards late and done
	var late *time.Timer
	done := false
	stop := context.AfterFunc(ctx, func() {
		mu.Lock()
		defer mu.Unlock()
		if !done {
			late = time.AfterFunc(cancelGrace, func() { _ = c.link.conn.Close() })
		}
	})
	return func() {
		stop()
		mu.Lock()
		defer mu.Unlock()
		done = true
		if late != nil {
			late.Stop()
		}
	}
}

// servedStream is a stream with the interceptor's context. It calls shown before each message to the caller.
type servedStream struct {
	grpc.ServerStream
	ctx   context.Context
	shown func()
}

func (s *servedStream) SendMsg(m any) error {
	s.shown()
	return s.ServerStream.SendMsg(m)
}

func (s *servedStream) Context() context.Context { return s.ctx }

// RecvMsg returns an error once the stream is cancelled, even if the handler has not
// noticed yet.
func (s *servedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if cut, ok := errors.AsType[cancelError](context.Cause(s.ctx)); ok {
		return cut.error
	}
	return nil
}

// Recheck authorises the caller of every open stream again and cancels the streams that
// are refused. It skips callers without a certificate. Call it when a node or user
// record, the membership or this node's role changes, and once a minute for certificates
// that expire. Only PermissionDenied, Unauthenticated and NotManager cancel a stream. So
// a manager without quorum contact keeps its streams.
func (s *Server) Recheck() {
	for _, o := range s.streams.all() {
		c := o.call
		if c.caller.Kind != Node && c.caller.UserIdentity.IsZero() || o.ctx.Err() != nil {
			continue // already cancelled, or a caller without a record
		}
		err := o.recheck()
		if err == nil || !errdefs.IsPermissionDenied(err) && !errdefs.IsUnauthorized(err) && RefusalOf(err).GetNotManager() == nil {
			continue
		}
		s.cfg.Log.Info("stream cancelled", slog.String("caller", c.caller.Key()),
			slog.String("method", c.method.name), slog.Any("err", err))
		o.cancel(err)
	}
}

func (s *Server) recheck(ctx context.Context, was *call) error {
	c := &call{method: was.method, managerSide: s.managerSide.Load(), caller: was.caller, link: was.link}
	if c.caller.Kind == User {
		c.user = c.newUserProof(was.user.Since, was.user.Stale)
		c.user.Open = true
		if err := s.authoriseUser(ctx, c); err != nil {
			return err
		}
		return c.checkSameStacks(was)
	}
	c.proof = c.newProof(was.proof.Since)
	c.proof.Open = true
	_, err := s.authoriseNode(ctx, c)
	return err
}
