package node

import (
	"cmp"
	"context"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/agent/session"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager"
	caservice "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// services lists the services of a node's server. All except Local are mounted only while
// the node is a manager.
var services = []*grpc.ServiceDesc{
	&localv1.Local_ServiceDesc, &controlv1.Control_ServiceDesc, &caservice.Authority_ServiceDesc,
	&dispatchv1.Dispatch_ServiceDesc, &dispatchv1.Streams_ServiceDesc, &raftv1.Raft_ServiceDesc, &raftv1.Members_ServiceDesc, &raftv1.Replicas_ServiceDesc,
	&workloadv1.Workloads_ServiceDesc,
}

// markActive changes the state from pending to active after a manager has answered this
// node.
func (n *Node) markActive(mem *member) {
	if phase, now, _ := n.get(); now == mem && phase == localv1.State_STATE_PENDING {
		n.set(localv1.State_STATE_ACTIVE, mem, nil)
	}
}

// awaitLeadership waits until this node's manager is the leader. It returns a worker join token and
// the address to join at.
func (mem *member) awaitLeadership(ctx context.Context) (token, address string, err error) {
	for {
		v := mem.snapshot()
		if v.manager != nil {
			if err := v.manager.AwaitLeadership(ctx); err != nil {
				return "", "", rpc.Errorf(errdefs.ErrUnavailable, `the manager continues to start in the background; see "ctl info": %v`, err)
			}
			token, err := v.manager.JoinToken(modelv1.Role_ROLE_WORKER)
			if errdefs.IsNotFound(err) {
				return "", mem.advertised(), nil // default join tokens are disabled
			}
			return token, mem.advertised(), err
		}
		if v.fault != nil {
			return "", "", rpc.Errorf(errdefs.ErrUnavailable, "the manager cannot start: %v", v.fault)
		}
		select {
		case <-ctx.Done():
			return "", "", rpc.Errorf(errdefs.ErrUnavailable, `the node continues to start in the background; see "ctl info"`)
		case <-v.changed:
		}
	}
}

// sessionWait limits how long "swarm init" and "swarm join" wait for the node's own session.
// A manager works without one, and "ctl info" shows why it is missing.
const sessionWait = 2 * time.Second

// awaitSession waits up to sessionWait until a manager answers this node's session, so that "ctl
// info" right after "swarm init" shows the node as active.
func (mem *member) awaitSession(ctx context.Context) {
	ctx, stop := context.WithTimeout(ctx, sessionWait)
	defer stop()
	for v := mem.snapshot(); v.desired == nil; v = mem.snapshot() {
		select {
		case <-ctx.Done():
			return
		case <-v.changed:
		}
	}
}

// statusPoll is the pause between two looks at the status of the session.
const statusPoll = 50 * time.Millisecond

// awaitStatus waits up to sessionWait until done accepts the status of this node's session, or the agent has
// failed to connect to every manager. It returns the last status.
func (mem *member) awaitStatus(ctx context.Context, done func(session.Status) bool) session.Status {
	ctx, stop := context.WithTimeout(ctx, sessionWait)
	defer stop()
	for {
		s := mem.agent.Status().Session
		if done(s) || s.Disconnected.Err != nil || !wait.Sleep(ctx, statusPoll) {
			return s
		}
	}
}

// awaitAnswer waits until a manager has accepted or refused this node. A daemon that has just started does not
// know yet whether it was removed.
func (mem *member) awaitAnswer(ctx context.Context) {
	mem.awaitStatus(ctx, func(s session.Status) bool { return s.Manager != nil || mem.isRemoved() })
}

// awaitJoin waits until a manager answers this node's session. If the node is to be a
// manager, it also waits until the node is a voter. It returns the node's role.
func (mem *member) awaitJoin(ctx context.Context) (modelv1.Role, error) {
	var nearDeadline <-chan time.Time
	if deadline, limited := ctx.Deadline(); limited {
		nearDeadline = time.After(time.Until(deadline) - answerMargin)
	}
	for {
		v := mem.snapshot()
		switch {
		case v.revoked != "":
			return 0, rpc.Errorf(errdefs.ErrPermissionDenied, "the managers refuse this node: %s", v.revoked)
		case v.desired.GetRole() == modelv1.Role_ROLE_WORKER:
			return modelv1.Role_ROLE_WORKER, nil
		case v.desired.GetRole() == modelv1.Role_ROLE_MANAGER && v.manager != nil:
			if err := v.manager.AwaitVote(ctx); err == nil {
				return modelv1.Role_ROLE_MANAGER, nil
			}
		}
		select {
		case <-ctx.Done():
			return 0, stillJoining(mem.snapshot().fault)
		case <-nearDeadline:
			if fault := mem.snapshot().fault; fault != nil {
				return 0, stillJoining(fault)
			}
		case <-v.changed:
		}
	}
}

// answerMargin is how long before its caller's deadline a join answers with its last fault. At the deadline, the caller
// would see only a timeout.
const answerMargin = time.Second

// stillJoining returns the error of a join that has not ended. fault is the error of the last attempt, or nil.
func stillJoining(fault error) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "the node has its certificate and continues to join in the background%s", causeSuffix(fault)),
		cmp.Or(rpc.HintOf(fault), `see "ctl info" for its progress`))
}

func causeSuffix(err error) string {
	if err == nil {
		return ""
	}
	return ": " + err.Error()
}

// hasLog reports whether this node has a raft log with the cluster's state.
func (mem *member) hasLog() bool { return mem.node.hasLog() }

func (n *Node) hasLog() bool {
	ms, err := readManagerState(n.state)
	return err == nil && ms.Member > 0
}

// leaveTime limits how long a leaving manager waits for its removal from the raft group.
const leaveTime = 8 * time.Second

// prepareLeave prepares this node to leave. A manager or the witness asks the others to remove it from
// the raft group first. A manager leaves only with force, because the others may lose their quorum.
func (mem *member) prepareLeave(ctx context.Context, force bool) (warnings []string, err error) {
	v, isManager := mem.snapshot(), mem.hasLog()
	if v.clone != "" && force {
		return nil, nil // the vote belongs to the original
	}
	if isManager && !force {
		mem.awaitAnswer(ctx)
		return nil, mem.refuseToLeave(mem.snapshot())
	}
	if isManager || mem.node.isWitness() {
		expected := v.revoked != "" || v.manager != nil && v.manager.Voters() == manager.VoterCounts{Self: true} // no other manager counts on this one
		if !mem.leaveRaft(ctx) && !expected {
			warnings = voteRemains(mem.name())
		}
	}
	mem.setFarewell(modelv1.Farewell_FAREWELL_LEAVING)
	return warnings, nil
}

// voteRemains returns the warning for a node that leaves without its removal from the raft group.
func voteRemains(ref string) []string {
	return []string{
		`other managers may still count on the vote of this node; if they have no leader, start the missing ones ("ctl swarm init --force-new-cluster" only if their disks are lost)`,
		`when they have a leader, run "ctl node demote ` + ref + `" on one of them`,
	}
}

// leaveRaft asks the other managers to remove this one from the raft group, and reports whether they have done it. A failure does
// not stop the node, because the operator has used --force.
func (mem *member) leaveRaft(ctx context.Context) bool {
	if mem.currentSuspicion().exists() {
		return false // a clone would remove the original
	}
	ctx, stop := context.WithTimeout(ctx, leaveTime)
	defer stop()
	err := mem.anyManager(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := raftv1.NewMembersClient(conn).Leave(ctx, &raftv1.LeaveRequest{})
		return err
	})
	if err != nil {
		mem.node.cfg.Log.WarnContext(ctx, "leaving the raft group failed, leaving the swarm anyway", "err", err)
	}
	return err == nil
}

// refuseToLeave returns an error with what the swarm would lose. It suggests a demotion only if this node can learn of one.
func (mem *member) refuseToLeave(v view) error {
	onlyForce := func(format string, args ...any) error {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, format, args...), `leave anyway with "ctl swarm leave --force"`)
	}
	var voters manager.VoterCounts
	if v.manager != nil {
		voters = v.manager.Voters()
	}
	switch {
	case v.clone != "":
		return onlyForce("this machine is a clone of a manager; if it leaves, the original is not affected")
	case voters.Self && voters.Managers == 0:
		return onlyForce("this node is the last manager: if it leaves, the swarm's state is lost")
	case v.revoked != "":
		return onlyForce("this node still has the state of a manager, but the managers refuse it: %s", v.revoked)
	case v.manager == nil:
		return onlyForce("this node is a manager that does not run now: if it is the last one and leaves, the swarm's state is lost")
	}
	return refuseMemberToLeave(voters)
}

// refuseMemberToLeave returns the error for a running manager that is not the last one.
func refuseMemberToLeave(c manager.VoterCounts) error {
	refuse := func(hint, format string, args ...any) error {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, format, args...), hint)
	}
	const demote = `demote it first with "ctl node demote", or leave with "ctl swarm leave --force"`
	switch {
	case !c.Self:
		return refuse(demote, "this node is a manager that has no vote yet")
	case c.Reachable < (c.Others+1)/2:
		return refuse(`start the other managers and try again, or leave anyway with "ctl swarm leave --force"`,
			"this node is a manager that reaches no quorum now: %d of the %d other voters respond", c.Reachable, c.Others)
	case c.Reachable <= c.Others/2:
		return refuse(`start the other managers, or demote those that are lost with "ctl node demote"`,
			"this node is one of %d managers, and the swarm has no leader without it: of the others, %d can be reached and %d are needed", c.Managers+1, c.Reachable, c.Others/2+1)
	case c.Reachable < c.Others:
		return refuse(demote, "this node is one of %d managers: %d would remain, but %d of the other voters cannot be reached, so they tolerate the loss of %d more",
			c.Managers+1, c.Managers, c.Others-c.Reachable, c.Reachable-(c.Others/2+1))
	}
	return refuse(demote, "this node is one of %d managers: %d would remain, which tolerate the loss of %d", c.Managers+1, c.Managers, (c.Others-1)/2)
}
