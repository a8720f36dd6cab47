package rpc

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

var errUnavailable = errdefs.ErrUnavailable

// call is a call that passes through the interceptors.
type call struct {
	method      *method
	managerSide *managerSide
	caller      Caller
	proof       Proof      // set if the caller is a Node
	user        UserProof  // set if the caller is a User with a certificate
	teams       []TeamRole // set if the caller has roles in teams
	link        *connInfo
	// seesOthers is true if the caller acts in teams, and is a viewer of the whole swarm.
	seesOthers bool
	// forwarded is true if another manager forwarded the call.
	forwarded bool
}

// unary is the interceptor for unary calls.
func (s *Server) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
	defer func() {
		err = toStatus(s.handlePanic(recover(), info.FullMethod, err))
	}()
	if _, bound := ctx.Deadline(); !bound {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeout(ctx, s.cfg.Timeout)
		defer stop()
	}
	c, err := s.admitCall(ctx, info.FullMethod)
	if err != nil {
		return nil, err
	}
	ctx = c.context(ctx)
	if info.Server == nil {
		return nil, s.errUnserved()
	}
	if err := s.ensureFresh(ctx, c, func(md metadata.MD) error { return grpc.SetHeader(ctx, md) }); err != nil {
		return nil, err
	}
	if !c.method.policy.GetLeader() {
		resp, err := next(ctx, req)
		if err == nil {
			s.recordSecretRead(c)
		}
		s.recordRefusal(c, err)
		return resp, err
	}
	in, ok := req.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("%s: request is a %T, not a message", info.FullMethod, req)
	}
	return s.callLeader(ctx, c, in, next)
}

// handlePanic converts a panic of a handler into an error and logs it. It repeats a panic
// of invariant.Check, which must stop the process.
func (s *Server) handlePanic(fault any, method string, err error) error {
	if fault == nil {
		return err
	}
	if isInvariantPanic(fault) {
		panic(fault)
	}
	s.cfg.Log.Error("handler panicked", slog.String("method", method),
		slog.String("fault", fmt.Sprint(fault)), slog.String("stack", string(debug.Stack())))
	return Errorf(errdefs.ErrInternal, "%s: an internal error stopped the request; see the log of the daemon", method)
}

// isInvariantPanic reports whether a panic came from invariant.Check. A replica with a violated
// invariant must not vote.
func isInvariantPanic(fault any) bool {
	text, ok := fault.(string)
	const mark = "invariant: "
	return ok && len(text) >= len(mark) && text[:len(mark)] == mark
}

// admitCall identifies and authorises the caller.
func (s *Server) admitCall(ctx context.Context, name string) (*call, error) {
	s.mu.Lock()
	m := s.methods[name]
	s.mu.Unlock()
	if m == nil {
		return nil, fmt.Errorf("method %s: it has no policy: %w", name, errdefs.ErrPermissionDenied)
	}
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil, fmt.Errorf("method %s: no peer: %w", name, errdefs.ErrUnauthenticated)
	}
	i, ok := p.AuthInfo.(*connInfo)
	if !ok {
		return nil, fmt.Errorf("method %s: the connection has no caller identity: %w", name, errdefs.ErrUnauthenticated)
	}
	c := &call{method: m, managerSide: s.managerSide.Load(), link: i}
	if err := s.authenticate(ctx, c, p); err != nil {
		s.recordDenied(c, err)
		return nil, err
	}
	return c, nil
}

// authenticate sets the caller of c, or returns why the call is refused.
func (s *Server) authenticate(ctx context.Context, c *call, p *peer.Peer) error {
	if err := s.identify(ctx, c, p); err != nil {
		return err
	}
	if err := s.forwardedCaller(ctx, c); err != nil {
		return err
	}
	c.caller.Method = c.method.name
	role, err := s.authorise(ctx, c)
	if err != nil {
		if c.method.policy.GetLeader() {
			s.logChange(c, err)
		}
		return err
	}
	c.caller.Role = role
	return nil
}

// identify sets the caller from the connection.
func (s *Server) identify(ctx context.Context, c *call, p *peer.Peer) error {
	switch {
	case c.link.local:
		c.caller = Caller{Kind: User, User: fmt.Sprintf("uid:%d", c.link.uid), Local: true}
		if c.link.socket != nil { // its file decides who may connect
			c.caller = Caller{Kind: User, User: c.link.socket.name, UserRole: c.link.socket.role}
		}
		if own := s.cfg.Credential.Get(); own != nil {
			c.caller.SocketNode = own.Identity.Node
		}
		if c.link.socket == nil && c.link.uid != 0 && c.link.uid != s.cfg.UID {
			return Refuse(Errorf(errdefs.ErrPermissionDenied, "user %d may not use this socket", c.link.uid),
				"run the command as root or as the user the daemon runs as")
		}
	case c.link.nodeCert != nil:
		c.caller = Caller{Kind: Node, Node: c.link.nodeCert.Node, Identity: *c.link.nodeCert, Address: p.Addr.String()}
		c.proof = c.newProof(c.link.at)
	case c.link.userCert != nil:
		c.caller = Caller{Kind: User, User: c.link.userCert.Name, UserIdentity: *c.link.userCert, Address: p.Addr.String()}
		c.user = c.newUserProof(c.link.at, c.stale(ctx))
	default:
		c.caller = Caller{Kind: Anyone, Address: p.Addr.String()}
	}
	return nil
}

func (c *call) newProof(since time.Time) Proof {
	return Proof{
		Identity: c.caller.Identity, Since: since, Method: c.method.name,
		Expired: time.Now().After(c.caller.Identity.NotAfter),
	}
}

// stale reports whether the call is authorised and answered from this replica's
// state without asking a quorum. Only users get that, and only for reads that show no
// secret and use no container. A node never does: an old record would authorise a certificate that was
// revoked or never recorded.
func (c *call) stale(ctx context.Context) bool {
	p := c.method.policy
	return c.caller.Kind == User && p.GetRead() && !p.GetShows() && !p.GetRecords() && StaleRequested(ctx)
}

// authorise returns the caller's role if the policy allows the call.
func (s *Server) authorise(ctx context.Context, c *call) (modelv1.Role, error) {
	m := c.method
	if m.allows(rpcv1.Who_WHO_ANYONE) {
		return modelv1.Role_ROLE_UNSPECIFIED, nil
	}
	switch c.caller.Kind {
	case User:
		switch {
		case !m.allows(rpcv1.Who_WHO_USER):
		case c.caller.UserIdentity.IsZero():
			return modelv1.Role_ROLE_UNSPECIFIED, authoriseSocket(c)
		default:
			return modelv1.Role_ROLE_UNSPECIFIED, s.authoriseUser(ctx, c)
		}
	case Node:
		return s.authoriseNode(ctx, c)
	case Anyone:
		return 0, Refuse(Errorf(errdefs.ErrUnauthenticated, "%s: the caller sent no certificate", m.name),
			`join the swarm first: "ctl swarm join"`)
	}
	return 0, Errorf(errdefs.ErrPermissionDenied, "%s: not for %s", m.name, c.caller.Key())
}

func (s *Server) authoriseNode(ctx context.Context, c *call) (modelv1.Role, error) {
	judge, m := c.managerSide.authorizer, c.method
	if judge == nil {
		return 0, s.notManager()
	}
	if c.proof.Expired && m.name != cav1.Authority_Renew_FullMethodName && time.Since(c.proof.NotAfter) > max(0, s.cfg.Grace) {
		return 0, expired(c.proof, s.self())
	}
	if m.allows(rpcv1.Who_WHO_MEMBER) {
		if err := judge.Member(ctx, c.proof); err == nil || !m.allows(rpcv1.Who_WHO_NODE) && !m.allows(rpcv1.Who_WHO_MANAGER) {
			return modelv1.Role_ROLE_MANAGER, err
		}
	}
	if !m.allows(rpcv1.Who_WHO_NODE) && !m.allows(rpcv1.Who_WHO_MANAGER) {
		return 0, Errorf(errdefs.ErrPermissionDenied, "%s: not for nodes", m.name)
	}
	// A node with an expired certificate may only call Renew. Its record and the
	// cluster's settings decide whether it gets a new one.
	if c.proof.Expired && m.name != cav1.Authority_Renew_FullMethodName {
		return 0, expired(c.proof, s.self())
	}
	role, err := judge.Node(ctx, c.proof)
	if err != nil {
		return 0, err
	}
	if role != modelv1.Role_ROLE_MANAGER && !m.allows(rpcv1.Who_WHO_NODE) {
		return 0, Errorf(errdefs.ErrPermissionDenied, "%s: node %s is not a manager", m.name, c.caller.Node)
	}
	return role, nil
}

func expired(p Proof, manager id.ID) error {
	now := time.Now()
	return RefuseWithClock(Errorf(errdefs.ErrUnauthenticated, "certificate of node %s expired at %s, and the clock of manager %s shows %s",
		p.Node, p.NotAfter.UTC().Format(time.RFC3339), manager.Short(), now.UTC().Format(time.RFC3339)),
		`the node renews its certificate automatically if the swarm's settings allow it; see "ctl info" on that node`, manager, now)
}

// self returns the id of this node; zero before it joins a cluster.
func (s *Server) self() id.ID {
	if own := s.cfg.Credential.Get(); own != nil {
		return own.Identity.Node
	}
	return id.ID{}
}

// ensureFresh makes a read linearizable, or allows a stale read if the caller asked for one. It
// reports the freshness in the response header.
func (s *Server) ensureFresh(ctx context.Context, c *call, header func(metadata.MD) error) error {
	if !c.method.policy.GetRead() {
		return nil
	}
	leader := c.managerSide.leader
	if leader == nil {
		return s.errUnserved()
	}
	stale := c.stale(ctx)
	if stale {
		// Local users may read stale state even without recent quorum contact.
		if err := leader.StaleOK(ctx); err != nil && !c.caller.Local {
			return err
		}
	} else if err := s.barrier(ctx, leader); err != nil {
		return err
	}
	f := leader.Freshness()
	f.Stale = stale
	return header(f.header())
}

func (s *Server) barrier(ctx context.Context, leader Leader) error {
	election, stop := wait.WithAwakeTimeout(ctx, s.cfg.ElectionWait)
	defer stop()
	err := leader.Barrier(election)
	if err != nil && ctx.Err() == nil && election.Err() != nil && RefusalOf(err).GetNoQuorum() == nil {
		return s.noLeader(ctx, leader)
	}
	return err
}
