package consensus

import (
	"context"
	"errors"
	"io"

	"github.com/skep-project/skep/internal/sealed"
	"go.etcd.io/raft/v3/raftpb"
)

// An openedSnapshot has its state file open. So it can be restored whatever happens to the log meanwhile: that
// can fail and be closed, or get newer snapshots and delete the file.
type openedSnapshot struct {
	snapshot *raftpb.Snapshot
	state    io.ReadSeekCloser
}

func openSnapshot(file logFile, snap *raftpb.Snapshot) (*openedSnapshot, error) {
	m, err := ParseManifest(snap)
	if err != nil {
		return nil, err
	}
	state, err := file.OpenState(m)
	if err != nil {
		return nil, err
	}
	return &openedSnapshot{snapshot: snap, state: state}, nil
}

// restoreFrom opens a snapshot of a log and restores it.
func (r *Runner) restoreFrom(file logFile, snap *raftpb.Snapshot) error {
	s, err := openSnapshot(file, snap)
	if err != nil {
		return err
	}
	return errors.Join(r.restore(s), s.state.Close())
}

// restore loads the state of a snapshot into the Machine.
func (r *Runner) restore(s *openedSnapshot) error {
	if r.isWitness() {
		return r.applier.Restore(s.snapshot, nil)
	}
	if _, err := s.state.Seek(0, io.SeekStart); err != nil { // after an attempt without the data key
		return err
	}
	plain, err := sealed.NewReader(s.state, r.cfg.Ring, r.cfg.place())
	if err != nil {
		return err
	}
	return r.applier.Restore(s.snapshot, plain)
}

// restoreWithKey calls restore, waits if the data key is missing, and closes the snapshot.
func (r *Runner) restoreWithKey(ctx context.Context, s *openedSnapshot) error {
	defer s.state.Close() // it was only read
	return r.withKey(ctx, s.snapshot.GetMetadata().GetIndex(), func() error { return r.restore(s) })
}
