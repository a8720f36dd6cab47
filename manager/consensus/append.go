package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/internal/wait"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3/raftpb"
)

// reopenInterval is the interval at which a failed log is reopened. diskCheckInterval is the interval
// at which free space is checked and the high-water mark is written.
const (
	reopenInterval    = 5 * time.Second
	diskCheckInterval = time.Second
)

// appendWork is one Append of the core with the given epoch.
type appendWork struct {
	*Append
	epoch uint64
}

// durableState holds what is known to be on disk. The high-water mark is made from it.
type durableState struct{ term, committed, last, fsyncs, entries atomic.Uint64 }

// append is the goroutine that writes the log. One write carries all queued appends.
func (r *Runner) append(ctx context.Context) error {
	era := r.disk.Load().epoch
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.appends.wake:
		}
		work := r.appends.take()
		for len(work) > 0 {
			n := batchLength(work)
			batch := work[:n]
			work = work[n:]
			if batch[0].epoch != era {
				continue // of a core that was replaced
			}
			if err := r.write(batch); err != nil {
				r.fail(ctx, err)
				if err := r.reopen(ctx); err != nil {
					return err
				}
				era++
			}
		}
	}
}

// batchLength returns how many appends one write can carry. It stops before the next
// snapshot, which must be on disk before the entries after it.
func batchLength(work []appendWork) int {
	n := 1
	for n < len(work) && work[n].Snapshot == nil && work[n].epoch == work[0].epoch {
		n++
	}
	return n
}

// write makes a batch of appends durable, adds them to the storage and then sends their
// responses.
func (r *Runner) write(batch []appendWork) error {
	d := r.disk.Load()
	if s := batch[0].Snapshot; s != nil {
		if err := d.Install(s); err != nil {
			return err
		}
		r.durable.last.Store(s.GetMetadata().GetIndex())
	}
	hs, entries := mergeAppends(batch)
	begin := time.Now()
	if err := d.Save(hs, entries); err != nil {
		return err
	}
	if len(entries) > 0 {
		r.stats.fsync.Since(begin)
		r.stats.written.Since(begin)
		r.stats.entriesPerWrite.Observe(len(entries))
	}
	r.durable.record(hs, entries)
	for _, a := range batch {
		if err := d.store(a.Append); err != nil {
			return err
		}
		if a.Snapshot != nil {
			snap, err := openSnapshot(d, a.Snapshot)
			if err != nil {
				return err
			}
			// Queued before the core learns of it, because the core then emits the
			// entries after it.
			r.applies.put(applyWork{restore: snap})
		}
		if len(a.Replies) > 0 {
			r.cfg.Transport.Send(a.Replies)
		}
	}
	r.inbox.put(func(w *work) { w.appended = append(w.appended, batch...) })
	return nil
}

// mergeAppends returns the newest hard state and all entries in order. Entries may repeat an
// index: when the log is read, the later one replaces the earlier one.
func mergeAppends(work []appendWork) (*raftpb.HardState, []*raftpb.Entry) {
	if len(work) == 1 {
		return work[0].HardState, work[0].Entries
	}
	var hs *raftpb.HardState
	var entries []*raftpb.Entry
	for _, a := range work {
		entries = append(entries, a.Entries...)
		if a.HardState != nil {
			hs = a.HardState
		}
	}
	return hs, entries
}

func (d *durableState) record(hs *raftpb.HardState, entries []*raftpb.Entry) {
	if n := len(entries); n > 0 {
		d.last.Store(entries[n-1].GetIndex())
		d.entries.Add(uint64(n))
		d.fsyncs.Add(1)
	}
	if hs != nil {
		d.term.Store(hs.GetTerm())
		d.committed.Store(hs.GetCommit())
	}
}

// reopen reads the log from disk again, retrying until it succeeds. The apply goroutine
// then creates a new core for it.
func (r *Runner) reopen(ctx context.Context) error {
	old := r.disk.Load()
	closed := false
	for {
		if !wait.Sleep(ctx, reopenInterval) {
			return nil
		}
		if !closed {
			if free, err := old.Free(); err != nil || free < freeBytes {
				continue
			}
			if err := old.Close(); err != nil {
				r.log.LogAttrs(ctx, slog.LevelWarn, "closing the failed log failed, will retry", slog.Any("err", err))
				continue
			}
			closed = true
		}
		file, st, err := r.cfg.openLog(filepath.Join(r.cfg.Dir, dirName), r.log)
		switch {
		case errors.Is(err, ErrRolledBack):
			return err
		case err != nil:
			r.log.LogAttrs(ctx, slog.LevelWarn, "reopening the log failed, will retry", slog.Any("err", err))
			continue
		}
		r.applies.put(applyWork{reopened: &reopenedLog{file: file, state: st, epoch: old.epoch + 1}})
		return nil
	}
}

// watchDisk periodically checks the log and the free space, and writes the high-water mark.
func (r *Runner) watchDisk(ctx context.Context) error {
	ticker := time.NewTicker(diskCheckInterval)
	defer ticker.Stop()
	var marked uint64
	var yielded time.Time
	for {
		if r.logErr.Load() == nil {
			if d := r.disk.Load(); d.Failure() != nil { // in a snapshot or a rewrite; a failed append reopens the log
				r.appends.put(appendWork{Append: &Append{}, epoch: d.epoch})
			}
			r.checkSpace(ctx)
			if r.diskFull.Load() && time.Since(yielded) > transferInterval {
				yielded = time.Now()
				r.transferIfFull(ctx)
			}
			if at := r.durable.committed.Load(); at != marked {
				if err := r.writeMark(); err != nil {
					r.log.LogAttrs(ctx, slog.LevelWarn, "writing the high-water mark failed, will retry", slog.Any("err", err))
				} else {
					marked = at
				}
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// transferInterval is the pause between two attempts of a member without space to transfer
// leadership. All disks may be full, so another member may transfer it back.
const transferInterval = 30 * time.Second

// transferIfFull transfers leadership, because a leader without space refuses all writes while
// another member may have space.
func (r *Runner) transferIfFull(ctx context.Context) {
	st, _ := r.statusWatch.get()
	if !st.Leading || len(st.Voters) < 2 {
		return
	}
	r.log.LogAttrs(ctx, slog.LevelWarn, "too little free disk space to lead, transferring leadership")
	ctx, stop := context.WithTimeout(ctx, leaveTimeout)
	defer stop()
	if err := r.TransferLeadership(ctx, reasonDiskFull); err != nil {
		r.log.LogAttrs(ctx, slog.LevelWarn, "leadership transfer failed, will retry", slog.Any("err", err))
	}
}

func (r *Runner) writeMark() error {
	d := &r.durable
	return r.disk.Load().SetMark(&logv1.HighWaterMark{
		RaftId: r.cfg.RaftID, Term: d.term.Load(), Committed: min(d.committed.Load(), d.last.Load()), Last: d.last.Load(),
	})
}

// checkSpace measures free space. Proposals are refused while it is below freeBytes.
func (r *Runner) checkSpace(ctx context.Context) {
	free, err := r.disk.Load().Free()
	if err != nil {
		return
	}
	r.stats.free.Store(free)
	if low := free < freeBytes; r.diskFull.Swap(low) != low {
		r.log.LogAttrs(ctx, slog.LevelWarn, "free disk space crossed the limit for writes",
			slog.Uint64("free", free), slog.Uint64("limit", freeBytes), slog.Bool("refused", low))
	}
}

// writable returns an error if this member accepts no transactions now.
func (r *Runner) writable() error {
	if lost := r.logErr.Load(); lost != nil {
		return *lost
	}
	return r.DiskSpace()
}

// DiskSpace returns [ErrDiskFull] while this member refuses proposals for lack of space.
func (r *Runner) DiskSpace() error {
	if r.diskFull.Load() {
		return fmt.Errorf("less than %d MiB is free in %s; free some space; running tasks are not affected: %w", freeBytes>>20, r.cfg.Dir, ErrDiskFull)
	}
	return nil
}
