package conn

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// finishTimeout limits the calls that finish an interrupted renewal at one manager. Then the next manager is tried.
const finishTimeout = 10 * time.Second

// LeaveRenewalToCaller keeps c from renewing a certificate during a root rotation, and from asking the user to do so.
func (c *Conn) LeaveRenewalToCaller() { c.sawRotation = true }

// followRotation acts once if the answer of a manager shows that a rotation waits for the context's certificate. It renews
// that of a login, and reports whether it has. Other contexts get a warning, because a renewal makes their copies invalid.
func (c *Conn) followRotation(ctx context.Context, a *attempt, answer *controlv1.ListManagersResponse) (renewed bool) {
	who, roots := c.remote.UserContext, answer.GetRoots()
	if c.sawRotation || answer.GetRotationKeepsCaller() || len(roots) < 2 || who.Credential.SignedBy(ca.RootDigest(roots[0])) {
		return false
	}
	c.sawRotation = true
	if who.Login == nil || c.remote.Name == "" {
		c.streams.Warn("the swarm's root is being rotated, and your certificate was signed by the previous one: renew it with ctl user renew")
		return false
	}
	if c.adoptStoredCertificate() {
		return true
	}
	key, err := contextstore.Open(c.streams.Getenv).PendingKey(c.remote.Name)
	if err == nil {
		err = c.storeIssued(ctx, a, key)
	}
	if err != nil && !c.adoptStoredCertificate() {
		c.streams.Warn("the swarm's root is being rotated, and this login ends with the previous one, because its renewal has failed: " + err.Error())
		return false
	}
	return true
}

// adoptStoredCertificate changes to a later certificate of the same user, or to the login that has replaced this one. Another
// command has stored it. It reports whether there is one.
func (c *Conn) adoptStoredCertificate() bool {
	if c.remote.Name == "" {
		return false
	}
	stored, err := contextstore.Open(c.streams.Getenv).Get(c.remote.Name)
	if err != nil {
		return false
	}
	have, next := c.remote.UserContext.Credential.Identity, stored.Credential.Identity
	renewed := next.User == have.User && next.Generation > have.Generation
	// The managers recognize a repeated change only from the same user.
	replaced := next.User != have.User && next.Cluster == have.Cluster && stored.Login != nil && c.remote.UserContext.Login != nil && !c.unsure
	if !renewed && !replaced {
		return false
	}
	c.SwitchContext(stored)
	return true
}

// PrepareRenewal stores the current roots and managers in the context. If the renewal is interrupted, a root rotation can end
// before the next command runs, and that command must still be able to verify the managers.
func PrepareRenewal(ctx context.Context, c *Conn) error {
	c.LeaveRenewalToCaller()
	return c.retry(ctx, reading, func(api controlv1.ControlClient) error {
		address := c.hosts[c.current].Address
		if address == "" {
			return nil // a socket has no context
		}
		var header metadata.MD
		resp, err := api.ListManagers(rpc.Stale(ctx), &controlv1.ListManagersRequest{}, grpc.Header(&header))
		if err == nil {
			f, _ := rpc.FreshnessOf(header)
			c.updateContext(resp, address, f.InContact)
		}
		return err
	})
}

// finishRenewal handles the refusal of the context's certificate in an attempt. Another command or an interrupted renewal may have
// replaced that certificate: then finishRenewal uses the new one from now on, and returns nil. Otherwise it returns refusal.
func (c *Conn) finishRenewal(ctx context.Context, a *attempt, refusal error) error {
	if c.remote.Name == "" {
		return refusal
	}
	key, err := contextstore.Open(c.streams.Getenv).StoredPendingKey(c.remote.Name)
	switch {
	case c.adoptStoredCertificate(): // after the key was read: a command deletes it when it has stored the certificate
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return refusal
	case err != nil:
		return err
	}
	err = c.storeIssued(ctx, a, key)
	switch {
	case errdefs.IsUnavailable(err) || errdefs.IsResourceExhausted(err) || errors.Is(err, context.DeadlineExceeded):
		return &unreachableError{path: a.host.String(), why: "finish the renewal of the certificate: " + err.Error(), err: err}
	case errors.Is(err, errNotIssued):
		return refusal
	case err == nil:
		c.streams.Info("context %s has received the certificate of an interrupted renewal", c.remote.Name)
	}
	return err
}

var errNotIssued = errors.New("no certificate")

// storeIssued requests the certificate for the pending key, stores it, and uses it from now on.
func (c *Conn) storeIssued(ctx context.Context, a *attempt, key *ecdsa.PrivateKey) error {
	csr, err := ca.NewCSR(key)
	if err != nil {
		return err
	}
	issued, err := c.requestIssued(ctx, a, csr)
	if err != nil {
		return fmt.Errorf("%w: %w", errNotIssued, err)
	}
	next, err := c.remote.UserContext.Renewed(issued, key, time.Now())
	if err != nil {
		return err
	}
	if err := contextstore.Open(c.streams.Getenv).Replace(c.remote.Name, next); err != nil {
		return err
	}
	c.remote.UserContext = next
	return nil
}

// requestIssued returns the certificate for the key of csr. It first repeats the renewal, which also works if the root that
// signed the new certificate was dropped. If the managers do not accept the previous certificate for that, it calls without one.
func (c *Conn) requestIssued(ctx context.Context, a *attempt, csr []byte) (*controlv1.IssuedUser, error) {
	ctx, stop := context.WithTimeout(ctx, finishTimeout)
	defer stop()
	who, h := a.who, a.host
	conf := rpc.UserTLS(who, h.Peer)
	renewed, err := callOnce(ctx, c, h, conf, controlv1.ControlClient.RenewUser, &controlv1.RenewUserRequest{RequestId: RequestID(), Csr: csr})
	if err == nil {
		return renewed.GetIssued(), nil
	}
	conf = conf.Clone()
	conf.GetClientCertificate = nil
	fetched, err := callOnce(ctx, c, h, conf, controlv1.ControlClient.FetchUserCertificate,
		&controlv1.FetchUserCertificateRequest{User: who.Identity.User.Bytes(), Csr: csr})
	return fetched.GetIssued(), err
}

// callOnce makes a call on a connection of its own.
func callOnce[Q, A any](ctx context.Context, c *Conn, h Host, conf *tls.Config, method Method[Q, A], q Q) (a A, err error) {
	cc, err := rpc.Dial(h.Address, conf, grpc.WithContextDialer(c.remote.Dial))
	if err != nil {
		return a, err
	}
	defer cc.Close()
	return method(controlv1.NewControlClient(cc), ctx, q)
}
