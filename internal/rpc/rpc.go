// Package rpc serves every call to a daemon, over TLS or the unix socket, and makes the
// connections of clients.
//
// Its interceptors identify the caller by the key of its certificate, or by the user id
// of the process at the other end of the socket. They check the policy that the .proto
// file states for the method and ask the manager's Authorizer for the caller's live
// record. They set deadlines, forward calls to the leader, refuse changes with unknown
// fields, and convert errors to gRPC status codes. The package does not depend on what a
// method does.
//
// Invariant: a method without a policy is never served, and the caller's identity never
// comes from the body of a request.
package rpc

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Kind is the kind of a caller.
type Kind int

// The kinds of caller.
const (
	// Anyone is a caller without a certificate.
	Anyone Kind = iota
	// Node is a caller with a node certificate of this cluster.
	Node
	// User is a person or program: on a node's unix socket, or remote with a user
	// certificate of this cluster.
	User
)

// A Caller describes the origin of a call.
type Caller struct {
	Kind Kind
	// Node is the caller's id; zero unless Kind is Node.
	Node id.ID
	// Identity is the content of the node's certificate; zero unless Kind is Node.
	Identity ca.Identity
	// Role is the node's role in its live record at the time of the call.
	Role modelv1.Role
	// User is the name in a user's certificate, or "uid:0" and the like on a socket, or
	// "socket:PATH" on a socket with a role; empty unless Kind is User.
	User string
	// UserIdentity is the content of a user's certificate. It is zero on a socket.
	UserIdentity ca.UserIdentity
	// UserRole is the role in the live record of the user at the time of the call, or the role of the
	// socket. It is zero on the socket for ctl, where only root and the daemon's own user are admitted and
	// may do everything.
	UserRole modelv1.UserRole
	// Local is true on this node's own socket, and false for forwarded calls.
	Local bool
	// ForwardedBy is the manager that forwarded the call; zero if it was not forwarded.
	ForwardedBy id.ID
	// SocketNode is the node whose socket a User is on; zero before that node joins a cluster.
	SocketNode id.ID
	// Address is the caller's host:port; empty on the socket.
	Address string
	// Method is the full gRPC name of the method.
	Method string
}

// Key names the caller in log records and for the deduplication of requests: "node:<id>",
// "user:<name>", "user:uid:0" or "anyone". User names contain no colon. The key omits the
// node at which a user called, so that a request can be retried at another node.
func (c Caller) Key() string {
	switch c.Kind {
	case Node:
		return "node:" + c.Node.String()
	case User:
		return "user:" + c.User
	}
	return "anyone"
}

type callerKey struct{}

// FromContext returns the caller of the call that ctx belongs to.
func FromContext(ctx context.Context) (Caller, bool) {
	c, ok := ctx.Value(callerKey{}).(Caller)
	return c, ok
}

// WithCaller returns ctx for a call made by c. Only this package and tests of handlers
// need it.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// A Proof describes a node's certificate and connection for an Authorizer.
type Proof struct {
	ca.Identity
	// Since is when the connection was made.
	Since time.Time
	// Method is the full gRPC name, "/skep.ca.v1.Authority/Renew". It is empty for a
	// manager that forwards a call.
	Method string
	// Open is true when a stream that is already open is checked again. The Authorizer
	// must then answer without waiting, and missing quorum contact does not end the
	// stream.
	Open bool
	// Expired is true if the certificate has expired; see Config.Grace.
	Expired bool
}

// An Authorizer decides from the live records what a node or user may do. Errors of kind
// PermissionDenied and Unauthenticated end open streams; others do not.
type Authorizer interface {
	// Node returns the role of a node, or an error if its certificate is not current.
	Node(ctx context.Context, p Proof) (modelv1.Role, error)
	// Member returns nil if the node belongs to the latest raft membership and its
	// certificate is not older than the known one. Raft streams use it instead of Node,
	// because they deliver the records that Node reads.
	Member(ctx context.Context, p Proof) error
	// User returns the role of a user, or an error if the certificate is not current.
	User(ctx context.Context, p UserProof) (modelv1.UserRole, error)
}

// mdFresh is the response header with the Freshness of a read.
const mdFresh = "skep-freshness"

// Stale returns ctx for reads that accept old answers. The manager answers from its own
// state without a quorum, for at most five minutes after its last quorum contact.
func Stale(ctx context.Context) context.Context {
	return headerStale.add(ctx, "1")
}

// StaleRequested reports whether the caller asked for a stale read. call.stale decides
// whether it is granted.
func StaleRequested(ctx context.Context) bool {
	return len(headerStale.values(ctx)) > 0
}

// Freshness describes how old an answer may be.
type Freshness struct {
	// Stale is true if the answer came without a quorum.
	Stale bool
	// Applied is the index of the last log entry that this manager applied.
	Applied uint64
	// InContact is true if the manager has quorum contact (see "Quorum contact" in
	// ordering-rules.md).
	InContact bool
	// Silence is the time since the last quorum contact; 0 if InContact is true.
	Silence time.Duration
	// Removed is true if this manager knows that its node was removed from the swarm.
	Removed bool
}

// removedSuffix ends the header of a removed manager. Older clients ignore it.
const removedSuffix = " removed"

func (f Freshness) header() metadata.MD {
	text := fmt.Sprintf("%t %d %t %d", f.Stale, f.Applied, f.InContact, int64(f.Silence))
	if f.Removed {
		text += removedSuffix
	}
	return metadata.Pairs(mdFresh, text)
}

// FreshnessOf reads the freshness from the response header of a read. ok is false if the
// header has none.
func FreshnessOf(header metadata.MD) (f Freshness, ok bool) {
	v := header.Get(mdFresh)
	if len(v) != 1 {
		return Freshness{}, false
	}
	n, err := fmt.Sscanf(v[0], "%t %d %t %d", &f.Stale, &f.Applied, &f.InContact, &f.Silence)
	f.Removed = strings.HasSuffix(v[0], removedSuffix)
	return f, err == nil && n == 4
}
