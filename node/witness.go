package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

const (
	// witnessDir contains the encrypted log of the witness, witnessStateFile its other state.
	witnessDir       = "witness"
	witnessStateFile = "witness.json"
)

// witness runs this worker as the witness, or makes it the witness. It returns when the raft group has
// removed it, or with an error.
func (mem *member) witness(ctx context.Context, v view, ms managerState) error {
	err := mem.witnessOnce(ctx, v, ms)
	if !errors.Is(err, errNotMember) && !errors.Is(err, manager.ErrRolledBack) {
		return err
	}
	mem.setFault(nil)
	if err := mem.node.clearWitness(); err != nil {
		return err
	}
	mem.node.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "witness removed", slog.String("node", mem.name()), slog.Any("reason", err))
	// The managers refuse a witness that only an outdated desired state asks for.
	if now := mem.snapshot(); now.desired == v.desired && v.desired.GetWitness() != nil {
		mem.pause(ctx, restartPause, now.changed)
	}
	return nil
}

func (mem *member) witnessOnce(ctx context.Context, v view, ms managerState) error {
	switch state := v.desired.GetWitness(); {
	case ms.Member > 0 && removedUnopened(v.desired, ms.Member), ms.Member == 0 && v.desired != nil && state == nil:
		return errNotMember
	case ms.Installed:
		return mem.runWitness(ctx, ms)
	default:
		return mem.installWitness(v.desired)
	}
}

// installWitness creates an empty log. It first removes the remains of an interrupted attempt, because
// a raft id must never be reused.
func (mem *member) installWitness(desired *dispatchv1.DesiredNodeState) error {
	if err := mem.node.clearWitness(); err != nil {
		return err
	}
	history, err := id.FromBytes(desired.GetHistory())
	if err != nil {
		return fmt.Errorf("become the witness: %w", err)
	}
	if err := mem.node.state.MkdirAll(witnessDir, 0o700); err != nil {
		return fmt.Errorf("become the witness: %w", err)
	}
	err = manager.WitnessLog(manager.RaftLog{
		Dir: mem.node.witnessPath(), RaftID: manager.NewRaftID(), Cluster: mem.identity.Cluster, History: history, Node: mem.identity.Node, Log: mem.node.cfg.Log,
	})
	if err != nil {
		return fmt.Errorf("become the witness: %w", err)
	}
	ms := managerState{Installed: true}
	ms.setWitnessState(desired.GetWitness())
	return ms.write(mem.node.state, witnessStateFile)
}

// runWitness runs the installed witness until ctx ends, it fails, or the raft group has removed it.
func (mem *member) runWitness(ctx context.Context, ms managerState) error {
	mem.updateAddress(ctx)
	listener, err := mem.listen()
	if err != nil {
		return err
	}
	mem.mu.Lock()
	fips := mem.me.Settings.FIPS
	mem.mu.Unlock()
	m, err := manager.OpenWitness(manager.WitnessConfig{
		Dir: mem.node.witnessPath(), Node: mem.identity.Node, Cluster: mem.identity.Cluster, Credential: mem.node.holder,
		Server: mem.node.server, Hello: mem.node.hello(), Address: mem.advertised(), FIPS: fips, State: ms.witnessState(),
		HasQuorum: func() bool { stats, ok := mem.agent.Stats(); return ok && stats.Session.Confirmed },
		Dial:      mem.node.cfg.Environment.dial(), Log: mem.node.cfg.Log,
	})
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	mem.setFault(nil)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return serve(ctx, mem.node.server, listener) })
	g.Go(func() error { return m.Run(ctx) })
	g.Go(func() error { return mem.watchAddress(ctx) })
	g.Go(func() error { return mem.followWitness(ctx, m, ms) })
	return g.Wait()
}

// followWitness has the leader add this member, if it has not done so, and passes the state from the
// managers on. It returns errNotMember when the raft group no longer has this member.
func (mem *member) followWitness(ctx context.Context, m *manager.Witness, ms managerState) error {
	if ms.Member == 0 {
		var err error
		if ms.Member, err = mem.becomeLearner(ctx, m.RaftID(), true); err != nil {
			return err
		}
		if err := ms.write(mem.node.state, witnessStateFile); err != nil {
			return err
		}
	}
	for newest := uint64(0); ; {
		v := mem.snapshot()
		if removedFromRaft(v.desired, m.RaftID(), ms.Member) {
			return errNotMember
		}
		state := v.desired.GetWitness()
		if v.desired.GetIndex() < newest {
			state = nil // of a manager that is behind
		}
		if state != nil && !proto.Equal(state, ms.witnessState()) {
			newest = v.desired.GetIndex()
			ms.setWitnessState(state)
			if err := ms.write(mem.node.state, witnessStateFile); err != nil {
				return err
			}
			m.Update(state)
		}
		var retry <-chan time.Time
		if err := mem.moveWitness(ctx, m.RaftID(), ms); err != nil && ctx.Err() == nil {
			mem.node.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "updating the witness's address failed, retrying", slog.Any("err", err))
			retry = time.After(addressCheckInterval)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-v.changed:
		case <-retry:
		}
	}
}

// moveWitness reports this node's address to the managers if their record has another one.
func (mem *member) moveWitness(ctx context.Context, raftID uint64, ms managerState) error {
	address := mem.advertised()
	if !slices.ContainsFunc(ms.Peers, func(p peer) bool { return p.RaftID == raftID && p.Address != address }) {
		return nil
	}
	return mem.anyManager(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := raftv1.NewMembersClient(conn).Move(ctx, &raftv1.MoveRequest{RaftId: raftID, Address: address})
		return err
	})
}

func (n *Node) witnessPath() string { return filepath.Join(n.cfg.StateDir, witnessDir) }

// clearWitness removes the log of the witness. A new member must not reuse it (see "Rollback detection"
// in ordering-rules.md).
func (n *Node) clearWitness() error {
	if err := n.state.RemoveAll(witnessDir); err != nil {
		return fmt.Errorf("clear the state directory: %w", err)
	}
	if err := n.state.Remove(witnessStateFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("clear the state directory: %w", err)
	}
	return nil
}

// isWitness reports whether this node has the encrypted log of a witness.
func (n *Node) isWitness() bool {
	ms, err := readRaftState(n.state, witnessStateFile)
	return err == nil && ms.Member > 0
}
