package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"

	"github.com/skep-project/skep/ca"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Limits for callers that are not managers. gRPC reads the whole message of a call before
// an interceptor can check the caller. So these limits bound the bytes and open calls of
// a connection. Managers and local users have the general limits of the server.
const (
	// A joining node makes one call of a few kilobytes to get its certificate.
	anonymousBytes   = 128 << 10
	anonymousStreams = 4
	// A worker needs its session, the session that replaces it, and a few short calls.
	// Further connections with the same key come from before a restart or from clones of
	// the disk.
	workerStreams = 32
	workerConns   = 16
	// WorkerAnswers is how many streams that a manager has asked for a worker may have open on a connection, besides the
	// calls of the worker itself. The manager asks for no more of them.
	WorkerAnswers = 256
	// One user's jobs may run on many machines at the same time.
	userStreams = 256
	userConns   = 256
	// maxHandshakes limits the connections of one address whose TLS handshake is not
	// finished.
	maxHandshakes = 4096
	// maxHeaderBytes limits the metadata of a call. The metadata of a forwarded call
	// takes less than a kilobyte.
	maxHeaderBytes = 32 << 10
)

// connCounter counts connections by key. The zero value is ready to use.
type connCounter[K comparable] struct {
	mu     sync.Mutex // guards there; held for memory only
	counts map[K]int
}

// enter adds one to the count of k. It returns false if the count is already at the
// limit. leave subtracts it again and may be called more than once.
func (c *connCounter[K]) enter(k K, most int) (leave func(), ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts[k] >= most {
		return nil, false
	}
	if c.counts == nil {
		c.counts = map[K]int{}
	}
	c.counts[k]++
	return sync.OnceFunc(func() { c.leave(k) }), true
}

func (c *connCounter[K]) leave(k K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts[k]--; c.counts[k] == 0 {
		delete(c.counts, k)
	}
}

// BucketOf returns the key by which the unauthenticated connections and the refused calls
// of a host are counted. An IPv6 address counts by its /64, the smallest network that a
// host usually gets.
func BucketOf(host string) string {
	ip := net.ParseIP(host)
	if ip == nil || ip.To4() != nil {
		return host
	}
	return ip.Mask(net.CIDRMask(64, 128)).String()
}

// HostOf returns the host of host:port, and other text unchanged.
func HostOf(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return address
	}
	return host
}

// counted is a connection that calls leave when it is closed.
type counted struct {
	net.Conn
	leave func()
}

func (c *counted) Close() error {
	c.leave()
	return c.Conn.Close()
}

// connLimit returns the key by which a connection is counted and the limit for that key. ok
// is false for connections without such a limit.
func (i *connInfo) connLimit() (key ca.Digest, most int, ok bool) {
	switch {
	case i.userCert != nil:
		return i.userCert.KeySHA256, userConns, true
	case i.nodeCert != nil && i.nodeCert.Role != modelv1.Role_ROLE_MANAGER:
		return i.nodeCert.KeySHA256, workerConns, true
	}
	return ca.Digest{}, 0, false
}

// maxStreams returns how many calls may be open on the connection.
func (i *connInfo) maxStreams() int64 {
	switch {
	case i.local:
		return maxStreams
	case i.userCert != nil:
		return userStreams
	case i.nodeCert == nil:
		return anonymousStreams
	case i.nodeCert.Role != modelv1.Role_ROLE_MANAGER:
		return workerStreams
	}
	return maxStreams
}

// limitOf returns the counter for the calls of a method, and how many may be open on the connection.
func (i *connInfo) limitOf(method string) (open *atomic.Int64, most int64) {
	worker := i.nodeCert != nil && i.nodeCert.Role != modelv1.Role_ROLE_MANAGER
	if worker && method == dispatchv1.Streams_Connect_FullMethodName {
		return &i.answers, WorkerAnswers
	}
	return &i.open, i.maxStreams()
}

// describe describes the caller for an error message.
func (i *connInfo) describe() string {
	switch {
	case i.userCert != nil:
		return "user " + i.userCert.Name
	case i.nodeCert != nil:
		return "node " + i.nodeCert.Node.String()
	}
	return "a caller without a certificate"
}

// tap runs before gRPC reads the message of a call. It refuses the call if too many are
// open on the connection. A unary call without a deadline gets the default one here,
// because the interceptors run only after its message has arrived.
func (s *Server) tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ctx, nil // the interceptor returns the error
	}
	i, ok := p.AuthInfo.(*connInfo)
	if !ok {
		return ctx, nil // the interceptor returns the error
	}
	open, most := i.limitOf(info.FullMethodName)
	if open.Add(1) > most {
		open.Add(-1)
		return nil, toStatus(Refuse(Errorf(errdefs.ErrResourceExhausted, "%s: %s has %d calls open on this connection, which is the limit",
			info.FullMethodName, i.describe(), most), "end some of them first"))
	}
	context.AfterFunc(ctx, func() { open.Add(-1) })
	if _, bound := ctx.Deadline(); bound || !s.isUnary(info.FullMethodName) {
		return ctx, nil
	}
	out, stop := context.WithTimeout(ctx, s.cfg.Timeout)
	context.AfterFunc(ctx, stop)
	return out, nil
}

// isUnary reports whether a method is unary.
func (s *Server) isUnary(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.methods[name]
	return m != nil && !m.stream
}

// errTooManyBytes ends a connection without a certificate that sent more than a joining node
// needs.
var errTooManyBytes = fmt.Errorf("received more than %d bytes without a certificate", anonymousBytes)

// anonymousConn is a connection without a certificate. It closes when its time or its byte
// limit is exhausted.
type anonymousConn struct {
	counted
	end       atomic.Pointer[time.Timer]
	remaining atomic.Int64
}

func (c *anonymousConn) Read(p []byte) (int, error) {
	n, err := c.counted.Read(p)
	if c.remaining.Add(-int64(n)) < 0 {
		return 0, errors.Join(errTooManyBytes, c.Close())
	}
	return n, err
}

func (c *anonymousConn) Close() error {
	if t := c.end.Load(); t != nil {
		t.Stop()
	}
	return c.counted.Close()
}
