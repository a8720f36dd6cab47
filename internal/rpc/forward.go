package rpc

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// callerHeader describes the original caller in the metadata of a forwarded call.
type callerHeader struct {
	Kind       Kind      `json:"kind"`
	Cluster    id.ID     `json:"cluster,omitzero"`
	Node       id.ID     `json:"node,omitzero"`
	Generation uint64    `json:"generation,omitempty"`
	Key        []byte    `json:"key,omitempty"`
	NotBefore  time.Time `json:"not_before,omitzero"`
	NotAfter   time.Time `json:"not_after,omitzero"`
	CertRole   int32     `json:"cert_role,omitempty"`
	Since      time.Time `json:"since,omitzero"`
	User       string    `json:"user,omitempty"`
	Person     id.ID     `json:"person,omitzero"`
	At         id.ID     `json:"at,omitzero"`
	Address    string    `json:"address,omitempty"`
	// UserRole is the role of a socket. Managers without this field do not check the role again.
	UserRole int32 `json:"user_role,omitempty"`
}

// callLeader runs a call on this manager if it is the leader, and forwards it otherwise. It
// retries during an election. A retry is safe: the earlier attempt did not start, or its
// request id identifies the completed work.
func (s *Server) callLeader(ctx context.Context, c *call, req proto.Message, next grpc.UnaryHandler) (any, error) {
	leader := c.managerSide.leader
	if leader == nil {
		return nil, s.errUnserved()
	}
	if c.forwarded && !leader.IsLeader() {
		// A call is forwarded only once; the manager that sent it looks for the leader
		// again.
		return nil, Refuse(Errorf(errdefs.ErrUnavailable, "%s: this manager is not the leader", c.method.name), "",
			&rpcv1.NotLeader{})
	}
	election, stop := wait.WithAwakeTimeout(ctx, s.cfg.ElectionWait)
	defer stop()
	var unknown error // an earlier attempt that may have succeeded; a later error does not replace it
	for {
		resp, repeat, err := s.tryLeader(ctx, election, c, req, next)
		if err == nil || !repeat || c.forwarded {
			return resp, err
		}
		if RefusalOf(err).GetUnknown() != nil {
			unknown = err
		}
		if s.managerSide.Load() != c.managerSide {
			return nil, cmp.Or(unknown, s.errUnserved()) // this manager has left the raft group
		}
		select {
		case <-time.After(electionPoll):
		case <-election.Done():
			return nil, cmp.Or(unknown, s.finalError(ctx, leader, err))
		}
	}
}

// tryLeader makes one attempt. repeat is true if there was no leader or the leader was lost.
func (s *Server) tryLeader(ctx, election context.Context, c *call, req proto.Message, next grpc.UnaryHandler) (resp any, repeat bool, err error) {
	leader := c.managerSide.leader
	if leader.IsLeader() {
		if err = refuseUnknown(c.method.name, req); err == nil {
			resp, err = next(ctx, req)
		}
		if errdefs.IsUnknown(err) && RefusalOf(err) == nil {
			err = Refuse(err, "", &rpcv1.Unknown{}) // without the detail, clients would treat the error as a definite failure
		}
		s.logChange(c, err)
		s.recordRefusal(c, err)
		// Errors of the leader are final, unless it lost leadership during the call.
		return resp, retryable(err) && !leader.IsLeader(), err
	}
	if err := s.mayForward(c); err != nil {
		return nil, true, err
	}
	reign, stop := leader.WithLeader(ctx)
	defer stop()
	conn, err := leader.Conn(election)
	if err != nil {
		return nil, retryable(err), err
	}
	out, err := s.newResponse(c.method)
	if err != nil {
		return nil, false, err
	}
	signed, err := s.withCallerHeader(reign, c)
	if err != nil {
		return nil, false, err
	}
	err = fromStatus(conn.Invoke(signed, c.method.name, req, out))
	switch {
	case err == nil:
		return out, false, nil
	case reign.Err() != nil && ctx.Err() == nil:
		return nil, true, lostCall("%s: the leader was lost during the call", c.method.name)
	case errdefs.IsCanceled(err) && ctx.Err() == nil:
		// The caller did not cancel: this manager closed the connection because it is
		// stopping or the leader changed.
		return nil, true, lostCall("%s: the connection to the leader was closed during the call", c.method.name)
	}
	return nil, retryable(err), err
}

// lostCall returns the error of a call that the leader may have received. The leader may still execute it
// later: a connection that survives an outage delivers the request then.
func lostCall(format string, args ...any) error {
	return Refuse(Errorf(errdefs.ErrUnavailable, format, args...), "", &rpcv1.Unknown{})
}

// retryable reports whether an attempt failed because there was no leader, or because the
// leader was lost before the result was known.
func retryable(err error) bool {
	r := RefusalOf(err)
	switch {
	case r.GetNotLeader() != nil, r.GetNoQuorum() != nil, r.GetUnknown() != nil:
		return true
	case r.GetAct() != nil:
		return false
	}
	return errdefs.IsUnavailable(err)
}

// finalError returns the error after the last attempt. It prefers the standard no-leader
// error, and otherwise returns the last one.
func (s *Server) finalError(ctx context.Context, leader Leader, last error) error {
	r := RefusalOf(last)
	switch {
	case r.GetNoQuorum() != nil, r.GetUnknown() != nil:
		return last
	case r.GetNotLeader() != nil:
		return s.noLeader(ctx, leader)
	}
	if err := s.noLeader(ctx, leader); len(RefusalOf(err).GetNoQuorum().GetUnreachable()) > 0 {
		return err
	}
	return last
}

// noLeader calls leader.Conn once more, without waiting, for an error that names the
// unreachable managers.
func (s *Server) noLeader(ctx context.Context, leader Leader) error {
	now, stop := context.WithCancel(context.WithoutCancel(ctx))
	stop() // Conn must not wait
	if _, err := leader.Conn(now); RefusalOf(err).GetNoQuorum() != nil {
		return err
	}
	return RefuseNoLeader(nil, 0, 0)
}

func (s *Server) newResponse(m *method) (proto.Message, error) {
	t, err := protoregistry.GlobalTypes.FindMessageByName(m.output)
	if err != nil {
		return nil, fmt.Errorf("forward %s: response type: %w", m.name, err)
	}
	return t.New().Interface(), nil
}

// withCallerHeader returns ctx with metadata that describes the original caller.
func (s *Server) withCallerHeader(ctx context.Context, c *call) (context.Context, error) {
	h := callerHeader{Kind: c.caller.Kind, User: c.caller.User, At: c.caller.SocketNode, Address: c.caller.Address}
	if who := c.caller.Identity; c.caller.Kind == Node {
		h.Cluster, h.Node, h.Generation = who.Cluster, who.Node, who.Generation
		h.Key, h.NotBefore, h.NotAfter = who.KeySHA256[:], who.NotBefore, who.NotAfter
		h.CertRole, h.Since = int32(who.Role), c.proof.Since
	}
	if who := c.caller.UserIdentity; !who.IsZero() {
		h.Cluster, h.Person, h.Generation, h.Since = who.Cluster, who.User, who.Generation, c.user.Since
		h.Key, h.NotBefore, h.NotAfter = who.KeySHA256[:], who.NotBefore, who.NotAfter
	} else {
		h.UserRole = int32(c.caller.UserRole)
	}
	text, err := json.Marshal(h)
	if err != nil {
		return nil, fmt.Errorf("forward %s: %w", c.method.name, err)
	}
	return headerCaller.add(headerForwarded.add(ctx, "1"), string(text)), nil
}

// forwardedCaller replaces the forwarding manager with the original caller, if the call
// was forwarded. Only a node whose live record has the manager role may forward calls.
func (s *Server) forwardedCaller(ctx context.Context, c *call) error {
	if len(headerForwarded.values(ctx)) == 0 {
		return nil
	}
	name := c.method.name
	switch {
	case c.caller.Kind != Node || !c.method.policy.GetLeader():
		return Errorf(errdefs.ErrPermissionDenied, "%s: %s may not forward calls", name, c.caller.Key())
	case c.managerSide.authorizer == nil:
		// This manager led a moment ago, or the sender assumed so; the call did nothing.
		return Refuse(Errorf(errdefs.ErrUnavailable, "%s: it was forwarded to a manager that is starting or stopping", name), "try again in a moment")
	}
	if c.proof.Expired {
		return forwarderExpired(name, c.caller.Node, c.proof.NotAfter)
	}
	forwarder := c.proof
	forwarder.Method = "" // an expired certificate may call Renew, but may not forward it
	role, err := c.forwarderRole(ctx, forwarder)
	if errdefs.IsUnauthorized(err) {
		// The forwarding manager has a new certificate that it may not have received yet.
		// Unavailable makes it retry, because the original caller did nothing wrong.
		return Errorf(errdefs.ErrUnavailable, "%s: forwarded by node %s: %v", name, c.caller.Node, err)
	}
	if err != nil {
		return err
	}
	if role != modelv1.Role_ROLE_MANAGER {
		switch err := c.managerSide.authorizer.Member(ctx, forwarder); {
		case err == nil: // a raft member without the manager role is being promoted, so the call can be retried
			return Errorf(errdefs.ErrUnavailable, "%s: node %s is being promoted to manager and may not forward calls yet", name, c.caller.Node)
		case errdefs.IsUnavailable(err):
			return err
		}
		return Errorf(errdefs.ErrPermissionDenied, "%s: node %s is not a manager and may not forward calls", name, c.caller.Node)
	}
	values := headerCaller.values(ctx)
	if len(values) != 1 {
		return Errorf(errdefs.ErrInvalidArgument, "%s: forwarded without its caller", name)
	}
	original, since, err := parseCallerHeader(values[0])
	if err != nil {
		return Errorf(errdefs.ErrInvalidArgument, "%s: forwarded: %v", name, err)
	}
	original.ForwardedBy = c.caller.Node
	c.caller, c.forwarded = original, true
	switch {
	case original.Kind == Node:
		c.proof = c.newProof(since)
	case !original.UserIdentity.IsZero():
		c.user = c.newUserProof(since, false)
	}
	return nil
}

// mayForward returns an error if this manager's own certificate has expired, because the
// leader refuses calls that it forwards. An older leader would return an error as if the
// caller's certificate had expired.
func (s *Server) mayForward(c *call) error {
	own := s.cfg.Credential.Get()
	if own == nil || !time.Now().After(own.Identity.NotAfter) {
		return nil
	}
	return forwarderExpired(c.method.name, own.Identity.Node, own.Identity.NotAfter)
}

// forwarderExpired returns the error for a forwarding manager whose certificate has
// expired. Its kind is Unavailable, so that the caller asks another manager: the caller's
// own certificate may be valid, or be the one that the call renews.
func forwarderExpired(method string, manager id.ID, notAfter time.Time) error {
	return Refuse(Errorf(errdefs.ErrUnavailable, "%s: forwarded by manager %s, whose own certificate expired at %s",
		method, manager, notAfter.UTC().Format(time.RFC3339)), "ask another manager; this one renews its certificate automatically")
}

// forwarderRole returns the role of the node that forwards a call. If that is not
// manager, it reads the record again after a barrier, because a replica that has just
// started may be behind.
func (c *call) forwarderRole(ctx context.Context, forwarder Proof) (modelv1.Role, error) {
	role, err := c.managerSide.authorizer.Node(ctx, forwarder)
	if err != nil || role == modelv1.Role_ROLE_MANAGER || c.managerSide.leader == nil {
		return role, err
	}
	ctx, stop := context.WithTimeout(ctx, defaultElection)
	defer stop()
	if err := c.managerSide.leader.Barrier(ctx); err != nil {
		return 0, Errorf(errdefs.ErrUnavailable, "node %s forwards a call but is not a manager in the state of this manager, which may be out of date: %v", c.caller.Node, err)
	}
	return c.managerSide.authorizer.Node(ctx, forwarder)
}

func (h callerHeader) key() (ca.Digest, error) {
	key, err := ca.DigestFromBytes(h.Key)
	if err != nil {
		return ca.Digest{}, fmt.Errorf("caller's key: %w", err)
	}
	return key, nil
}

func parseCallerHeader(text string) (Caller, time.Time, error) {
	var h callerHeader
	if err := json.Unmarshal([]byte(text), &h); err != nil {
		return Caller{}, time.Time{}, fmt.Errorf("caller: %w", err)
	}
	out := Caller{Kind: h.Kind, Address: h.Address}
	switch h.Kind {
	case Anyone:
	case User:
		out.User, out.SocketNode = h.User, h.At
		if h.Person.IsZero() {
			out.UserRole = modelv1.UserRole(h.UserRole)
			break
		}
		key, err := h.key()
		if err != nil {
			return Caller{}, time.Time{}, err
		}
		out.UserIdentity = ca.UserIdentity{Cluster: h.Cluster, User: h.Person, Name: h.User, Generation: h.Generation,
			KeySHA256: key, NotBefore: h.NotBefore, NotAfter: h.NotAfter}
	case Node:
		key, err := h.key()
		if err != nil {
			return Caller{}, time.Time{}, err
		}
		out.Node = h.Node
		out.Identity = ca.Identity{Cluster: h.Cluster, Node: h.Node, Role: modelv1.Role(h.CertRole), Generation: h.Generation,
			KeySHA256: key, NotBefore: h.NotBefore, NotAfter: h.NotAfter}
	default:
		return Caller{}, time.Time{}, fmt.Errorf("caller: unknown kind %d", h.Kind)
	}
	return out, h.Since, nil
}
