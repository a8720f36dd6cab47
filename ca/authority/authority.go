// Package authority implements the gRPC service of the certificate authority. A node gets
// its first certificate for a join token, and each later one for its present certificate.
//
// The service checks tokens and requests, limits request rates, and issues each
// certificate in three steps: prepare, record, sign. It records through Members, an
// adapter over the cluster's state. Package issue makes the certificates.
//
// Invariants: a certificate leaves only after the record with its key, serial and
// generation was committed. The same key gets the same record, so a request can be
// retried.
package authority

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/containerd/errdefs"
	"golang.org/x/time/rate"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/ratelimit"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const maxHostname = 253

// A Cluster is a snapshot of the cluster's state that the authority needs.
type Cluster struct {
	ID id.ID
	// Roots contains DER certificates, the signing root first. Key is the signing root's
	// private key in PKCS#8.
	Roots [][]byte
	Key   sealed.Secret
	// CrossChain contains the certificates that are sent with each leaf, see modelv1.RootCA.
	// Former contains the digests of roots that are not trusted any longer but that join
	// tokens still pin.
	CrossChain    [][]byte
	PreviousRoots []ca.Digest
	// External lists the external CAs that sign if the cluster does not have the root's
	// key.
	External []*modelv1.ExternalCA
	Spec     *modelv1.ClusterSpec
	// WorkerToken and ManagerToken are the secrets of the default join tokens. Zero means
	// that there is no such token.
	WorkerToken  sealed.Secret
	ManagerToken sealed.Secret
	// PreviousWorkerToken and PreviousManagerToken are the secrets that automatic rotation
	// replaced, while they remain valid.
	PreviousWorkerToken  sealed.Secret
	PreviousManagerToken sealed.Secret
	// FIPS requires that each node is in FIPS 140-3 mode.
	FIPS bool
}

// A PresentedToken is a join token that a node presented.
type PresentedToken struct {
	// Role is the role that a default token gives. UNSPECIFIED means that the token is no
	// default token; Members must look it up.
	Role modelv1.Role
	// Hash is the SHA-256 of the token's secret. Pin is the digest of the root that it
	// pins. Pinned reports whether Pin is a current or a recent root of the cluster.
	Hash   []byte
	Pin    ca.Digest
	Pinned bool
}

// An EnrollRequest is the request of a machine to join.
type EnrollRequest struct {
	PresentedToken
	Key          ca.PublicKey
	Availability modelv1.Availability
	Hostname     string
	// Address is the host that the request came from.
	Address string
	// FIPS reports that the machine claims to be in FIPS 140-3 mode.
	FIPS bool
}

// An EnrollResult is the result of an enrolment.
type EnrollResult struct {
	Node id.ID
	// Record describes the node's certificate. If it is nil, an operator must accept the
	// node before Expires (Unix nanoseconds of log time).
	Record  *modelv1.Certificate
	Expires int64
}

// A Renewal is a node's request for its next certificate.
type Renewal struct {
	// Caller is the identity in the node's present certificate.
	Caller ca.Identity
	Key    ca.PublicKey
	// Token is the join token in the request, or nil.
	Token *PresentedToken
	// Address is the host that the request came from.
	Address string
}

// Prepare creates the record of a certificate. Members may call it more than once for a
// request; only the last result is committed.
type Prepare func(node id.ID, role modelv1.Role, generation uint64, now time.Time) (*modelv1.Certificate, error)

// Members records the nodes and users of the cluster. Its methods return after the change
// is committed.
type Members interface {
	Cluster(ctx context.Context) (Cluster, error)
	// Enroll returns the node and the certificate record for e's key. If there is none, it
	// creates them with prepare. It refuses an unknown token, a token that does not admit
	// e (RefuseToken), and then a machine without FIPS 140-3 mode if the cluster requires
	// it.
	Enroll(ctx context.Context, e EnrollRequest, prepare Prepare) (EnrollResult, error)
	// Renew returns the record of the caller's next certificate, for r's key. The record
	// is nil if an operator must allow the renewal first.
	Renew(ctx context.Context, r Renewal, prepare Prepare) (EnrollResult, error)
	// UpdateNodeCertificate and UpdateUserCertificate record the serial and the validity period that an
	// external CA chose. They refuse a certificate that the holder has replaced in the
	// meantime.
	UpdateNodeCertificate(ctx context.Context, node id.ID, record *modelv1.Certificate) error
	UpdateUserCertificate(ctx context.Context, user id.ID, record *modelv1.Certificate) error
	Managers() *cav1.ManagerList
}

// ExternalSigner requests signatures from external CAs. Sign uses the first CA whose answer take
// accepts. SignTest tests one CA.
type ExternalSigner interface {
	SignTest(ctx context.Context, at *modelv1.ExternalCA, root []byte, o ca.SigningRequest, take func(der []byte) error) error
	Sign(ctx context.Context, cas []*modelv1.ExternalCA, root []byte, o ca.SigningRequest, take func(der []byte) error) error
}

// Config configures a Server. Members and Log are required; other fields may be zero.
type Config struct {
	// Members stores the records. Required.
	Members Members
	// ExternalSigner requests signatures from external CAs. If it is nil, a cluster with an
	// external CA gets no certificates.
	ExternalSigner ExternalSigner
	// Self is the id of this manager, for messages.
	Self id.ID
	// PerAddress and Total limit Enroll, in requests per second, with bursts of ten times
	// that rate. Zero means 5 and 100.
	PerAddress rate.Limit
	Total      rate.Limit
	// PerNode limits Renew. Zero means one request in two seconds, with bursts of five.
	PerNode rate.Limit
	// Log receives the authority's log records. Required.
	Log *slog.Logger
}

// A Server implements skep.ca.v1.Authority on the leader.
type Server struct {
	cav1.UnimplementedAuthorityServer
	members        Members
	externalSigner ExternalSigner
	self           id.ID
	log            *slog.Logger
	perAddress     *ratelimit.PerKey
	total          *rate.Limiter
	perNode        *ratelimit.PerKey
}

// New returns a server.
func New(cfg Config) (*Server, error) {
	if cfg.Members == nil || cfg.Log == nil {
		return nil, errors.New("authority: Members and Log are required")
	}
	if cfg.PerAddress == 0 {
		cfg.PerAddress = 5
	}
	if cfg.Total == 0 {
		cfg.Total = 100
	}
	if cfg.PerNode == 0 {
		cfg.PerNode = 0.5
	}
	return &Server{
		members: cfg.Members, externalSigner: cfg.ExternalSigner, self: cfg.Self, log: cfg.Log,
		perAddress: ratelimit.NewPerKey(cfg.PerAddress, burst(cfg.PerAddress)),
		total:      rate.NewLimiter(cfg.Total, burst(cfg.Total)),
		perNode:    ratelimit.NewPerKey(cfg.PerNode, 5),
	}, nil
}

func burst(l rate.Limit) int { return max(1, int(10*l)) }

// Enroll creates a node and its first certificate for a valid join token.
func (s *Server) Enroll(ctx context.Context, req *cav1.EnrollRequest) (*cav1.EnrollResponse, error) {
	caller, _ := rpc.FromContext(ctx)
	host := rpc.HostOf(caller.Address)
	if !s.perAddress.Allow(rpc.BucketOf(host)) || !s.total.Allow() {
		return nil, errTooManyRequests("enroll")
	}
	token, key, err := s.checkEnroll(req)
	if err != nil {
		return nil, err
	}
	cluster, i, err := s.clusterAndIssuer(ctx)
	if err != nil {
		return nil, fmt.Errorf("enroll: %w", err)
	}
	e := EnrollRequest{PresentedToken: matchToken(cluster, i, token), Key: key, Availability: req.GetAvailability(), Hostname: req.GetHostname(), Address: host, FIPS: req.GetFips()}
	a, err := s.members.Enroll(ctx, e, s.withClockCheck(req.GetClock(), prepare(cluster, i, key)))
	if err != nil {
		return nil, fmt.Errorf("enroll: %w", err)
	}
	if a.Record == nil {
		return &cav1.EnrollResponse{Pending: &cav1.Pending{
			Cluster: cluster.ID.Bytes(), Node: a.Node.Bytes(), Key: key.SHA256[:], ExpiresAt: a.Expires,
		}}, nil
	}
	issued, err := s.signRecorded(ctx, cluster, i, a.Node, a.Record, req.GetCsr())
	if err != nil {
		return nil, fmt.Errorf("enroll: %w", err)
	}
	s.log.LogAttrs(ctx, slog.LevelInfo, "node enrolled", slog.String("node", a.Node.String()),
		slog.String("role", a.Record.GetRole().String()), slog.String("addr", host))
	return &cav1.EnrollResponse{Issued: issued}, nil
}

// checkEnroll parses a request and rejects a malformed one before any lookup.
func (s *Server) checkEnroll(req *cav1.EnrollRequest) (token ca.Token, key ca.PublicKey, err error) {
	if token, err = ca.ParseToken(req.GetToken()); err != nil {
		return token, key, RefuseToken(err)
	}
	if key, err = ca.ParseCSR(req.GetCsr()); err != nil {
		return token, key, fmt.Errorf("enroll: %w: %w", err, errdefs.ErrInvalidArgument)
	}
	name := req.GetHostname()
	if len(name) > maxHostname {
		return token, key, fmt.Errorf("enroll: hostname of %d bytes, at most %d: %w", len(name), maxHostname, errdefs.ErrInvalidArgument)
	}
	// Operators see the hostname on their terminals.
	if strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return token, key, fmt.Errorf("enroll: hostname %q has unprintable characters: %w", name, errdefs.ErrInvalidArgument)
	}
	return token, key, nil
}

// matchToken matches a token with the default tokens. It compares all of them in constant
// time, whichever matches.
func matchToken(cluster Cluster, i *issue.Issuer, token ca.Token) PresentedToken {
	hash := sha256.Sum256(token.Secret.Reveal())
	out := PresentedToken{Hash: hash[:], Pin: token.Digest}
	_, out.Pinned = i.Roots().Find(token.Digest)
	out.Pinned = out.Pinned || slices.Contains(cluster.PreviousRoots, token.Digest)
	if !out.Pinned {
		return out
	}
	shows := func(standing sealed.Secret) bool { return !standing.IsZero() && standing.Equal(token.Secret) }
	worker, former := shows(cluster.WorkerToken), shows(cluster.PreviousWorkerToken)
	manager, formerManager := shows(cluster.ManagerToken), shows(cluster.PreviousManagerToken)
	switch {
	case manager || formerManager:
		out.Role = modelv1.Role_ROLE_MANAGER
	case worker || former:
		out.Role = modelv1.Role_ROLE_WORKER
	}
	return out
}

// RefuseToken returns the error for a refused join token. why completes "join token
// refused".
func RefuseToken(why error) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "join token refused: %v", why),
		`show the current token on a manager with "ctl swarm join-token worker" or "ctl swarm join-token manager", or create one with "ctl swarm token create"`)
}

// UnknownToken returns the error for a token that the cluster does not have.
func UnknownToken(pinned bool) error {
	if !pinned {
		return RefuseToken(errors.New("it is a token of another cluster"))
	}
	return RefuseToken(errors.New("the cluster does not know it: it was rotated or mistyped, or expired long ago"))
}

func errTooManyRequests(what string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "%s: too many requests", what), "wait a few seconds and try again")
}

// Renew issues a node's next certificate, for the role in its record.
func (s *Server) Renew(ctx context.Context, req *cav1.RenewRequest) (*cav1.RenewResponse, error) {
	caller, ok := rpc.FromContext(ctx)
	if !ok || caller.Kind != rpc.Node {
		return nil, fmt.Errorf("renew: only a node can renew its certificate: %w", errdefs.ErrPermissionDenied)
	}
	// The limit includes the key, so that requests with an old or stolen key do not use
	// up the limit of the node itself.
	if !s.perNode.Allow(caller.Node.String() + string(caller.Identity.KeySHA256[:])) {
		return nil, errTooManyRequests("renew")
	}
	return s.renewFor(ctx, caller, req)
}

// renewFor issues the next certificate for an authenticated node.
func (s *Server) renewFor(ctx context.Context, caller rpc.Caller, req *cav1.RenewRequest) (*cav1.RenewResponse, error) {
	who, csr := caller.Identity, req.GetCsr()
	key, err := ca.ParseCSR(csr)
	if err != nil {
		return nil, fmt.Errorf("renew: %w: %w", err, errdefs.ErrInvalidArgument)
	}
	cluster, i, err := s.clusterAndIssuer(ctx)
	if err != nil {
		return nil, fmt.Errorf("renew: %w", err)
	}
	r := Renewal{Caller: who, Key: key, Address: rpc.HostOf(caller.Address)}
	if req.GetToken() != "" {
		token, err := ca.ParseToken(req.GetToken())
		if err != nil {
			return nil, RefuseToken(err)
		}
		r.Token = new(matchToken(cluster, i, token))
	}
	a, err := s.members.Renew(ctx, r, prepare(cluster, i, key))
	if err != nil {
		return nil, fmt.Errorf("renew certificate of node %s: %w", who.Node, err)
	}
	record := a.Record
	if record == nil {
		return &cav1.RenewResponse{Pending: &cav1.Pending{Cluster: cluster.ID.Bytes(), Node: who.Node.Bytes(), Key: key.SHA256[:]}}, nil
	}
	issued, err := s.signRecorded(ctx, cluster, i, who.Node, record, csr)
	if err != nil {
		return nil, fmt.Errorf("renew: %w", err)
	}
	s.log.LogAttrs(ctx, slog.LevelInfo, "certificate renewed", slog.String("node", who.Node.String()),
		slog.String("role", record.GetRole().String()), slog.Uint64("generation", record.GetGeneration()))
	return &cav1.RenewResponse{Issued: issued}, nil
}

func (s *Server) clusterAndIssuer(ctx context.Context) (Cluster, *issue.Issuer, error) {
	cluster, err := s.members.Cluster(ctx)
	if err != nil {
		return Cluster{}, nil, err
	}
	i, err := issuerOf(cluster)
	if err != nil {
		return Cluster{}, nil, err
	}
	i, err = i.WithCrossChain(cluster.CrossChain)
	return cluster, i, err
}

// issuerOf returns the issuer for the cluster's root, whether its key is in the cluster or
// at an external CA.
func issuerOf(cluster Cluster) (*issue.Issuer, error) {
	if len(cluster.External) > 0 {
		return issue.NewExternal(cluster.Roots)
	}
	return issue.New(cluster.Roots, cluster.Key)
}

func prepare(cluster Cluster, i *issue.Issuer, key ca.PublicKey) Prepare {
	return func(node id.ID, role modelv1.Role, generation uint64, now time.Time) (*modelv1.Certificate, error) {
		return i.Prepare(ca.Profile{Cluster: cluster.ID, Node: node, Role: role, Generation: generation,
			Lifetime: ca.Lifetime(role, cluster.Spec)}, key, now)
	}
}

// withClockCheck wraps next and refuses a certificate that is not valid by the joining node's
// clock. Then nothing is recorded and no token is used for a host that could not use its
// certificate. A clock of 0 skips the check.
func (s *Server) withClockCheck(clock int64, next Prepare) Prepare {
	return func(node id.ID, role modelv1.Role, generation uint64, now time.Time) (*modelv1.Certificate, error) {
		record, err := next(node, role, generation, now)
		if err != nil || clock == 0 || record.GetNotBefore() <= clock && clock < record.GetNotAfter() {
			return record, err
		}
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s", rpc.DescribeClock(time.Unix(0, clock).Sub(now), s.self)), rpc.ClockHint)
	}
}

// signRecorded signs the recorded certificate and returns the response.
func (s *Server) signRecorded(ctx context.Context, cluster Cluster, i *issue.Issuer, node id.ID, record *modelv1.Certificate, csr []byte) (*cav1.Issued, error) {
	chain, record, err := s.signNode(ctx, cluster, i, node, record, csr)
	if err != nil {
		return nil, err
	}
	return &cav1.Issued{
		Cluster: cluster.ID.Bytes(), Node: node.Bytes(), Role: record.GetRole(),
		Chain: chain, Roots: i.Roots().DER(), IssuedAt: record.GetIssuedAt(),
		Managers: s.members.Managers(), Fips: cluster.FIPS,
	}, nil
}
