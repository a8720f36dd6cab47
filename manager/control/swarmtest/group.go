package swarmtest

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// A Group is a raft group with values that the test sets. It implements the Group of package control.
type Group struct {
	LeaderID    uint64
	Unreachable map[uint64]bool
	QuorumErr   error                 // result of CanLose
	DiskErr     error                 // result of DiskSpace
	ContactErr  atomic.Pointer[error] // result of Contact; nil: no error
	// CommitTime and WriteTime are the results of CommitTimes.
	CommitTime, WriteTime time.Duration

	world *World
}

// Leader returns LeaderID.
func (g *Group) Leader() uint64 { return g.LeaderID }

// Reachability returns whether a member is reachable: all are, except those in Unreachable.
func (g *Group) Reachability(raftID uint64) controlv1.ManagerStatus_Reachability {
	if g.Unreachable[raftID] {
		return controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
	}
	return controlv1.ManagerStatus_REACHABILITY_REACHABLE
}

// MissedSince returns 7 for an unreachable member, and otherwise 0.
func (g *Group) MissedSince(raftID uint64) int64 {
	if g.Unreachable[raftID] {
		return 7
	}
	return 0
}

// Contact returns the error in ContactErr.
func (g *Group) Contact() error {
	if err := g.ContactErr.Load(); err != nil {
		return *err
	}
	return nil
}

// CanLose returns QuorumErr.
func (g *Group) CanLose(id.ID) error { return g.QuorumErr }

// DiskSpace returns DiskErr.
func (g *Group) DiskSpace() error { return g.DiskErr }

// CommitTimes returns CommitTime and WriteTime.
func (g *Group) CommitTimes(context.Context) (commit, write time.Duration, err error) {
	return g.CommitTime, g.WriteTime, nil
}

// RaiseFeatureLevel commits the highest level that every manager supports.
func (g *Group) RaiseFeatureLevel(ctx context.Context, _ bool) (uint32, bool, error) {
	snap := g.world.Snapshot()
	level := snap.ManagerFeatureLevels().Common
	if level <= snap.FeatureLevel() {
		return snap.FeatureLevel(), true, nil
	}
	g.world.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: level}}})
	return level, false, ctx.Err()
}
