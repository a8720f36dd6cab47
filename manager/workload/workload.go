// Package workload signs the certificates and tokens for which agents ask. Mount the Server of [New], and call its Run.
//
// Package ca/serviceca has the keys and the formats.
//
// Invariants: it signs only for a task that is meant to run on the calling node, and only in contact with the quorum. All names
// come from the state. A signature writes no log entry: it is a line in the journal, and the audit trail gets the digest of these
// lines once an hour.
package workload

import (
	"context"
	"encoding/hex"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/time/rate"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/ratelimit"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// Each node gets so many signatures a second and at once, for renewals and again for the tokens that programs ask for. So no
// program can keep another one from its certificate. Further requests are refused.
const signRate, signBurst = rate.Limit(50), 2000

// Config configures a Server. Every field is required.
type Config struct {
	Snapshot  func() *store.Snapshot
	InContact func() bool
	// Barrier returns when this manager has applied all committed entries.
	Barrier func(context.Context) error
	// Record writes events to the audit trail.
	Record func(context.Context, []*logv1.AuditEvent) error
	Log    *slog.Logger
}

// A Server implements the service Workloads.
type Server struct {
	workloadv1.UnsafeWorkloadsServer
	cfg              Config
	renewals, tokens *ratelimit.PerKey
	parsed           atomic.Pointer[parsedCA]
	journal          journal
}

type parsedCA struct {
	record *modelv1.ServiceCA
	signer *serviceca.Signer
}

// New returns a Server.
func New(cfg Config) *Server {
	return &Server{cfg: cfg, renewals: ratelimit.NewPerKey(signRate, signBurst), tokens: ratelimit.NewPerKey(signRate, signBurst)}
}

// A signing is one accepted request.
type signing struct {
	*Server
	signer   *serviceca.Signer
	cluster  *modelv1.Cluster
	node     id.ID
	who      serviceca.Subject
	identity *modelv1.ServiceIdentity
	now      time.Time
}

// Sign signs for a task of the calling node.
func (s *Server) Sign(ctx context.Context, req *workloadv1.SignRequest) (*workloadv1.SignResponse, error) {
	caller, _ := rpc.FromContext(ctx)
	task, err := id.FromBytes(req.GetTask())
	switch {
	case caller.Node.IsZero():
		return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "sign for a task: the caller is not a node")
	case err != nil:
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "sign for a task: %v", err)
	case !s.cfg.InContact():
		return nil, rpc.Errorf(errdefs.ErrUnavailable, "the manager has no contact with the quorum")
	}
	x, refusal := s.accept(caller.Node, task)
	if limit := s.limitOf(req); !limit.AllowN(caller.Node.String(), signatures(req, x.identity)) {
		return nil, rpc.Errorf(errdefs.ErrResourceExhausted, "the node has reached its limit of %v signatures a second", signRate)
	}
	if refusal != nil { // the agent can have got the task from a manager that was ahead
		if err := s.cfg.Barrier(ctx); err != nil {
			return nil, rpc.Errorf(errdefs.ErrUnavailable, "the manager cannot confirm that its state is current: %v", err)
		}
		if x, refusal = s.accept(caller.Node, task); refusal != nil {
			return nil, refusal
		}
	}
	if len(req.GetAudience()) > 0 {
		token, err := x.token(ctx, req.GetAudience(), identityspec.TokenLife)
		return &workloadv1.SignResponse{Token: token}, err
	}
	return x.renew(ctx, req)
}

func (s *Server) limitOf(req *workloadv1.SignRequest) *ratelimit.PerKey {
	if len(req.GetAudience()) > 0 {
		return s.tokens
	}
	return s.renewals
}

// signatures returns the most that a request can need.
func signatures(req *workloadv1.SignRequest, i *modelv1.ServiceIdentity) int {
	if len(req.GetAudience()) > 0 {
		return 1
	}
	return 2 + identityspec.CountFileTokens(i)
}

// accept returns an error unless a task is meant to run on a node, with an identity.
func (s *Server) accept(node, task id.ID) (x signing, err error) {
	snap := s.cfg.Snapshot()
	t := snap.Task(task)
	switch {
	case t == nil:
		return x, rpc.Errorf(errdefs.ErrNotFound, "the swarm does not know task %s", task.Short())
	case t.Node != node:
		return x, rpc.Errorf(errdefs.ErrPermissionDenied, "task %s is not on the calling node", task.Short())
	}
	svc, template := snap.Service(t.Service), snap.Revision(t.Service, t.Revision).GetTemplate()
	switch desired := snap.AssignedState(t); {
	case desired > taskstate.Complete || svc.GetRemoving():
		return x, rpc.Errorf(errdefs.ErrFailedPrecondition, "task %s has ended or is to stop", task.Short())
	case desired < taskstate.Running:
		return x, rpc.Errorf(errdefs.ErrFailedPrecondition, "task %s is not to start yet", task.Short())
	case template.GetIdentity() == nil:
		return x, rpc.Errorf(errdefs.ErrPermissionDenied, "task %s has no identity", task.Short())
	}
	c := snap.Cluster()
	x = signing{Server: s, cluster: c, node: node, identity: template.GetIdentity(), now: time.Now()}
	x.who = serviceca.Subject{Names: serviceca.NewNamer(snap, svc, template).Names(serviceca.Task{ID: task, Node: t.Node, Slot: t.Slot}), Task: task}
	x.signer, err = s.signerOf(c.GetServiceCa())
	return x, err
}

// signerOf parses the keys only after a change of the cluster's record.
func (s *Server) signerOf(record *modelv1.ServiceCA) (*serviceca.Signer, error) {
	if p := s.parsed.Load(); p != nil && p.record == record {
		return p.signer, nil
	}
	signer, err := serviceca.NewSigner(record)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err)
	}
	s.parsed.Store(&parsedCA{record, signer})
	return signer, nil
}

func (s signing) renew(ctx context.Context, req *workloadv1.SignRequest) (resp *workloadv1.SignResponse, err error) {
	resp = &workloadv1.SignResponse{FileTokens: map[string]string{}}
	expiry, reserve := identityspec.Lifetimes(s.cluster.GetSpec().GetServiceCerts(), s.identity)
	if resp.Certificate, err = s.certificate(ctx, req.GetPublicKey(), expiry); err != nil {
		return nil, err
	}
	if resp.Reserve, err = s.certificate(ctx, req.GetReservePublicKey(), reserve); err != nil || !req.GetFileTokens() {
		return resp, err
	}
	for _, t := range s.identity.GetTokens() {
		if resp.FileTokens[t.GetName()], err = s.token(ctx, t.GetAudience(), identityspec.FileTokenLife); err != nil {
			return nil, err
		}
	}
	if s.identity.GetLogin() {
		resp.Login, err = s.login(ctx)
	}
	return resp, err
}

// login returns a token for this swarm. It does not give a role: only a rule of an issuer does.
func (s signing) login(ctx context.Context) (*workloadv1.SwarmLogin, error) {
	cluster, _ := id.FromBytes(s.cluster.GetId()) // the store has validated it
	token, err := s.token(ctx, []string{ca.JobAudience(cluster)}, identityspec.FileTokenLife)
	if err != nil {
		return nil, err
	}
	return &workloadv1.SwarmLogin{Token: token, Pin: store.LoginPin(s.cluster)}, nil
}

// certificate returns nil without a key or a lifetime.
func (s signing) certificate(ctx context.Context, publicKey []byte, life time.Duration) (*workloadv1.Certificate, error) {
	if len(publicKey) == 0 || life == 0 {
		return nil, nil
	}
	key, err := serviceca.ParsePublicKey(publicKey)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "sign for task %s: %v", s.who.Task.Short(), err)
	}
	leaf, err := s.signer.Certificate(s.who, key, s.now, life)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err)
	}
	s.log(ctx, "certificate", hex.EncodeToString(leaf.Serial.Bytes()), leaf.NotAfter)
	return &workloadv1.Certificate{Chain: leaf.Chain, OutsideChain: leaf.OutsideChain, Root: leaf.Root, Lifetime: int64(leaf.NotAfter.Sub(s.now))}, nil
}

func (s signing) token(ctx context.Context, audience []string, life time.Duration) (string, error) {
	if err := identityspec.CheckAudience(audience); err != nil {
		return "", rpc.Errorf(errdefs.ErrInvalidArgument, "sign a token: %v", err)
	}
	token, err := s.signer.Token(s.who, identityspec.TokenIssuer(s.cluster), audience, s.now, life)
	if err != nil {
		return "", rpc.Errorf(errdefs.ErrInternal, "sign a token: %v", err)
	}
	s.log(ctx, "token", token.ID, s.now.Add(life))
	return token.Text, nil
}
