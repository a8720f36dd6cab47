package conn

import (
	"context"
	"crypto/tls"
	"errors"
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

// PrepareRenewal stores the current roots and managers in the context. If the renewal is interrupted, a root rotation can end
// before the next command runs, and that command must still be able to verify the managers.
func PrepareRenewal(ctx context.Context, c *Conn) error {
	c.warnedRotation = true // the warning asks for this renewal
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

// finishRenewal handles the refusal of the context's certificate by the manager h. An interrupted renewal may have replaced
// that certificate: then finishRenewal stores the new one, uses it from now on, and returns nil. It returns refusal if the
// managers have no certificate for the context's pending key.
func (c *Conn) finishRenewal(ctx context.Context, h Host, refusal error) error {
	if c.remote.Name == "" {
		return refusal
	}
	store := contextstore.Open(c.streams.Getenv)
	key, err := store.StoredPendingKey(c.remote.Name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return refusal
	case err != nil:
		return err
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		return err
	}
	issued, err := c.requestIssued(ctx, h, csr)
	switch {
	case errdefs.IsUnavailable(err) || errdefs.IsResourceExhausted(err) || errors.Is(err, context.DeadlineExceeded):
		return &unreachableError{path: h.String(), why: "finish the renewal of the certificate: " + err.Error(), err: err}
	case err != nil:
		return refusal
	}
	next, err := c.remote.UserContext.Renewed(issued, key, time.Now())
	if err != nil {
		return err
	}
	if err := store.Replace(c.remote.Name, next); err != nil {
		return err
	}
	c.remote.UserContext = next
	c.streams.Info("context %s has received the certificate of an interrupted renewal", c.remote.Name)
	return nil
}

// requestIssued returns the certificate for the key of csr. It first repeats the renewal, which also works if the root that
// signed the new certificate was dropped. If the managers do not accept the previous certificate for that, it calls without one.
func (c *Conn) requestIssued(ctx context.Context, h Host, csr []byte) (*controlv1.IssuedUser, error) {
	ctx, stop := context.WithTimeout(ctx, finishTimeout)
	defer stop()
	who := c.remote.UserContext.Credential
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
