package rpc

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Peer describes the manager that a client wants to reach.
type Peer struct {
	// Node is the manager's id; zero means any manager of the cluster.
	Node id.ID
	// Keys are the digests of the manager's keys in the newest manager list. Empty
	// accepts any key.
	Keys []ca.Digest
	// ListedAt is when the client received that list. A certificate issued later may have
	// another key. Zero accepts only Keys.
	ListedAt time.Time
	// AnyRole also accepts a worker's certificate of Node. Connections to a witness need it;
	// they carry only encrypted data.
	AnyRole bool
	// Grace is how long an expired certificate of the peer is still accepted. Raft
	// traffic and a manager's own renewal need it. Zero means not at all.
	Grace time.Duration
	// OnClockSkew is called when the peer's certificate has expired by this host's clock. It
	// must not block and may be nil.
	OnClockSkew func()
}

// IgnoreValidity returns a copy of p that accepts certificates outside their validity. Use it
// only to read the manager's clock, and send it nothing confidential.
func (p Peer) IgnoreValidity() Peer {
	p.Grace, p.OnClockSkew = unlimitedGrace, nil
	return p
}

// ClientTLS returns the TLS configuration of a node that dials the manager want. It
// accepts only a manager's certificate of this cluster and ignores the host name. The
// node presents the certificate that h holds at the time of the handshake.
func ClientTLS(h *ca.Holder, want Peer) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{"h2"},
		// Host names prove nothing here; VerifyConnection checks the certificate.
		InsecureSkipVerify: true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if c := h.Get(); c != nil {
				return c.TLS(), nil
			}
			return &tls.Certificate{}, nil
		},
		VerifyConnection: func(state tls.ConnectionState) error {
			who, err := verify(h, state, want.Grace)
			if err != nil {
				if errors.Is(err, ca.ErrClock) && want.OnClockSkew != nil {
					want.OnClockSkew()
				}
				return err
			}
			return want.check(who)
		},
	}
}

func (p Peer) check(who ca.Identity) error {
	switch {
	case who.Role != modelv1.Role_ROLE_MANAGER && (!p.AnyRole || p.Node.IsZero()):
		return fmt.Errorf("node %s answers with a worker's certificate, want a manager", who.Node)
	case !p.Node.IsZero() && who.Node != p.Node:
		return fmt.Errorf("node %s answers, want %s", who.Node, p.Node)
	case len(p.Keys) == 0 || slices.Contains(p.Keys, who.KeySHA256):
		return nil
	case !p.ListedAt.IsZero() && issuedAt(who).Add(listSlack).After(p.ListedAt):
		return nil
	}
	return fmt.Errorf("node %s answers with a key that the list of managers does not contain", who.Node)
}

// listSlack is the clock difference tolerated between a certificate's issue time and the
// time of a manager list. Certificates have a resolution of one second. In a root
// rotation all managers renew at about the same time. A list has the last two keys of
// each manager, so only recently replaced keys benefit.
const listSlack = time.Minute

// issuedAt computes when a certificate was signed. Its validity begins ca.Backdate earlier.
func issuedAt(who ca.Identity) time.Time {
	total := who.NotAfter.Sub(who.NotBefore)
	if back := ca.Backdate(10 * time.Hour); total >= 11*back {
		return who.NotBefore.Add(back)
	}
	return who.NotBefore.Add(total / 11)
}

// Dial returns a connection to the daemon at address (host:port). It connects on first
// use and reconnects when the connection breaks. Calls return errors of the errdefs kinds
// with the server's text.
func Dial(address string, config *tls.Config, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	return DialWith(address, credentials.NewTLS(config), more...)
}

// DialWith is like Dial, with any transport credentials.
func DialWith(address string, creds credentials.TransportCredentials, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	socket := new(newestSocket)
	conn, err := grpc.NewClient("passthrough:///"+address, append(dialOptions(keepaliveCreds{creds, socket}), more...)...)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", address, err)
	}
	trackSocket(conn, socket)
	return conn, nil
}

// DialUnix returns a connection to the daemon that listens on the unix socket path.
func DialUnix(path string, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	dial := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", path)
	})
	// The path only appears in errors; the dialer ignores it.
	conn, err := grpc.NewClient("passthrough:///"+path, append(append(dialOptions(unixCreds{}), dial, WithKeepalive()), more...)...)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", path, err)
	}
	return conn, nil
}

// WithDialer returns the dial option that makes gRPC connect with dial. It returns no option
// if dial is nil.
func WithDialer(dial func(ctx context.Context, address string) (net.Conn, error)) []grpc.DialOption {
	if dial == nil {
		return nil
	}
	return []grpc.DialOption{grpc.WithContextDialer(dial)}
}

// connectTime limits one connection attempt, so that a call to an unreachable host fails
// before its own deadline.
const connectTime = 3 * time.Second

// WithLongConnect returns the dial option that limits a connection attempt only by the
// deadlines of the calls. It suits callers that prefer waiting to retrying.
func WithLongConnect() grpc.DialOption {
	return grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: time.Minute})
}

// WithKeepalive returns the dial option that closes a connection after 15 s without an answer
// from the peer's process. It detects a hung process whose kernel still answers. gRPC
// measures this by the wall clock and drops the connection if the clock is set back. So
// only commands use it, which retry. Daemons detect a hung peer by missing heartbeats and
// votes.
func WithKeepalive() grpc.DialOption {
	return grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second, PermitWithoutStream: true})
}

var reconnect = backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 2 * time.Second}

func dialOptions(creds transportCreds) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(creds),
		// The daemon's HTTPS_PROXY is for pulling images and does not reach managers.
		grpc.WithNoProxy(),
		grpc.WithAuthority("skep"),
		grpc.WithReadBufferSize(readBuffer(creds)),
		grpc.WithWriteBufferSize(writeBuffer),
		grpc.WithStaticStreamWindowSize(bulkWindow),
		grpc.WithStaticConnWindowSize(connWindow),
		grpc.WithChainUnaryInterceptor(clientUnary),
		grpc.WithChainStreamInterceptor(clientStream),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           reconnect,
			MinConnectTimeout: connectTime,
		}),
		grpc.WithDisableServiceConfig(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes)),
	}
}

func clientUnary(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return callError(ctx, next(ctx, method, req, resp, cc, opts...))
}

// callError converts the error of a call with ctx. The server's timer, or gRPC's look at the
// clock, can end a call at its deadline a moment before the timer of ctx runs. callError then
// waits for that timer, so that callers find the cause in ctx.
func callError(ctx context.Context, err error) error {
	if deadline, has := ctx.Deadline(); err != nil && has && !deadline.After(time.Now()) {
		<-ctx.Done()
	}
	return fromStatus(err)
}

func clientStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s, err := next(ctx, desc, cc, method, opts...)
	if err != nil {
		return nil, callError(ctx, err)
	}
	return nativeStream{s, ctx}, nil
}

// nativeStream is a client stream that returns errors of the errdefs kinds. It returns
// io.EOF unchanged.
type nativeStream struct {
	grpc.ClientStream
	caller context.Context // of the whole stream
}

func (s nativeStream) RecvMsg(m any) error { return s.native(s.ClientStream.RecvMsg(m)) }
func (s nativeStream) SendMsg(m any) error { return s.native(s.ClientStream.SendMsg(m)) }
func (s nativeStream) CloseSend() error    { return s.native(s.ClientStream.CloseSend()) }

func (s nativeStream) native(err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return callError(s.caller, err)
}
