package manager

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc/connectivity"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
)

func TestClosedPeerConnsOpenNoConnection(t *testing.T) {
	t.Parallel()
	c := newPeerConns(&ca.Holder{}, nil)
	if _, err := c.connTo(id.New(), "192.0.2.1:1"); err != nil {
		t.Fatal(err)
	}
	c.close()
	if _, err := c.connTo(id.New(), "192.0.2.1:1"); !errdefs.IsUnavailable(err) || len(c.conns) != 0 {
		t.Errorf("connection after close: %v with %d connections, want Unavailable and none", err, len(c.conns))
	}
}

// TestRenewedCertificateReplacesConnection checks that a renewed certificate
// replaces the connection. Peers refuse connections with old certificates, so the old one
// would fail forever.
func TestRenewedCertificateReplacesConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		holder := &ca.Holder{}
		holder.Set(&ca.Credential{})
		c := newPeerConns(holder, nil)
		defer c.close()
		node := id.New()
		first, err := c.connTo(node, "192.0.2.1:1")
		if err != nil {
			t.Fatal(err)
		}
		if again, err := c.connTo(node, "192.0.2.1:1"); err != nil || again != first {
			t.Errorf("second request: %v, new connection: %v; want the same connection", err, again != first)
		}
		holder.Set(&ca.Credential{})
		next, err := c.connTo(node, "192.0.2.1:1")
		if err != nil || next == first {
			t.Fatalf("after the renewal: %v, new connection: %v; want a new connection", err, next != first)
		}
		time.Sleep(replacedConnLifetime / 2)
		if s := first.GetState(); s == connectivity.Shutdown {
			t.Error("the replaced connection was closed before its calls could finish")
		}
		time.Sleep(replacedConnLifetime)
		if s := first.GetState(); s != connectivity.Shutdown || len(c.replaced) != 0 {
			t.Errorf("the replaced connection is %v and %d are kept, want it closed and none", s, len(c.replaced))
		}
	})
}

// TestCallResetsBackoffOfFailedConnection checks that a call resets the backoff of
// a failed connection. Otherwise it could wait up to two seconds for a new leader.
func TestCallResetsBackoffOfFailedConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dials := 0
		c := newPeerConns(&ca.Holder{}, rpc.WithDialer(func(context.Context, string) (net.Conn, error) {
			dials++
			return nil, errors.New("connection refused")
		}))
		defer c.close()
		node := id.New()
		conn, err := c.connTo(node, "192.0.2.1:1")
		if err != nil {
			t.Fatal(err)
		}
		conn.Connect()
		time.Sleep(20 * time.Second) // virtual time
		synctest.Wait()
		before := dials
		if _, err := c.connTo(node, "192.0.2.1:1"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if dials != before+1 {
			t.Errorf("dialed %d times, want one more than %d", dials, before)
		}
	})
}
