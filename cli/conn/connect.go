package conn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// connectTimeout limits the first call to a manager on the network.
const connectTimeout = 2 * time.Second

// A Remote configures connections to managers on the network.
type Remote struct {
	// UserContext contains the user's certificate. Without it only sockets can be used.
	UserContext *contextstore.Context
	// Name is the local name of the context. It may be empty.
	Name string
	// Discover adds the managers of the newest list to the given hosts.
	Discover bool
	// Keep is called when the list of managers changed. It may be nil.
	Keep func(*contextstore.Context)
	// Dial opens connections. Nil means DialManager of the streams.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// WithRemote sets how c connects to hosts on the network, and returns c.
func (c *Conn) WithRemote(r Remote) *Conn {
	if r.Dial == nil {
		r.Dial = c.streams.DialManager
	}
	if r.Dial == nil {
		var d net.Dialer
		r.Dial = func(ctx context.Context, address string) (net.Conn, error) { return d.DialContext(ctx, "tcp", address) }
	}
	c.remote = r
	return c
}

// Context returns the context in use and its local name. who is nil if there is none;
// name is empty if the context is not stored.
func (c *Conn) Context() (who *contextstore.Context, name string) {
	return c.remote.UserContext, c.remote.Name
}

// SwitchContext replaces the context for later calls and closes the connection.
func (c *Conn) SwitchContext(who *contextstore.Context) {
	c.remote.UserContext = who
	c.Close()
}

// Managers returns the hosts of a context's managers. The last one that answered comes
// first.
func Managers(who *contextstore.Context) []Host {
	var out []Host
	for _, m := range who.Managers.GetManagers() {
		h := Host{Address: m.GetAddress(), Peer: peerOf(m, who.ListedAt)}
		if h.Address == who.Last {
			out = append([]Host{h}, out...)
			continue
		}
		out = append(out, h)
	}
	return out
}

// peerOf returns the node and the keys that are expected at a manager's address, so that
// another node with that address is rejected.
func peerOf(m *cav1.Manager, listedAt time.Time) rpc.Peer {
	p := rpc.Peer{ListedAt: listedAt}
	if node, err := id.FromBytes(m.GetNode()); err == nil {
		p.Node = node
	}
	for _, k := range m.GetKeys() {
		if d, err := ca.DigestFromBytes(k); err == nil {
			p.Keys = append(p.Keys, d)
		}
	}
	return p
}

// hostConn is a connection to a host that answers.
type hostConn struct {
	at int
	cc *grpc.ClientConn
	// attempt has made cc. It is nil for a socket.
	attempt *attempt
	// contact is false for a manager without contact to the quorum.
	contact bool
}

// next connects to the next host that answers, after the current one, or from the one that has
// answered in its place. It chooses a manager without contact to the quorum only if no other one answers.
func (c *Conn) next(ctx context.Context) error {
	var errs []error
	var spare *hostConn
	first := c.current + 1
	if at, abandoned := c.attempt.successor(); abandoned {
		first = at
	}
	for i, named := 0, len(c.hosts); i < len(c.hosts); i++ {
		at := i // a host added during this loop
		if i < named {
			at = (first + i) % named
		}
		if c.unsure && !c.sameCaller(at) {
			continue
		}
		h, err := c.reach(ctx, at)
		switch {
		case err != nil && callerRejected(err):
			spare.close()
			return err
		case err != nil:
			errs = append(errs, err)
		case h.contact:
			spare.close()
			return c.setCurrent(h)
		case spare == nil:
			spare = h
		default:
			h.close()
		}
	}
	if spare != nil {
		return c.setCurrent(spare)
	}
	return c.allFailedError(errs)
}

func (c *hostConn) close() {
	if c != nil {
		_ = c.cc.Close() // no call is pending on it
	}
}

// setCurrent makes h the current host.
func (c *Conn) setCurrent(h *hostConn) error {
	c.Close()
	c.cc, c.attempt, c.current, c.contact = h.cc, h.attempt, h.at, h.contact
	return nil
}

// sameCaller reports whether a host sees the same caller as the current host. Only then
// does it recognise a repeated request id.
func (c *Conn) sameCaller(at int) bool {
	return c.current < 0 || (c.hosts[at].Address == "") == (c.hosts[c.current].Address == "")
}

// callerRejected reports whether a host refused to connect because of the caller, which every
// other manager would do too.
func callerRejected(err error) bool {
	var e *iostreams.Error
	return errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err) || errors.As(err, &e) && e.Code == iostreams.ExitUsage
}

// reach connects to a host and checks that it answers.
func (c *Conn) reach(ctx context.Context, at int) (*hostConn, error) {
	h := c.hosts[at]
	if h.Address != "" {
		return c.connectTCP(ctx, at)
	}
	if !hasDaemon && h.Path == DefaultSocket {
		return nil, errNoDaemon
	}
	if c.streams.DialSocket == nil {
		if err := h.probeSocket(ctx); err != nil {
			return nil, err
		}
	}
	cc, err := rpc.DialUnix(h.Path, rpc.WithDialer(c.streams.DialSocket)...)
	return &hostConn{at: at, cc: cc, contact: true}, err
}

// probeSocket returns an error unless a daemon listens at the socket.
func (h Host) probeSocket(ctx context.Context) error {
	d := net.Dialer{Timeout: socketTimeout}
	k, err := d.DialContext(ctx, "unix", h.Path)
	if err != nil {
		return socketError(h.Path, err)
	}
	return k.Close()
}

// connectTCP connects to a manager and requests the list of managers. The call also shows
// whether the manager accepts the certificate and has contact with the quorum.
func (c *Conn) connectTCP(ctx context.Context, at int) (*hostConn, error) {
	h, who := c.hosts[at], c.remote.UserContext
	if who == nil {
		return nil, iostreams.WithHint(iostreams.UsageError("host %s: a remote manager requires a user certificate, and no context is selected", h),
			`create one from the file that "ctl user create" wrote: ctl context create NAME --from FILE; or select one with --context`)
	}
	a := newAttempt(ctx, h, who.Credential)
	var header metadata.MD
	cc, resp, err := a.connect(ctx, c.remote.Dial, grpc.Header(&header))
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		var later *ca.UserCredential
		if later, err = c.followRoots(ctx, a, err); err == nil {
			a = newAttempt(ctx, h, later)
			cc, resp, err = a.connect(ctx, c.remote.Dial, grpc.Header(&header))
		}
	}
	if errdefs.IsUnauthorized(err) || errors.Is(err, errRejected) {
		if err := c.finishRenewal(ctx, a, err); err != nil {
			return nil, err
		}
		return c.connectTCP(ctx, at) // with a later certificate each time
	}
	if err != nil {
		return nil, err
	}
	f, _ := rpc.FreshnessOf(header)
	c.updateContext(resp, h.Address, f.InContact)
	if f.InContact && c.followRotation(ctx, a, resp) {
		_ = cc.Close()               // no call is pending on it
		return c.connectTCP(ctx, at) // only once, see followRotation
	}
	return &hostConn{at: at, cc: cc, attempt: a, contact: f.InContact}, nil
}

// updateContext updates the context with a manager's list of managers.
func (c *Conn) updateContext(resp *controlv1.ListManagersResponse, address string, certain bool) {
	next, changed := c.remote.UserContext.WithManagers(resp, address, certain, time.Now())
	c.remote.UserContext = next
	if changed && c.remote.Keep != nil {
		c.remote.Keep(next)
	}
	if !c.remote.Discover {
		return
	}
	for _, h := range Managers(next) {
		if i := c.find(h.Address); i >= 0 {
			c.hosts[i].Peer = h.Peer
		} else {
			c.hosts = append(c.hosts, h)
		}
	}
}

func (c *Conn) find(address string) int {
	for i, h := range c.hosts {
		if h.Address == address {
			return i
		}
	}
	return -1
}

// attempt records the cause of a failed connection, because gRPC's own messages are hard
// to understand for users.
type attempt struct {
	host Host
	who  *ca.UserCredential
	// abandoned is cancelled by abandon.
	abandoned context.Context //nolint:containedctx // it ends the dials and sockets of gRPC, which outlive each call
	cancel    context.CancelFunc
	received  atomic.Int64 // bytes from the manager

	mu   sync.Mutex // guards the fields below; never held during I/O
	err  error      // of the dial or the certificate check
	next int        // index of the host that has answered in place of an abandoned one
}

func newAttempt(ctx context.Context, h Host, who *ca.UserCredential) *attempt {
	a := &attempt{host: h, who: who}
	a.abandoned, a.cancel = context.WithCancel(context.WithoutCancel(ctx))
	return a
}

// connect returns a connection to the manager and its list of managers.
func (a *attempt) connect(ctx context.Context, dial dialFunc, opts ...grpc.CallOption) (*grpc.ClientConn, *controlv1.ListManagersResponse, error) {
	ctx, stop := context.WithTimeout(ctx, connectTimeout)
	defer stop()
	cc, err := rpc.Dial(a.host.Address, a.tls(), grpc.WithContextDialer(a.dialer(dial)), rpc.WithKeepalive())
	if err != nil {
		return nil, nil, err
	}
	resp, err := controlv1.NewControlClient(cc).ListManagers(rpc.Stale(ctx), &controlv1.ListManagersRequest{}, opts...)
	if err != nil {
		_ = cc.Close() // no call is pending on it
		return nil, nil, a.explain(err)
	}
	return cc, resp, nil
}

// abandon breaks the connection for good, because the host with the index next answers and this one does
// not. Its calls fail as after any loss of a connection.
func (a *attempt) abandon(next int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.next = next
	a.cancel()
}

// successor returns the argument of abandon, if it was called. a may be nil.
func (a *attempt) successor() (next int, abandoned bool) {
	if a == nil {
		return 0, false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.next, a.abandoned.Err() != nil
}

func (a *attempt) setError(err error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.err = err
	return err
}

func (a *attempt) tls() *tls.Config {
	conf := rpc.UserTLS(a.who, a.host.Peer)
	judge := conf.VerifyConnection
	conf.VerifyConnection = func(state tls.ConnectionState) error { return a.setError(judge(state)) }
	return conf
}

type dialFunc = func(ctx context.Context, address string) (net.Conn, error)

func (a *attempt) dialer(dial dialFunc) dialFunc {
	return func(ctx context.Context, address string) (net.Conn, error) {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		defer context.AfterFunc(a.abandoned, stop)()
		conn, err := dial(ctx, address)
		if err == nil {
			context.AfterFunc(a.abandoned, func() { _ = conn.Close() }) // gRPC may have closed it before
			return countingConn{readOutConn{conn}, &a.received}, a.setError(nil)
		}
		return conn, a.setError(err)
	}
}

// A readOutConn leaves it to Read to report that the manager has closed the connection. In TLS 1.3 a manager rejects a certificate
// after the client's handshake has ended. A failed write would hide the manager's alert, which waits to be read.
type readOutConn struct{ net.Conn }

// Write implements [net.Conn].
func (c readOutConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if errors.Is(err, errBroken) || errors.Is(err, errReset) {
		return len(b), nil
	}
	return n, err
}

// explain returns an error that explains why the connection failed.
func (a *attempt) explain(err error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	cause, dns := a.err, (*net.DNSError)(nil)
	switch {
	case errors.Is(cause, errRefused):
		return a.unreachable("connection refused", cause)
	case errors.As(cause, &dns):
		return a.unreachable("unknown host name", cause)
	case errors.Is(err, context.DeadlineExceeded):
		return a.unreachable(fmt.Sprintf("no answer within %v", connectTimeout), err)
	case cause != nil:
		return a.unreachable(cause.Error(), cause)
	case strings.Contains(err.Error(), "remote error: tls:"):
		return a.explainRejection()
	case rpc.RefusalOf(err) == nil && errdefs.IsUnavailable(err):
		return a.unreachable("connection lost", err)
	}
	return err
}

// errRejected is the cause of the error for a manager that has rejected the user's certificate in the handshake. Another manager
// may still accept it: this one may not have the newest root yet.
var errRejected = errors.New("certificate rejected")

// explainRejection explains a rejected user certificate. The manager ends such a handshake without
// a reason.
func (a *attempt) explainRejection() error {
	who := a.who.Identity
	if time.Now().After(who.NotAfter) {
		if who.IsLogin() {
			return rpc.RefuseEndedLogin(who)
		}
		return iostreams.WithHint(rpc.Errorf(errdefs.ErrUnauthenticated, "certificate of user %s expired at %s", who.Name, who.NotAfter.UTC().Format(time.RFC3339)),
			fmt.Sprintf("ask an admin for a new one: ctl user renew %s -o FILE", who.Name))
	}
	return a.unreachable(fmt.Sprintf("it rejected the certificate of user %s", who.Name), errRejected)
}

func (a *attempt) unreachable(why string, err error) error {
	return &unreachableError{path: a.host.String(), why: why, err: err}
}

// allFailedError returns the error for hosts that all failed, with the reason of each.
func (c *Conn) allFailedError(errs []error) error {
	if c.pinned && (!isOtherRoot(errs[0]) || c.remote.UserContext.Login == nil) {
		return errs[0]
	}
	if c.remote.UserContext == nil {
		return iostreams.UnreachableError(hintFor(errs), "%s", errors.Join(errs...).Error())
	}
	var why []string
	for _, err := range errs {
		if e, ok := errors.AsType[*unreachableError](err); ok {
			why = append(why, e.path+": "+e.why)
			continue
		}
		why = append(why, err.Error())
	}
	if isOtherRoot(errors.Join(errs...)) {
		if who := c.remote.UserContext.Credential.Identity; who.IsLogin() {
			return rpc.RefuseEndedLogin(who)
		}
		name := c.remote.UserContext.Name()
		return iostreams.WithHint(rpc.Errorf(errdefs.ErrUnauthenticated, "no manager accepts the certificate, probably because the user was removed, has a newer certificate, or was locked out by a root rotation or a restore: %s", strings.Join(why, "; ")),
			fmt.Sprintf("ask an admin for a new one: ctl user renew %s -o FILE", name))
	}
	hint := "select another manager with --host tcp://ADDRESS:2377, or run ctl on the host of a manager"
	if c.remote.UserContext.Login != nil {
		hint = `if the swarm was restored or has new managers, run "ctl login"; else ` + hint
	}
	return iostreams.UnreachableError(hint, "no manager of the swarm answers: %s", strings.Join(why, "; "))
}

// isOtherRoot reports whether a handshake has failed because one side lacks the root of the other. That is the client after a
// restore from before a rotation.
func isOtherRoot(err error) bool {
	return errors.Is(err, errRejected) || errors.As(err, new(x509.UnknownAuthorityError))
}
