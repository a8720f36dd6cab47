package manager

import (
	"context"
	"errors"

	"github.com/skep-project/skep/manager/clustervolume"
)

// keepClusterVolumes runs the workers of the cluster volumes until ctx ends.
func (m *Manager) keepClusterVolumes(ctx context.Context) error {
	a := raftAdapter{m}
	term := a.Term()
	barrier := func(ctx context.Context) error {
		if err := a.Barrier(ctx); err != nil {
			return err
		}
		if leads, _, _ := a.Leader(); !leads || a.Term() != term { // a follower passes a barrier too
			return errors.New("this manager is no longer the leader")
		}
		return nil
	}
	clustervolume.Run(ctx, clustervolume.Config{DB: m.db, Barrier: barrier, CallNode: m.components.streams.Call, Log: m.cfg.Log})
	return nil
}
