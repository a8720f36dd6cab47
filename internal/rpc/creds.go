package rpc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/credentials"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/rpc/handshake"
)

const (
	// maxAnonymous limits the open connections without a certificate; anonymousLifetime limits
	// the duration of each.
	maxAnonymous      = 512
	anonymousLifetime = time.Minute
)

type transportCreds = credentials.TransportCredentials

// readBuffer returns the size of gRPC's read buffer in bytes. TLS buffers a whole record
// itself, so a second buffer would only cost memory for each node.
func readBuffer(creds transportCreds) int {
	if _, plain := creds.(unixCreds); plain {
		return writeBuffer
	}
	return 0
}

// connInfo is the server's record of a connection. gRPC keeps it as the AuthInfo of the peer.
type connInfo struct {
	credentials.CommonAuthInfo
	// nodeCert is set if the peer has a node certificate of this cluster, person if it has a
	// user certificate.
	nodeCert *ca.Identity
	userCert *ca.UserIdentity
	// local is true on the unix socket; uid is the user id of the peer process.
	local bool
	uid   uint32
	// socket is set on a connection of RoleSocket.
	socket *socketUser
	at     time.Time
	conn   net.Conn // closed to end a stream whose handler does not return
	// open counts the calls in progress. answers counts the streams of a worker that a manager has asked for.
	open, answers atomic.Int64
}

// AuthType implements credentials.AuthInfo.
func (*connInfo) AuthType() string { return "skep" }

// tlsCreds performs the server's TLS handshake with the current certificate and reads the
// peer's identity once.
type tlsCreds struct {
	transportCreds
	*handshakeGuard
	credential *ca.Holder
	// authorizer returns that of the server at the moment, or nil.
	authorizer func() Authorizer
}

// handshakeGuard limits handshakes and connections.
type handshakeGuard struct {
	log *slog.Logger
	// warned limits the log to one refused connection per second.
	warned rate.Sometimes
	// handshakes counts unfinished handshakes by address, byKey counts connections by the
	// key of the certificate, and anonymous counts connections without a certificate.
	handshakes connCounter[string]
	byKey      connCounter[ca.Digest]
	anonymous  connCounter[struct{}]
	// limiter limits how many handshakes use CPU at once.
	limiter *handshake.Limiter
}

func newTLSCreds(h *ca.Holder, authorizer func() Authorizer, log *slog.Logger) transportCreds {
	guard := &handshakeGuard{log: log, warned: rate.Sometimes{Interval: time.Second}, limiter: handshake.NewLimiter(runtime.GOMAXPROCS(0))}
	return tlsCreds{transportCreds: credentials.NewTLS(nil), handshakeGuard: guard, credential: h, authorizer: authorizer}
}

func (c tlsCreds) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	address := raw.RemoteAddr().String()
	done, ok := c.handshakes.enter(BucketOf(HostOf(address)), maxHandshakes)
	if !ok {
		return nil, nil, c.reject(raw, address, fmt.Errorf("%d of its connections have not finished the TLS handshake", maxHandshakes))
	}
	defer done()
	if err := enableKeepalive(raw); err != nil {
		return nil, nil, errors.Join(err, raw.Close())
	}
	limited := c.limiter.NewConn(raw, time.Now().Add(handshakeTime))
	conn, info, err := credentials.NewTLS(serverTLS(c.credential, c.authorizer(), raw)).ServerHandshake(limited)
	limited.Finish()
	if err != nil {
		return nil, nil, err
	}
	t, ok := info.(credentials.TLSInfo)
	if !ok {
		return nil, nil, errors.Join(fmt.Errorf("handshake gave %T, want TLS", info), conn.Close())
	}
	i := &connInfo{CommonAuthInfo: t.CommonAuthInfo, at: time.Now(), conn: conn}
	certs := t.State.PeerCertificates
	if len(certs) > 0 {
		if err := i.readIdentity(certs[0]); err != nil {
			return nil, nil, errors.Join(err, conn.Close())
		}
	}
	if i.conn, err = c.admit(conn, i); err != nil {
		return nil, nil, c.reject(conn, address, err)
	}
	return i.conn, i, nil
}

// reject logs why and closes the connection. The peer does not get the reason.
func (g *handshakeGuard) reject(conn net.Conn, address string, why error) error {
	g.warned.Do(func() { g.log.Warn("connection rejected", slog.String("addr", address), slog.Any("err", why)) })
	return errors.Join(why, conn.Close())
}

// admit counts a connection, and fails if its limit is reached.
func (g *handshakeGuard) admit(conn net.Conn, i *connInfo) (net.Conn, error) {
	if i.nodeCert == nil && i.userCert == nil {
		return g.admitAnonymous(conn)
	}
	key, most, ok := i.connLimit()
	if !ok {
		return conn, nil
	}
	leave, ok := g.byKey.enter(key, most)
	if !ok {
		return nil, fmt.Errorf("%s has %d connections open, which is the limit", i.describe(), most)
	}
	return &counted{Conn: conn, leave: leave}, nil
}

// readIdentity reads the identity from a certificate that serverTLS has verified.
func (i *connInfo) readIdentity(cert *x509.Certificate) error {
	if ca.IsUser(cert) {
		who, err := ca.UserFromCert(cert)
		i.userCert = &who
		return err
	}
	who, err := ca.FromCert(cert)
	i.nodeCert = &who
	return err
}

func (c tlsCreds) Clone() transportCreds { return c }

// admitAnonymous counts a connection without a certificate and limits its bytes and duration.
// Such a connection serves one enrollment.
func (g *handshakeGuard) admitAnonymous(conn net.Conn) (net.Conn, error) {
	leave, ok := g.anonymous.enter(struct{}{}, maxAnonymous)
	if !ok {
		return nil, fmt.Errorf("%d connections without a certificate are open, which is the limit", maxAnonymous)
	}
	c := &anonymousConn{counted: counted{Conn: conn, leave: leave}}
	c.remaining.Store(anonymousBytes)
	c.end.Store(time.AfterFunc(anonymousLifetime, func() { _ = c.Close() }))
	return c, nil
}

// unixCreds identifies the process at the other end of a unix socket.
type unixCreds struct{}

func (unixCreds) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if c, ok := raw.(roleConn); ok {
		return raw, &connInfo{CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}, local: true, socket: c.user, at: time.Now(), conn: raw}, nil
	}
	uid, err := peerUID(raw)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("unix socket: get the user of the peer: %w", err), raw.Close())
	}
	common := credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}
	return raw, &connInfo{CommonAuthInfo: common, local: true, uid: uid, at: time.Now(), conn: raw}, nil
}

func (unixCreds) ClientHandshake(_ context.Context, _ string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	common := credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}
	return raw, &connInfo{CommonAuthInfo: common, local: true, conn: raw}, nil
}

func (unixCreds) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "unix"}
}

func (unixCreds) Clone() transportCreds { return unixCreds{} }

func (unixCreds) OverrideServerName(string) error { return nil }

// peerUID returns the user id of the peer process, as the kernel reports it. A connection
// with its own PeerUID method comes from a listener of the daemon, so its answer is
// trusted.
func peerUID(c net.Conn) (uint32, error) {
	if k, ok := c.(interface{ PeerUID() (uint32, error) }); ok {
		return k.PeerUID()
	}
	u, ok := c.(*net.UnixConn)
	if !ok {
		return 0, fmt.Errorf("%T is not a unix socket", c)
	}
	raw, err := u.SyscallConn()
	if err != nil {
		return 0, err
	}
	return socketUID(raw)
}

// serverTLS returns the TLS configuration of a node's server for one connection. It accepts peers without a
// certificate (Anyone) and verifies every certificate against this cluster. It accepts an
// expired certificate, so that each call can return a clear error. Each handshake uses
// the current content of h, so renewals and new roots need no restart.
func serverTLS(h *ca.Holder, judge Authorizer, conn net.Conn) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{"h2"},
		ClientAuth:             tls.RequestClientCert, // verified below, against the current roots
		SessionTicketsDisabled: true,                  // a resumed session would skip the verification
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			c := h.Get()
			if c == nil {
				return nil, errors.New("this node is in no cluster and has no certificate")
			}
			return c.TLS(), nil
		},
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 {
				return nil
			}
			if ca.IsUser(state.PeerCertificates[0]) {
				err := verifyUser(h, judge, state.PeerCertificates)
				if errors.Is(err, errNoUserRecords) { // an alert would tell the user that the certificate has ended
					return errors.Join(err, conn.Close())
				}
				return err
			}
			_, err := verify(h, state, unlimitedGrace)
			return err
		},
	}
}

// unlimitedGrace is an unlimited grace period.
const unlimitedGrace time.Duration = math.MaxInt64

// verify checks the peer's certificate chain against the current roots. It accepts a
// certificate that expired less than grace ago.
func verify(h *ca.Holder, state tls.ConnectionState, grace time.Duration) (ca.Identity, error) {
	c := h.Get()
	if c == nil {
		return ca.Identity{}, errors.New("this node is in no cluster and trusts no roots")
	}
	now := time.Now()
	who, err := c.Roots.Verify(state.PeerCertificates, now)
	if err != nil && !notYetValid(err, now, who.NotBefore) && !inGrace(err, now, who.NotAfter, grace) {
		return who, err
	}
	if who.Cluster != c.Identity.Cluster {
		return ca.Identity{}, fmt.Errorf("node %s belongs to cluster %s, this node to %s", who.Node, who.Cluster, c.Identity.Cluster)
	}
	return who, nil
}
