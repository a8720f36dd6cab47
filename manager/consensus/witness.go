package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"go.etcd.io/raft/v3"
)

// A witness is a member without a Machine. It stores the encrypted log and the encrypted
// snapshots, has no data key, and votes like any other member. So a group of two managers and
// a witness survives the loss of either manager, without entries that exist only once.

const (
	// witnessDelayTicks is how much longer than the other members a witness waits before it
	// campaigns. So it leads only if its log is longer than theirs.
	witnessDelayTicks = 8
	// witnessTransferTicks is the interval at which a witness that leads transfers leadership.
	witnessTransferTicks = 2
	// copyInterval is the interval at which a witness checks whether it needs a snapshot.
	copyInterval = time.Second
	// copyTimeout limits the copy of one snapshot.
	copyTimeout = 10 * time.Minute
)

// isWitness reports whether this member is a witness.
func (r *Runner) isWitness() bool { return r.cfg.Machine == nil }

func (c *Core) isWitness(raftID uint64) bool {
	return c.cfg.IsWitness != nil && c.cfg.IsWitness(raftID)
}

// witnessDelay returns the additional election timeout of this member in ticks.
func (c *Core) witnessDelay() int {
	if c.cfg.Witness {
		return witnessDelayTicks
	}
	return 0
}

// copySnapshots is the goroutine of a witness that copies snapshots of other members and compacts
// the log. The witness cannot take a snapshot, because it has no state.
func (r *Runner) copySnapshots(ctx context.Context) error {
	t := time.NewTicker(copyInterval)
	defer t.Stop()
	lastErr := ""
	for {
		select {
		case <-ctx.Done():
			return nil
		case w := <-r.snaps: // a rewrite
			w.disk = r.disk.Load()
			w.rewrite.done <- r.finishRewrite(ctx, w, r.copySnapshot(ctx))
		case <-t.C:
			if r.logErr.Load() != nil || !r.copyDue() {
				continue
			}
			err := r.copySnapshot(ctx)
			if err != nil && err.Error() != lastErr && ctx.Err() == nil {
				r.log.LogAttrs(ctx, slog.LevelWarn, "copying a snapshot failed, the log grows until it succeeds", slog.Any("err", err))
			}
			lastErr = fmt.Sprint(err)
		}
	}
}

// copyDue reports whether the log has grown by the interval or the size after which other members
// take a snapshot.
func (r *Runner) copyDue() bool {
	snap, err := r.disk.Load().storage.Snapshot()
	return err == nil && (r.applied.get() >= snap.GetMetadata().GetIndex()+r.cfg.Snapshots().Interval || r.logBytes.Load() >= r.cfg.SnapshotBytes)
}

// copySnapshot copies the newest snapshot of another member, unless this one already has it. The
// snapshot then replaces the entries before it, as one that this member had taken itself.
func (r *Runner) copySnapshot(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, copyTimeout)
	defer stop()
	d := r.disk.Load()
	have, err := d.storage.Snapshot()
	if err != nil {
		return err
	}
	snap, state, err := r.cfg.Transport.FetchSnapshot(ctx, have.GetMetadata().GetIndex())
	if err != nil || snap == nil {
		return err
	}
	defer state.Close() // it was only read
	manifest, err := r.checkManifest(snap)
	if err != nil {
		return err
	}
	// The log must contain the last entry of the snapshot.
	at := snap.GetMetadata().GetIndex()
	if err := r.WaitApplied(ctx, at); err != nil {
		return err
	}
	// The leader may have sent the same state under another salt. Its file has the same name, and
	// the log uses it.
	if have, err := d.storage.Snapshot(); err != nil || have.GetMetadata().GetIndex() >= at {
		return err
	}
	size := r.logBytes.Load()
	if err := d.CopyState(manifest, state); err != nil {
		return err
	}
	own, err := d.storage.CreateSnapshot(at, snap.GetMetadata().GetConfState(), snap.GetData())
	if errors.Is(err, raft.ErrSnapOutOfDate) {
		return nil // the leader has sent a newer one
	}
	if err != nil {
		return fmt.Errorf("copy snapshot %d: %w", at, err)
	}
	r.logBytes.Add(-size)
	return r.saveSnapshot(ctx, d, own)
}
