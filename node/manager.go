package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/verifier"
	"github.com/skep-project/skep/manager"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// errNotMember ends a manager that the raft group has removed.
var errNotMember = errors.New("this node is no longer a raft member")

// keepManager runs the manager while this node is a raft member. It joins the raft group
// when the node's record has the manager role, and removes the manager's files after a
// removal from the group. It returns when ctx ends.
func (mem *member) keepManager(ctx context.Context) error {
	for failures := 0; ctx.Err() == nil; {
		v := mem.snapshot()
		err := mem.manageOnce(ctx, v)
		switch {
		case ctx.Err() != nil:
		case errors.Is(err, errNotMember):
			mem.setFault(nil)
			if err := mem.node.clearManager(); err != nil {
				return err
			}
			mem.node.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "manager side removed", slog.String("node", mem.name()))
			failures = 0
		case errors.Is(err, errOriginalAnswers):
			failures = 0
			mem.confirmOriginal(ctx)
		case errors.Is(err, errAddressChanged):
			failures = 0
		case errors.Is(err, errAddressMissing):
			failures = 0
			mem.awaitAddress(ctx, v, err)
		case err != nil:
			failures++
			mem.setFault(err)
			mem.node.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "manager side failed, retrying", slog.Bool("witness", v.desired.GetWitness() != nil), slog.Any("err", err))
			// Changes by the attempt itself must not shorten the pause; a new desired
			// state skips it.
			if now := mem.snapshot(); now.desired == v.desired {
				mem.pause(ctx, min(10*time.Second, time.Duration(failures)*200*time.Millisecond), now.changed)
			}
		default:
			failures = 0
		}
	}
	return ctx.Err()
}

// awaitAddress waits a little for the configured listen address. It uses no other
// address, because that may belong to a less trusted network.
func (mem *member) awaitAddress(ctx context.Context, v view, err error) {
	if v.fault == nil || v.fault.Error() != err.Error() {
		mem.node.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "this manager waits for its listen address", slog.Any("err", err))
	}
	mem.setFault(err)
	if now := mem.snapshot(); now.desired == v.desired {
		mem.pause(ctx, restartPause, now.changed)
	}
}

// pause waits for d. It returns true at once if changed is closed or ctx ends.
func (mem *member) pause(ctx context.Context, d time.Duration, changed <-chan struct{}) (interrupted bool) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-t.C:
		return false
	}
	return true
}

// manageOnce performs the next step for the current state.
func (mem *member) manageOnce(ctx context.Context, v view) error {
	ms, err := readManagerState(mem.node.state)
	if err != nil {
		return err
	}
	w, err := readRaftState(mem.node.state, witnessStateFile)
	if err != nil {
		return err
	}
	switch {
	case ms.Member > 0 && removedUnopened(v.desired, ms.Member):
		return errNotMember
	case ms.Member > 0:
		return mem.manage(ctx, ms)
	case ms.Installed:
		err := mem.finishJoin(ctx, ms)
		if errors.Is(err, manager.ErrRolledBack) {
			return fmt.Errorf("%w: %w", errNotMember, err) // the node joins again as a new member
		}
		return err
	case w.Installed: // also if the node is to be a manager: the raft group removes the witness first
		return mem.witness(ctx, v, w)
	case v.desired.GetRole() == modelv1.Role_ROLE_MANAGER:
		err := mem.joinManagers(ctx, v)
		if ctx.Err() == nil {
			mem.reportPromotion(err)
		}
		return err
	}
	mem.reportPromotion(nil)
	if v.desired != nil { // a worker's keys need no unlock key
		if err := mem.node.locker.relock(ctx, sealed.Secret{}, 0, mem.agent.Reseal); err != nil {
			return err
		}
	}
	if v.desired.GetWitness() != nil {
		return mem.witness(ctx, v, w)
	}
	mem.setFault(nil) // of a promotion that was withdrawn
	mem.followAddress(ctx, v.changed)
	return nil
}

// reportPromotion sends the managers the result of an attempt to join them, with the hint of an error.
func (mem *member) reportPromotion(err error) {
	reason := ""
	if err != nil {
		reason = err.Error()
	}
	if hint := rpc.HintOf(err); hint != "" {
		reason += "; " + hint
	}
	mem.agent.SetPromotionFault(reason)
}

// manage runs the installed member until ctx ends, the member fails, or the raft group
// has removed it.
func (mem *member) manage(ctx context.Context, ms managerState) error {
	if mem.waitWhileOriginalAnswers(ctx); ctx.Err() != nil {
		return ctx.Err()
	}
	m, listener, err := mem.openManager(ctx, ms)
	if err != nil {
		return err
	}
	return mem.runManager(ctx, m, listener, func(ctx context.Context) error { return mem.watchRemoval(ctx, m, ms.Member) })
}

// openManager opens the manager with its log and its port.
func (mem *member) openManager(ctx context.Context, ms managerState) (*manager.Manager, net.Listener, error) {
	ring, err := mem.node.loadRing()
	if err != nil {
		return nil, nil, err
	}
	mem.updateAddress(ctx)
	listener, err := mem.listen()
	if err != nil {
		return nil, nil, err
	}
	resolve, platforms, find := mem.registries()
	m, err := manager.Open(manager.Config{
		Dir: mem.node.cfg.StateDir, Node: mem.identity.Node, Cluster: mem.identity.Cluster, Credential: mem.node.holder, Ring: ring,
		Server: mem.node.server, Hello: mem.node.hello(), Address: mem.advertised(), Peers: ms.managerPeers(), Managers: mem.managers, Vault: mem.vault(ctx), Dial: mem.node.cfg.Environment.dial(), Log: mem.node.cfg.Log,
		IsRemoved: mem.isRemoved, ResolveImage: resolve, ImagePlatforms: platforms, FindImage: find, Observer: mem.node.cfg.Environment.observer(),
		VerifyIdentities: verifier.New(bundle.Parents(mem.node.cfg.StateDir)).Verify,
	})
	if errors.Is(err, sealed.ErrUnknownKey) {
		err = errors.Join(err, mem.fetchRing(ctx))
	}
	if err != nil {
		return nil, nil, errors.Join(err, listener.Close())
	}
	return m, listener, nil
}

// listen opens the port for nodes and managers.
func (mem *member) listen() (net.Listener, error) {
	mem.mu.Lock()
	at := mem.me.Settings.Listen
	mem.mu.Unlock()
	listener, err := mem.node.cfg.Environment.listen(at)
	if errors.Is(err, unix.EADDRNOTAVAIL) {
		return nil, fmt.Errorf("listen for nodes at %s: %w", at, errAddressMissing)
	}
	if err != nil {
		return nil, fmt.Errorf("listen for nodes: %w: free the port, or leave and join with another --listen-addr", err)
	}
	return listener, nil
}

// runManager runs a manager, its port and the function beside until one of them ends.
func (mem *member) runManager(ctx context.Context, m *manager.Manager, listener net.Listener, beside func(context.Context) error) error {
	mem.setManager(m)
	defer mem.setManager(nil)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return serve(ctx, mem.node.server, listener) })
	g.Go(func() error { return m.Run(ctx) })
	g.Go(func() error { return mem.watchAddress(ctx) })
	g.Go(func() error { return mem.watchOriginal(ctx) })
	g.Go(func() error { return beside(ctx) })
	return g.Wait()
}

// serve accepts connections of nodes on listener until ctx ends.
func serve(ctx context.Context, s *rpc.Server, listener net.Listener) error {
	stop := context.AfterFunc(ctx, func() { _ = listener.Close() }) // makes ServeTLS return
	defer stop()
	if err := s.ServeTLS(listener); err != nil && ctx.Err() == nil {
		return err
	}
	return nil
}

// contactTime is how long a manager that starts normally needs for contact to the others, with a margin.
const contactTime = 2 * time.Second

func (mem *member) setManager(m *manager.Manager) {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	mem.manager = m
	if m != nil {
		mem.formerFault, mem.startedAgain, mem.fault = mem.fault, time.Now(), nil
	}
	mem.notifyLocked()
}

func (mem *member) setFault(err error) {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	mem.fault = err
	// Do not call signal: it would wake the caller, which has just reported this fault.
}

// watchRemoval returns errNotMember when the raft group no longer has this member. It
// ignores state from before index since, at which the group had it.
func (mem *member) watchRemoval(ctx context.Context, m *manager.Manager, since uint64) error {
	for {
		v := mem.snapshot()
		if removedFromRaft(v.desired, m.RaftID(), since) {
			return errNotMember
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-v.changed:
		}
	}
}

// removedUnopened is gone for a member whose log cannot be opened. It does not need the raft id
// from the log, so a demotion still removes such a member.
func removedUnopened(desired *dispatchv1.DesiredNodeState, since uint64) bool {
	return desired != nil && desired.GetIndex() >= since && desired.GetMember() == 0
}

func removedFromRaft(desired *dispatchv1.DesiredNodeState, raftID, since uint64) bool {
	return desired != nil && desired.GetIndex() >= since && desired.GetMember() != raftID
}

// managerPeers converts the peers for the manager. It skips peers with an invalid node
// id, because their records arrive soon after.
func (ms managerState) managerPeers() []manager.Peer {
	var out []manager.Peer
	for _, p := range ms.Peers {
		if node, err := id.Parse(p.Node); err == nil {
			out = append(out, manager.Peer{RaftID: p.RaftID, Node: node, Address: p.Address})
		}
	}
	return out
}
