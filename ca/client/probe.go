package client

import (
	"context"
	"crypto/x509"
	"errors"
	"net"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
)

// Probe returns the identity and the certificate chain of the manager at address. It returns an error unless the
// manager's certificate leads to the root with the given digest. If only the validity
// period is wrong, the error wraps ca.ErrClock. Probe sends no request. A nil dial means
// a net.Dialer.
func Probe(ctx context.Context, address string, root ca.Digest, dial func(ctx context.Context, address string) (net.Conn, error)) (ca.Identity, []*x509.Certificate, error) {
	if dial == nil {
		var d net.Dialer
		dial = func(ctx context.Context, address string) (net.Conn, error) { return d.DialContext(ctx, "tcp", address) }
	}
	conn, pin, err := Join{Token: ca.Token{Digest: root}, Dial: dial}.handshake(ctx, address)
	if err != nil {
		return ca.Identity{}, nil, err
	}
	_ = conn.Close() // the handshake has proved the identity
	return pin.who, pin.peerChain, nil
}

// otherRootError is ErrOtherCluster for a manager without the pinned root. cluster is what its certificate claims.
type otherRootError struct{ cluster id.ID }

func (otherRootError) Error() string { return ErrOtherCluster.Error() }
func (otherRootError) Unwrap() error { return ErrOtherCluster }

// ClaimsCluster reports whether a probe failed at a manager that has another root, but claims to belong to cluster.
// Nothing proves the claim: use it only to warn or to refuse.
func ClaimsCluster(err error, cluster id.ID) bool {
	other, ok := errors.AsType[otherRootError](err)
	return ok && other.cluster == cluster
}
