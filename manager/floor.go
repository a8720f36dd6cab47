package manager

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager/auditor"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// A swarm below featurelevel.Floor waits. Its managers replay the log, vote and answer reads, but they do not run the leader's loops,
// do not serve agents, and store nothing except the rise to the floor. So the version that has written the state can still open it.

// IsBelowFloor reports whether the state of this manager is below the floor. It can also be true while a manager replays the old
// entries of a swarm that has risen since.
func (m *Manager) IsBelowFloor() bool { return isBelowFloor(m.store.Snapshot()) }

func isBelowFloor(snap *store.Snapshot) bool {
	return snap.Cluster() != nil && snap.FeatureLevel() < featurelevel.Floor
}

// floorText says why a swarm at a level below the floor waits and what to do, for a place that has no line for hints.
func floorText(level uint32) string {
	err := rpc.RefuseBelowFloor(level)
	return err.Error() + "; " + rpc.HintOf(err)
}

// floorNotice returns why the swarm waits and what to do, or "" if it does not wait or this manager has not caught up yet.
func (m *Manager) floorNotice() string {
	s := m.raft.Status()
	if snap := m.store.Snapshot(); s.Applied >= s.Committed && isBelowFloor(snap) {
		return floorText(snap.FeatureLevel())
	}
	return ""
}

// checkFloor returns an error if the swarm is below the floor. The level never falls, so a change after the check is safe.
func (m *Manager) checkFloor() error {
	lead, _ := m.raft.Leadership() // first, because the state of a leader has all committed entries
	switch snap := m.store.Snapshot(); {
	case !isBelowFloor(snap):
		return nil
	case !lead.Self:
		return consensus.ErrNotLeader{Leader: lead.Leader}
	default:
		return rpc.RefuseBelowFloor(snap.FeatureLevel())
	}
}

// Propose implements store.Proposer. Every change of the state passes through it, or through changeMembership.
func (a raftAdapter) Propose(ctx context.Context, tx []byte) (uint64, error) {
	if err := a.checkFloor(); err != nil {
		return 0, err
	}
	return a.counters.Proposer(a.raft).Propose(ctx, tx)
}

func (a raftAdapter) changeMembership(ctx context.Context, change consensus.Change, tx []byte) error {
	if err := a.checkFloor(); err != nil {
		return err
	}
	return a.raft.ChangeMembership(ctx, change, tx)
}

// admitAgent returns an error if the swarm or the agent is below the floor. The error has the kind after which all versions of the
// agent keep their containers and try the other managers. Agents show no hints, so the text has the next step.
func admitAgent(snap *store.Snapshot, agent *rpcv1.Hello) error {
	switch {
	case isBelowFloor(snap):
		return rpc.Errorf(errdefs.ErrUnavailable, "%s", floorText(snap.FeatureLevel()))
	case agent.GetFeatureLevel() < featurelevel.Floor:
		return rpc.Errorf(errdefs.ErrUnavailable, "this node has version %s, and managers with version %s need %s or later; install the managers' version on this host",
			agent.GetVersion(), version.Version, featurelevel.FloorVersion)
	}
	return nil
}

// awaitFloor waits until the swarm is at the floor or above. It returns false if ctx ends first.
func (m *Manager) awaitFloor(ctx context.Context) bool {
	w := m.store.Watch(store.Key{Kind: store.KindCluster})
	defer w.Close()
	for m.IsBelowFloor() {
		m.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "the swarm waits for an operator", slog.String("reason", floorText(m.store.Snapshot().FeatureLevel())))
		select {
		case <-ctx.Done():
			return false
		case <-w.C():
			w.Take()
		}
	}
	return true
}

// raiseToFloor ends the wait. It does not read the levels of the members, which are out of date. This manager refuses members below
// the floor, so the commit itself shows that a majority supports the floor.
func (m *Manager) raiseToFloor(ctx context.Context) error {
	txs, err := encodeTransaction(auditor.InitiatorOf(ctx), []*logv1.Operation{riseToFloor()})
	if err == nil {
		_, err = m.counters.Proposer(m.raft).Propose(ctx, txs[0])
	}
	if err != nil {
		return fmt.Errorf("raise the feature level to %d: %w", featurelevel.Floor, err)
	}
	return nil
}

func riseToFloor() *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Floor}}}
}
