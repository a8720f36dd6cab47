package membership

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// UpdateFeatureLevel records which feature level each manager supports. It raises the
// cluster's level when all managers have supported the next one for long enough, unless that would close
// published ports. The leader calls it repeatedly.
func (s *Server) UpdateFeatureLevel(ctx context.Context) error {
	leave, err := s.lockChange(ctx) // it writes whole member records, which a membership change also does
	if err != nil {
		return err
	}
	defer leave()
	if err := s.recordLevels(ctx); err != nil {
		return err
	}
	snap := s.cfg.Store.Snapshot()
	if at, ok := snap.ManagerFeatureLevels().RaiseAt(snap.Cluster()); !ok || at.After(snap.Now()) {
		return nil
	}
	if hasReportedObstacle(snap) || len(s.askForObstacles(ctx, snap)) > 0 {
		return nil
	}
	return s.raiseFeatureLevel(ctx, snap)
}

// recordLevels updates the level of each member whose agent reports another one. Agent
// and manager are the same program.
func (s *Server) recordLevels(ctx context.Context) error {
	snap := s.cfg.Store.Snapshot()
	for m := range snap.Members() {
		node, err := id.FromBytes(m.GetNode())
		if err != nil {
			return err
		}
		d := snap.Node(node).GetDescription()
		if d.GetVersion() == "" || featurelevel.OfNode(d) == featurelevel.OfMember(m) {
			continue // the agent has not described itself yet, or the level is the same
		}
		known := proto.CloneOf(m)
		known.FeatureLevel, known.FeatureLevelSince = featurelevel.OfNode(d), snap.Now().UnixNano()
		if err := s.commitOps(ctx, nil, putMember(known)); err != nil {
			return fmt.Errorf("record the feature level of the manager at %s: %w", m.GetAddress(), err)
		}
	}
	return nil
}

// RaiseFeatureLevel raises the cluster to the highest level that every manager supports.
// It skips the waiting time in which a downgrade is still possible. It returns the level,
// and whether the cluster already had it. Without force, it refuses to close published ports.
func (s *Server) RaiseFeatureLevel(ctx context.Context, force bool) (level uint32, unchanged bool, err error) {
	leave, err := s.lockChange(ctx)
	if err != nil {
		return 0, false, err
	}
	defer leave()
	if err := s.recordLevels(ctx); err != nil {
		return 0, false, err
	}
	snap := s.cfg.Store.Snapshot()
	if known := snap.ManagerFeatureLevels(); known.Common <= snap.FeatureLevel() {
		if known.Newest > snap.FeatureLevel() {
			return 0, false, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "raise the feature level to %d: these managers support only level %d: %s",
				known.Newest, known.Common, managersAt(snap, known.Common)), "upgrade them first, then repeat the command")
		}
		return snap.FeatureLevel(), true, nil
	}
	if !force {
		if obstacles := s.askForObstacles(ctx, snap); len(obstacles) > 0 {
			return 0, false, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "raise the feature level: published ports would obey the firewalls of the hosts, and these would close: %s",
				strings.Join(obstacles, "; ")), `"ctl host check" on each of these hosts prints the commands that open the ports; if they should be closed, repeat the command with --force`)
		}
	}
	if err := s.raiseFeatureLevel(ctx, snap); err != nil {
		return 0, false, err
	}
	return s.cfg.Store.Snapshot().FeatureLevel(), false, nil
}

// raiseFeatureLevel raises the cluster to the level that all managers in snap support.
// The transaction expects their records unchanged, because a manager that was downgraded
// would stop at the entry. The caller holds s.change.
func (s *Server) raiseFeatureLevel(ctx context.Context, snap *store.Snapshot) error {
	var expects []*logv1.Expect
	for m := range snap.Members() {
		expects = append(expects, &logv1.Expect{Kind: logv1.Kind_KIND_MEMBER, Key: store.MemberKey(m.GetRaftId()), Version: m.GetMeta().GetVersion()})
	}
	level := snap.ManagerFeatureLevels().Common
	if err := s.commitOps(ctx, expects, &logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{
		RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: level},
	}}); err != nil {
		return fmt.Errorf("raise the feature level to %d: %w", level, err)
	}
	s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "feature level raised, older versions can no longer join the managers", slog.Uint64("level", uint64(level)))
	return nil
}

// commitOps commits operations as one unit, with the caller in ctx as the initiator.
func (s *Server) commitOps(ctx context.Context, expects []*logv1.Expect, ops ...*logv1.Operation) error {
	tx, err := encodeUnit(s.initiator(ctx), &logv1.Unit{Expects: expects, Operations: ops})
	if err != nil {
		return err
	}
	return s.cfg.Commit(ctx, tx)
}

// managersAt returns the names of the managers that support no higher level.
func managersAt(snap *store.Snapshot, level uint32) string {
	names := ""
	for m := range snap.Members() {
		if featurelevel.OfMember(m) > level {
			continue
		}
		node, _ := id.FromBytes(m.GetNode())
		if names != "" {
			names += ", "
		}
		names += nodeName(snap.Node(node), node)
	}
	return names
}

func nodeName(n *modelv1.Node, x id.ID) string {
	if name := n.GetDescription().GetHostname(); name != "" {
		return name
	}
	return x.Short()
}
