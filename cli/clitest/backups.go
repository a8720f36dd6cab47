package clitest

import (
	"context"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/control/swarmtest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// SaveBackups starts the leader's loop for scheduled backups. When the loop asks a manager for a backup, save gives the result.
func (s *Swarm) SaveBackups(save func(context.Context) error) {
	ask := func(ctx context.Context, node id.ID, _ *dispatchv1.SaveBackupRequest) (*dispatchv1.SaveBackupResponse, error) {
		if err := s.reach(node); err != nil {
			return nil, err
		}
		return &dispatchv1.SaveBackupResponse{Size: 2048}, save(ctx)
	}
	scheduler := backup.Scheduler{DB: s.DB, Self: swarmtest.Num(1), Ask: ask, Log: discard}
	s.every(5, scheduler.Step)
}
