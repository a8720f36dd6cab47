package node

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/agent/session"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// mayForceNew returns an error if this node has no copy of the cluster's state, was removed, or would start a second
// swarm beside a working one.
func mayForceNew(ctx context.Context, life *member) error {
	if life == nil {
		return errInactive()
	}
	if life.node.isWitness() {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "this node is the witness: it stores the log of the swarm and cannot read it"),
			`run the command on the node that was the last manager, or restore a backup with "ctl swarm restore"`)
	}
	if !life.hasLog() {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "this node is not a manager: it has no copy of the swarm's state to start from"),
			"run the command on the node that was the last manager")
	}
	life.awaitAnswer(ctx)
	if s := life.currentSuspicion(); s.exists() && life.snapshot().manager == nil && life.answersAt(ctx, s.Address) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "this machine is a clone of the manager at %s; a second swarm beside it would run every task twice", s.Address),
			"shut the original down first, or disconnect this machine from its network")
	}
	if life.isRemoved() {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s; a second swarm beside the other managers would run every task twice", rpc.Removed),
			`use "ctl swarm leave --force", then "ctl swarm join"; only to continue from this node's state: stop all other managers for good, restart this daemon and repeat the command`)
	}
	if life.isExpiredBesideALeader(ctx) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the other managers have a leader; a second swarm beside them would run every task twice"),
			`to replace the expired certificate of this manager, run "ctl swarm join" here`)
	}
	if life.othersHaveQuorum(ctx) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the swarm has a leader; a second swarm beside the other managers would run every task twice"),
			`to make this node the only manager, demote the others with "ctl node demote"`)
	}
	return nil
}

// leaderProbeTime limits the search for a leader among the other managers. After it, they count as having none.
const leaderProbeTime = 10 * time.Second

// isExpiredBesideALeader reports whether the other managers have a leader, but do not accept this one's certificate for raft
// any more. Such a node may only ask for a renewal. The request is empty, so a leader refuses it and changes nothing.
func (mem *member) isExpiredBesideALeader(ctx context.Context) bool {
	if !rpc.PastGrace(mem.node.holder.Get().Identity, time.Now()) || !mem.hasOthers() {
		return false
	}
	ctx, stop := context.WithTimeout(ctx, leaderProbeTime)
	defer stop()
	err := mem.anyManager(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := cav1.NewAuthorityClient(conn).Renew(ctx, &cav1.RenewRequest{})
		return err
	})
	return errdefs.IsInvalidArgument(err) || errdefs.IsPermissionDenied(err)
}

// othersHaveQuorum reports whether a quorum with another voter answers now. If the manager of this node does not run, or refuses
// the others because they are below the floor, only another one can confirm its session.
func (mem *member) othersHaveQuorum(ctx context.Context) bool {
	if m := mem.snapshot().manager; m != nil {
		if has := m.Voters().Others > 0 && m.HasQuorum(ctx); has || !m.IsBelowFloor() {
			return has
		}
	}
	return mem.awaitStatus(ctx, func(s session.Status) bool { return s.Confirmed }).Confirmed && mem.hasOthers()
}

// forceNewCluster creates a new cluster from this manager's copy of the state. It starts a new
// history and keeps ids, tokens and the root CA. by is the initiator for the audit trail.
// After a crash, the operator can repeat the command.
func (n *Node) forceNewCluster(ctx context.Context, req *localv1.InitRequest, by *logv1.Initiator) error {
	me, err := n.keys.Load()
	if err != nil {
		return err
	}
	cred, err := me.Credential()
	if err != nil {
		return err
	}
	ring, err := n.loadRing()
	if err != nil {
		return err
	}
	if err := checkDataPath(n.addresses(), req.GetDataPathAddr()); err != nil {
		return err
	}
	// The node keeps its addresses unless the request has others.
	at, err := chooseEndpoint(n.addresses(), orString(req.GetListenAddr(), me.Settings.Listen), orString(req.GetAdvertiseAddr(), me.Settings.Advertise))
	if err != nil {
		return err
	}
	index, err := manager.ForceNew(manager.RaftLog{
		Dir: n.cfg.StateDir, RaftID: manager.NewRaftID(), Cluster: cred.Identity.Cluster, History: id.New(),
		Node: cred.Identity.Node, Ring: ring, Initiator: by, Log: n.cfg.Log,
	}, at.advertise, func(c *modelv1.Cluster, recorded *modelv1.Certificate) (*modelv1.Certificate, error) {
		return n.replaceUnusableCertificate(ctx, me, cred.Identity, c, recorded)
	})
	if err != nil {
		return fmt.Errorf("force new cluster: %w", err)
	}
	me.Settings.Advertise, me.Settings.Listen, me.Settings.Interface = at.advertise, at.listen, n.interfaceFor(at, me.Settings)
	me.Settings.DataPath = orString(req.GetDataPathAddr(), me.Settings.DataPath)
	if err := n.keys.Save(me); err != nil {
		return fmt.Errorf("force new cluster: %w", err)
	}
	if err := (managerState{Member: index}).write(n.state, managerStateFile); err != nil {
		return fmt.Errorf("force new cluster: %w", err)
	}
	n.saveSuspicion(cloneSuspicion{})
	n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "created a new cluster from the state of this manager", slog.String("node", cred.Identity.Node.String()), slog.Uint64("index", index))
	return nil
}

// replaceUnusableCertificate gives me a new key and certificate if the only manager of c could not renew its present
// one: that one expired too long ago, or is not the recorded one. It returns the record of the new certificate, or
// nil if me keeps its own. The caller saves me.
func (n *Node) replaceUnusableCertificate(ctx context.Context, me *keystore.Node, who ca.Identity, c *modelv1.Cluster, recorded *modelv1.Certificate) (*modelv1.Certificate, error) {
	now := time.Now()
	tooOld := rpc.PastGrace(who, now)
	if !tooOld && who.Role == modelv1.Role_ROLE_MANAGER && bytes.Equal(recorded.GetKeySha256(), who.KeySHA256[:]) {
		return nil, nil
	}
	next, record, err := n.ownIdentity(ctx, ca.Profile{
		Cluster: who.Cluster, Node: who.Node, Role: modelv1.Role_ROLE_MANAGER, Generation: 1 + max(who.Generation, recorded.GetGeneration()),
		Lifetime: ca.Lifetime(modelv1.Role_ROLE_MANAGER, c.GetSpec()),
	}, c.GetRoot(), now)
	switch {
	case err != nil && tooOld:
		return nil, fmt.Errorf("replace the expired certificate of this manager: %w", err)
	case err != nil: // an external CA that is down must not delay the recovery
		n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "replacing the certificate of this manager failed, keeping it", slog.Any("err", err))
		return nil, nil
	}
	next.Settings = me.Settings
	n.setNextWireGuardKey(&next.Settings)
	*me = *next
	return record, nil
}
