package node

import (
	"context"
	"errors"
	"io/fs"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager/auditor"
	"github.com/skep-project/skep/manager/control"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// local implements the Local service, which is available only on this node's unix socket.
type local struct {
	localv1.UnimplementedLocalServer
	node *Node
}

// requireLocal returns an error unless the caller is on this node's own socket, because the
// methods of local change this machine.
func requireLocal(ctx context.Context) error {
	if c, ok := rpc.FromContext(ctx); ok && c.Local {
		return nil
	}
	return rpc.Errorf(errdefs.ErrPermissionDenied, "this command works only on the node's own socket")
}

// Info returns the state of this daemon.
func (l *local) Info(ctx context.Context, _ *localv1.InfoRequest) (*localv1.InfoResponse, error) {
	if err := requireLocal(ctx); err != nil {
		return nil, err
	}
	out := l.node.info()
	if out.GetState() == localv1.State_STATE_INACTIVE {
		out.Conditions = l.node.runtimeConditions(ctx)
	}
	return out, nil
}

// info returns the state of this daemon.
func (n *Node) info() *localv1.InfoResponse {
	phase, life, fault := n.get()
	out := &localv1.InfoResponse{
		State: phase, Hostname: n.hostname(), Version: version.Version, StateDir: n.cfg.StateDir,
		Fips: n.cfg.FIPS, FipsModule: n.cfg.FIPSModule, LeftoverContainers: n.leftoverCount(),
	}
	if fault != nil {
		out.Error = fault.Error()
	}
	n.describeLock(out)
	if life != nil {
		life.describe(out)
	} else {
		n.describeWait(out)
	}
	return out
}

// Init creates a cluster. With ForceNewCluster it creates one from this manager's copy of
// the state, after a quorum was lost.
func (l *local) Init(ctx context.Context, req *localv1.InitRequest) (*localv1.InitResponse, error) {
	if err := requireLocal(ctx); err != nil {
		return nil, err
	}
	if err := control.CheckSettings(orEmpty(req.GetSpec())); err != nil {
		return nil, err
	}
	by := auditor.InitiatorOf(ctx)
	c := command{before: l.node.refuseIfTaken, do: func(ctx context.Context) error { return l.node.initSwarm(ctx, req, by) }}
	if req.GetForceNewCluster() {
		c = command{before: mayForceNew, do: func(ctx context.Context) error { return l.node.forceNewCluster(ctx, req, by) }}
	}
	if err := l.node.submit(ctx, c); err != nil {
		return nil, err
	}
	life, err := l.node.awaitMember(ctx)
	if err != nil {
		return nil, err
	}
	token, address, err := life.awaitLeadership(ctx)
	if err != nil {
		return nil, err
	}
	life.awaitSession(ctx)
	life.warnOfHost(ctx)
	return &localv1.InitResponse{Node: life.identity.Node.Bytes(), WorkerToken: token, Address: address, UnlockKey: life.unlockKey()}, nil
}

// Join enrolls this machine with a join token. A member that has lost contact to its
// managers reconnects to one of the given ones.
func (l *local) Join(ctx context.Context, req *localv1.JoinRequest) (*localv1.JoinResponse, error) {
	if err := requireLocal(ctx); err != nil {
		return nil, err
	}
	token, err := ca.ParseToken(req.GetToken())
	if err != nil {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err), `create one on a manager with "ctl swarm token create --role worker"`)
	}
	if len(req.GetRemotes()) == 0 {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "join: the address of a manager is missing")
	}
	caller := ctx
	returns := false // written by before; read only after submit has succeeded
	c := command{
		before: func(ctx context.Context, life *member) error {
			if life != nil && l.node.currentWait().usesToken(token) {
				return errAlreadyAccepted
			}
			returns = life != nil
			return mayRejoin(ctx, life, token, withPort(req.GetRemotes()))
		},
		do: func(ctx context.Context) error {
			if returns {
				return l.node.rejoin(ctx, token, withPort(req.GetRemotes()), req.GetTrustFormerRoot())
			}
			if err := l.node.clearState(ctx); err != nil {
				return err
			}
			return l.node.beginJoin(ctx, caller, token, req)
		},
	}
	err = l.node.submit(ctx, c)
	if errors.Is(err, errAlreadyAccepted) {
		err = nil
	}
	if e, waits := errors.AsType[*client.PendingError](err); waits {
		return &localv1.JoinResponse{Node: e.Node.Bytes(), PendingKey: e.Key[:], PendingUntil: e.Until.UnixNano()}, nil
	}
	if err != nil {
		return nil, err
	}
	life, err := l.node.awaitMember(ctx)
	if err != nil {
		return nil, err
	}
	role, err := life.awaitJoin(ctx)
	life.warnOfHost(ctx) // also after an error, because a problem of the host can be the cause
	if err != nil {
		return nil, err
	}
	return &localv1.JoinResponse{Node: life.identity.Node.Bytes(), Role: role, Returned: returns}, nil
}

// Leave removes this node from its cluster.
func (l *local) Leave(ctx context.Context, req *localv1.LeaveRequest) (*localv1.LeaveResponse, error) {
	if err := requireLocal(ctx); err != nil {
		return nil, err
	}
	resp := &localv1.LeaveResponse{}
	c := command{
		before: func(ctx context.Context, life *member) (err error) {
			if life == nil {
				if l.node.hasLog() || l.node.isWitness() {
					resp.Warnings = voteRemains("NODE")
				}
				return l.node.mayLeaveStopped(req.GetForce())
			}
			resp.Warnings, err = life.prepareLeave(ctx, req.GetForce())
			return err
		},
		do:     func(ctx context.Context) error { return l.node.wipe(ctx, req.GetForce()) },
		locked: true, stopTasks: !req.GetForce(), skipsGrace: req.GetForce(),
	}
	if err := l.node.submit(ctx, c); err != nil {
		return nil, err
	}
	return resp, nil
}

// refuseIfMember returns an error if this node is in a cluster.
func refuseIfMember(_ context.Context, life *member) error {
	if life == nil {
		return nil
	}
	return rpc.Refuse(errMember(), `leave it with "ctl swarm leave" first`)
}

func errMember() error {
	return rpc.Errorf(errdefs.ErrFailedPrecondition, "this node is already part of a swarm")
}

// mayLeaveStopped checks whether a node without a running membership may leave. A locked
// manager, or a manager outside the required FIPS mode, needs force.
func (n *Node) mayLeaveStopped(force bool) error {
	switch _, err := n.keys.Load(); {
	case errors.Is(err, fs.ErrNotExist) && n.currentWait().on != nil:
		return nil
	case err == nil && !force && n.needsFIPS() && n.hasLog():
		return errNeedsFIPS() // it cannot inform the other managers
	case errors.Is(err, fs.ErrNotExist):
		return errInactive()
	case errors.Is(err, keystore.ErrLocked) && !force:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s: it cannot inform the other managers or check whether it is the last one", phrase.Locked),
			`unlock it first with "ctl swarm unlock", or leave with "ctl swarm leave --force" and remove it on another manager with "ctl node rm --force"`)
	}
	return nil
}

// awaitMember waits until the node runs as a member.
func (n *Node) awaitMember(ctx context.Context) (*member, error) {
	for {
		changed := n.changes()
		phase, life, fault := n.get()
		switch {
		case life != nil:
			return life, nil
		case phase == localv1.State_STATE_ERROR:
			return nil, rpc.Errorf(errdefs.ErrUnavailable, "the node cannot start: %v", fault)
		}
		select {
		case <-ctx.Done():
			return nil, rpc.Errorf(errdefs.ErrUnavailable, `the node continues to start in the background; see "ctl info"`)
		case <-changed:
		}
	}
}

// name returns this node's id for log records.
func (mem *member) name() string { return mem.identity.Node.String() }
