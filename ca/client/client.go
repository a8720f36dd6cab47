// Package client is a node's client of the certificate authority: it joins the cluster
// with a token and renews the certificate before it expires. A Login gets the certificate of a user in the same way.
//
// It never trusts an address. A joining node accepts a TLS handshake only if the chain
// contains the root that the token pins and the leaf belongs to a manager. It sends the
// token over that same connection (see "Pinned join" in ordering-rules.md). The package
// stores nothing itself; callers pass a key store and a credential holder.
//
// Invariant: the node uses a certificate only after it checked the certificate against
// its own key and saved both.
package client

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

const (
	dialTimeout   = 5 * time.Second
	enrollTimeout = 15 * time.Second
)

// Errors that distinguish why a manager cannot be used to join.
var (
	// ErrUnreachable means that no server answers at the address, or not with TLS 1.3.
	ErrUnreachable = errors.New("it cannot be reached")
	// ErrOtherCluster means that the server does not present the root that the token
	// pins.
	ErrOtherCluster = errors.New("it does not belong to the swarm of this token")
	// ErrNotManager means that the server belongs to the cluster but is not a manager.
	ErrNotManager = errors.New("it is not a manager of the swarm")
)

// A PendingError is the error of a node that an operator must accept first. The node retries
// with the same key until it is accepted.
type PendingError struct {
	// Node is the id that the node will get.
	Node id.ID
	// Key is the digest of the node's public key, which the operator can compare.
	Key ca.Digest
	// Until is when the managers drop the request, by their clocks. Zero means never.
	Until time.Time
}

// Error names the node and the fingerprint of its key.
func (e *PendingError) Error() string {
	return fmt.Sprintf("node %s waits for an operator to accept it; its key is %s", e.Node, e.Key.Fingerprint())
}

// A Join holds the parameters of a join.
type Join struct {
	Token ca.Token
	// Remotes contains the addresses (host:port) of managers, tried in this order.
	Remotes []string
	// Key is the node's new key. It must already be on disk: a retry with the same key
	// gets the same certificate.
	Key          *ecdsa.PrivateKey
	Availability modelv1.Availability
	Hostname     string
	// FIPS reports that this process is in FIPS 140-3 mode. A cluster may require it.
	FIPS bool
	// Dial opens connections. Nil means a net.Dialer.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// A Result is the outcome of a join. The caller must save it.
type Result struct {
	Credential *ca.Credential
	Managers   *cav1.ManagerList
	// Remote is the address of the manager that answered.
	Remote string
	// LocalAddress is the host part of this node's address, as the connection shows it.
	LocalAddress string
	// FIPS reports that the cluster requires FIPS 140-3 mode.
	FIPS bool
}

// Enroll joins through the first manager that answers. An error names each manager and
// its failure. If a manager refuses the token, Enroll does not try the others.
func Enroll(ctx context.Context, j Join) (*Result, error) {
	if len(j.Remotes) == 0 {
		return nil, fmt.Errorf("join: no manager address given: %w", errdefs.ErrInvalidArgument)
	}
	if j.Token.FIPS && !j.FIPS { // managers would refuse too, so fail without a connection
		return nil, rpc.RefuseFIPS("join")
	}
	var errs []error
	for _, remote := range j.Remotes {
		r, err := j.enrollAt(ctx, remote)
		if err == nil {
			return r, nil
		}
		err = fmt.Errorf("manager %s: %w", remote, err)
		if isFinal(err) || ctx.Err() != nil {
			return nil, fmt.Errorf("join: %w", err)
		}
		errs = append(errs, err)
	}
	return nil, fmt.Errorf("join: %w", errors.Join(errs...))
}

// isFinal reports whether other managers would return the same error.
func isFinal(err error) bool {
	if _, waits := errors.AsType[*PendingError](err); waits {
		return true
	}
	return errdefs.IsPermissionDenied(err) || errdefs.IsInvalidArgument(err) || errdefs.IsFailedPrecondition(err)
}

func (j Join) enrollAt(ctx context.Context, remote string) (*Result, error) {
	conn, pin, err := j.handshake(ctx, remote)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	cc, err := clientOver(conn)
	if err != nil {
		return nil, err
	}
	defer func() { _ = cc.Close() }()

	csr, err := ca.NewCSR(j.Key)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithTimeout(ctx, enrollTimeout)
	defer stop()
	resp, err := cav1.NewAuthorityClient(cc).Enroll(ctx, &cav1.EnrollRequest{
		Token: j.Token.Reveal(), Csr: csr, Availability: j.Availability, Hostname: j.Hostname, Clock: time.Now().UnixNano(), Fips: j.FIPS,
	})
	if err != nil {
		return nil, err
	}
	if p := resp.GetPending(); p != nil && resp.GetIssued() == nil {
		return nil, j.pendingError(p, csr)
	}
	cred, err := Accept(resp.GetIssued(), j.Key)
	if err != nil {
		return nil, err
	}
	if cred.Identity.Cluster != pin.who.Cluster {
		return nil, fmt.Errorf("it issued a certificate for cluster %s but belongs to %s: %w", cred.Identity.Cluster, pin.who.Cluster, errdefs.ErrDataLoss)
	}
	if err := pin.checkIssued(cred); err != nil {
		return nil, fmt.Errorf("the root that the token pins does not verify the issued certificate: %w: %w", err, errdefs.ErrDataLoss)
	}
	host, _, err := net.SplitHostPort(conn.LocalAddr().String())
	if err != nil {
		host = ""
	}
	return &Result{Credential: cred, Managers: resp.GetIssued().GetManagers(), Remote: remote, LocalAddress: host, FIPS: resp.GetIssued().GetFips()}, nil
}

// pendingError returns the Waiting error for a pending node. It computes the key's digest itself
// rather than use the manager's.
func (j Join) pendingError(p *cav1.Pending, csr []byte) error {
	node, err := id.FromBytes(p.GetNode())
	if err != nil {
		return fmt.Errorf("the authority's response: %w", err)
	}
	key, err := ca.ParseCSR(csr)
	if err != nil {
		return err
	}
	return &PendingError{Node: node, Key: key.SHA256, Until: time.Unix(0, p.GetExpiresAt())}
}

// pinVerifier verifies the TLS handshake with a manager by the token's digest.
type pinVerifier struct {
	digest ca.Digest
	// anyTime accepts an expired or not yet valid certificate, to ask that manager for
	// its clock.
	anyTime bool

	mu  sync.Mutex // guards the fields below; never held during I/O
	who ca.Identity
	err error
	// root is the root that the token pins. shown is the peer's certificate chain.
	root      *ca.Bundle
	peerChain []*x509.Certificate
}

// checkIssued returns an error unless the pinned root confirms the received certificate. The
// root must be among the credential's roots, or cross certificates must lead from it to
// the signing root after a rotation.
func (p *pinVerifier) checkIssued(cred *ca.Credential) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, held := cred.Roots.Find(p.digest); held {
		return nil
	}
	_, err := p.root.Verify(append([]*x509.Certificate{cred.Leaf}, p.peerChain...), cred.IssuedAt)
	if errors.Is(err, ca.ErrClock) {
		return nil // Accept checks the validity period
	}
	return err
}

func (p *pinVerifier) verify(state tls.ConnectionState) error {
	root, who, err := p.verifyChain(state.PeerCertificates, time.Now())
	if p.anyTime && errors.Is(err, ca.ErrClock) {
		err = nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.who, p.err, p.root, p.peerChain = who, err, root, state.PeerCertificates
	return err
}

// verifyChain accepts a chain only if it contains the pinned root and leads from the leaf to
// that root. The leaf must belong to a manager (see "Pinned join" in ordering-rules.md).
func (p *pinVerifier) verifyChain(chain []*x509.Certificate, now time.Time) (root *ca.Bundle, who ca.Identity, err error) {
	for _, c := range chain {
		if ca.RootDigest(c.Raw) != p.digest {
			continue
		}
		b, err := ca.ParseBundle([][]byte{c.Raw})
		if err != nil {
			return nil, ca.Identity{}, fmt.Errorf("%w: %w", ErrOtherCluster, err)
		}
		root = b
	}
	if root == nil {
		if len(chain) > 0 {
			if who, err := ca.FromCert(chain[0]); err == nil && who.Role != modelv1.Role_ROLE_MANAGER {
				return nil, ca.Identity{}, fmt.Errorf("node %s answers: %w", who.Node, ErrNotManager)
			} else if err == nil {
				return nil, ca.Identity{}, otherRootError{who.Cluster}
			}
		}
		return nil, ca.Identity{}, ErrOtherCluster
	}
	who, err = root.Verify(chain, now)
	untimely := errors.Is(err, ca.ErrClock)
	switch {
	case err != nil && !untimely:
		return nil, ca.Identity{}, fmt.Errorf("%w: %w", ErrOtherCluster, err)
	case untimely && !now.Before(who.NotBefore):
		return root, who, err
	case who.Role != modelv1.Role_ROLE_MANAGER:
		return nil, ca.Identity{}, fmt.Errorf("node %s answers: %w", who.Node, ErrNotManager)
	}
	return root, who, nil
}

// handshake dials remote and returns a verified connection. If the manager's certificate
// is not valid by the local clock, the error also compares the two clocks.
func (j Join) handshake(ctx context.Context, remote string) (*tls.Conn, *pinVerifier, error) {
	conn, p, err := j.dialTLS(ctx, remote, &pinVerifier{digest: j.Token.Digest})
	if errors.Is(err, ca.ErrClock) {
		err = j.addClockDifference(ctx, remote, err)
	}
	if errors.Is(err, ErrUnreachable) { // the token has not been sent, so a new one would not help
		err = rpc.Refuse(err, unreachableHint)
	}
	return conn, p, err
}

// unreachableHint also fits "no route to host" and "connection refused", which are the answers of firewalls that reject.
const unreachableHint = `check the address, and that the manager's firewall opens its TCP port; "ctl host check" on the manager prints the command for that`

// addClockDifference adds the difference between the local clock and the manager's to a validity
// error, if the manager answers.
func (j Join) addClockDifference(ctx context.Context, remote string, why error) error {
	why = rpc.Refuse(why, rpc.ClockHint)
	conn, p, err := j.dialTLS(ctx, remote, &pinVerifier{digest: j.Token.Digest, anyTime: true})
	if err != nil {
		return why
	}
	defer func() { _ = conn.Close() }() // the connection carried only this question
	cc, err := clientOver(conn)
	if err != nil {
		return why
	}
	defer func() { _ = cc.Close() }()
	ahead, err := ClockDifference(ctx, cc)
	if words := rpc.DescribeClock(ahead, p.who.Node); err == nil && words != "" {
		return rpc.Refuse(fmt.Errorf("%s: %w", words, why), rpc.ClockHint)
	}
	return why
}

// ClockDifference asks a manager for its time and returns how far the local clock is ahead. The
// error is at most the duration of the call.
func ClockDifference(ctx context.Context, cc grpc.ClientConnInterface) (ahead time.Duration, err error) {
	ctx, stop := context.WithTimeout(ctx, dialTimeout)
	defer stop()
	resp, err := raftv1.NewRaftClient(cc).Ping(ctx, &raftv1.PingRequest{})
	if err != nil {
		return 0, err
	}
	return time.Since(time.Unix(0, resp.GetClock())), nil
}

// dialTLS dials remote and verifies the handshake with p.
func (j Join) dialTLS(ctx context.Context, remote string, p *pinVerifier) (*tls.Conn, *pinVerifier, error) {
	ctx, stop := context.WithTimeout(ctx, dialTimeout)
	defer stop()
	conn, err := dialTLS(ctx, j.Dial, remote, p.verify)
	if err != nil {
		return nil, nil, cmp.Or(p.err, err)
	}
	return conn, p, nil
}

// dialTLS returns a connection whose handshake verify has accepted. Its errors are of type dialError. dial may be nil.
func dialTLS(ctx context.Context, dial func(context.Context, string) (net.Conn, error), remote string, verify func(tls.ConnectionState) error) (*tls.Conn, error) {
	if dial == nil {
		var d net.Dialer
		dial = func(ctx context.Context, address string) (net.Conn, error) { return d.DialContext(ctx, "tcp", address) }
	}
	raw, err := dial(ctx, remote)
	if err != nil {
		return nil, dialError{err}
	}
	conn := tls.Client(raw, &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{"h2"},
		// The caller has no trusted root yet, only its digest. VerifyConnection therefore does the whole verification.
		InsecureSkipVerify:     true,
		SessionTicketsDisabled: true,
		VerifyConnection:       verify,
	})
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, dialError{fmt.Errorf("TLS: %w", err)}
	}
	return conn, nil
}

// A dialError is an ErrUnreachable with its cause.
type dialError struct{ cause error }

func (e dialError) Error() string   { return ErrUnreachable.Error() + ": " + e.cause.Error() }
func (e dialError) Unwrap() []error { return []error{ErrUnreachable, e.cause} }

// clientOver returns a gRPC client that uses conn and never dials another connection.
func clientOver(conn net.Conn) (*grpc.ClientConn, error) {
	once := make(chan net.Conn, 1) // holds the only connection
	once <- conn
	return rpc.DialWith(conn.RemoteAddr().String(), insecure.NewCredentials(),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			select {
			case c := <-once:
				return c, nil
			default:
				return nil, errors.New("the verified connection was lost")
			}
		}))
}

// Accept checks the authority's response. The certificate must be for key, be signed by
// one of the roots in the response, and match the response's fields.
func Accept(issued *cav1.Issued, key *ecdsa.PrivateKey) (*ca.Credential, error) {
	roots, err := ca.ParseBundle(issued.GetRoots())
	if err != nil {
		return nil, fmt.Errorf("the authority's response: %w", err)
	}
	cred, err := ca.NewCredential(issued.GetChain(), key, roots, time.Unix(0, issued.GetIssuedAt()))
	if err != nil {
		return nil, fmt.Errorf("the authority's response: %w", err)
	}
	cluster, err1 := id.FromBytes(issued.GetCluster())
	node, err2 := id.FromBytes(issued.GetNode())
	if err := errors.Join(err1, err2); err != nil {
		return nil, fmt.Errorf("the authority's response: %w", err)
	}
	if who := cred.Identity; who.Cluster != cluster || who.Node != node || who.Role != issued.GetRole() {
		return nil, fmt.Errorf("the authority's response: the certificate is for %v %s of cluster %s, the response for %v %s of %s",
			who.Role, who.Node, who.Cluster, issued.GetRole(), node, cluster)
	}
	// Accept a certificate that is not valid yet: managers check the node's record
	// instead.
	if now := time.Now(); now.After(cred.Identity.NotAfter) {
		return nil, rpc.Refuse(fmt.Errorf("the authority's response: %w", ca.CheckValidity(cred.Leaf, now)), rpc.ClockHint)
	}
	return cred, nil
}
