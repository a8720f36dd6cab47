package consensus

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/consensus/disk"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// applyWork is one of: entries to apply, a snapshot to restore, a reopened log that needs
// a core, a request for a snapshot, a rewrite of the disk under a newer data key, a
// replacement of the state.
type applyWork struct {
	apply    *Apply
	restore  *openedSnapshot
	reopened *reopenedLog
	snapshot bool
	rewrite  *logRewrite
	replace  *replacement
	epoch    uint64
}

// close closes the files of work that is not done.
func (w applyWork) close() error {
	switch {
	case w.restore != nil:
		return w.restore.state.Close()
	case w.reopened != nil:
		return w.reopened.file.Close()
	}
	return nil
}

type reopenedLog struct {
	file  logFile
	state logState
	epoch uint64
}

// snapshotProgress tracks when the next snapshot is due.
type snapshotProgress struct {
	last  uint64 // index of the last snapshot
	bytes uint64 // size of the entries since then
}

// snapshotWork is a snapshot to write, of the state at one index.
type snapshotWork struct {
	write    func(io.Writer) error
	manifest *logv1.Manifest
	term     uint64
	index    uint64
	conf     *raftpb.ConfState
	disk     *openLog
	rewrite  *logRewrite // rewrite to finish after the snapshot, or nil
}

// apply is the goroutine that owns the Applier and the Machine.
func (r *Runner) apply(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.applies.wake:
		}
		batch := r.applies.take()
		for i, w := range batch {
			if err := r.applyOne(ctx, w); err != nil || ctx.Err() != nil {
				r.applies.put(batch[i+1:]...) // Run closes their files
				return err
			}
		}
	}
}

func (r *Runner) applyOne(ctx context.Context, w applyWork) error {
	switch {
	case w.reopened != nil:
		return r.installReopened(ctx, w.reopened)
	case w.rewrite != nil:
		r.beginRewrite(w.rewrite)
		return nil
	case w.replace != nil:
		r.beginReplacement(ctx, w.replace)
		return nil
	case w.restore != nil:
		if err := r.restoreWithKey(ctx, w.restore); err != nil {
			return err
		}
		r.sinceSnapshot = snapshotProgress{last: r.applier.Index()}
		r.applied.raise(r.applier.Index())
		r.log.LogAttrs(ctx, slog.LevelInfo, "snapshot from the leader installed", slog.Uint64("index", r.applier.Index()))
		return nil
	}
	if w.snapshot {
		r.requestSnapshot(r.applier.Index())
		return nil
	}
	var changes []Accepted
	for _, e := range w.apply.Entries {
		accepted, err := r.applyEntry(ctx, e)
		if err != nil {
			return err
		}
		if ctx.Err() != nil {
			return nil
		}
		if accepted != nil {
			changes = append(changes, *accepted)
		}
		r.sinceSnapshot.bytes += uint64(len(e.GetData()))
		r.replaceIfDue(ctx)
	}
	r.applied.raise(r.applier.Index())
	r.inbox.put(func(in *work) {
		in.applied = append(in.applied, appliedWork{apply: w.apply, changes: changes, epoch: w.epoch})
	})
	r.snapshotIfDue()
	return nil
}

// applyEntry applies one entry. It waits if the data key is missing.
func (r *Runner) applyEntry(ctx context.Context, e *raftpb.Entry) (accepted *Accepted, err error) {
	err = r.withKey(ctx, e.GetIndex(), func() error {
		accepted, err = r.applier.Apply(e)
		return err
	})
	if ctx.Err() != nil && errors.Is(err, sealed.ErrUnknownKey) {
		return nil, nil
	}
	return accepted, err
}

// keyRetryInterval is the pause between two attempts to get a missing data key.
const keyRetryInterval = time.Second

// withKey calls do. While do fails because a data key is missing, withKey requests the
// key and calls do again.
func (r *Runner) withKey(ctx context.Context, index uint64, do func() error) error {
	for logged := false; ; logged = true {
		err := do()
		if !errors.Is(err, sealed.ErrUnknownKey) {
			return err
		}
		if !logged {
			r.log.LogAttrs(ctx, slog.LevelInfo, "data key of an entry or snapshot is missing, getting it from another manager", slog.Uint64("index", index), slog.Any("err", err))
		}
		if err := r.cfg.MissingKey(ctx); err != nil {
			return err
		}
		if logged { // no pause after the first attempt: the key may be there already
			if !wait.Sleep(ctx, keyRetryInterval) {
				return err
			}
		}
	}
}

// installReopened creates a core for a reopened log. The Machine keeps its state. If the log
// ends before that state, this member must rejoin.
func (r *Runner) installReopened(ctx context.Context, b *reopenedLog) error {
	storage := raft.NewMemoryStorage()
	if b.state.Snapshot != nil {
		if err := storage.ApplySnapshot(b.state.Snapshot); err != nil {
			return errors.Join(err, b.file.Close())
		}
	}
	if b.state.Snapshot.GetMetadata().GetIndex() > r.applier.Index() {
		restore := func() error { return r.restoreFrom(b.file, b.state.Snapshot) }
		if err := r.withKey(ctx, b.state.Snapshot.GetMetadata().GetIndex(), restore); err != nil {
			return errors.Join(err, b.file.Close())
		}
	}
	core, err := r.startCore(&openLog{logFile: b.file, storage: storage, epoch: b.epoch}, b.state)
	if err != nil {
		return errors.Join(err, b.file.Close())
	}
	r.log.Info("log is writable again, this manager is back in the quorum")
	r.resume(core, b.epoch)
	return nil
}

// snapshotIfDue requests a snapshot of the current state if the interval or the size
// limit is reached.
func (r *Runner) snapshotIfDue() {
	at := r.applier.Index()
	if r.isWitness() {
		r.logBytes.Add(r.sinceSnapshot.bytes)
		r.sinceSnapshot.bytes = 0
		return // copySnapshots copies those of other members
	}
	if at-r.sinceSnapshot.last < r.cfg.Snapshots().Interval && r.sinceSnapshot.bytes < r.cfg.SnapshotBytes {
		return
	}
	r.requestSnapshot(at)
}

// requestSnapshot requests a snapshot of the current state, whose index is at. It does nothing if
// that snapshot exists or another one is being written.
func (r *Runner) requestSnapshot(at uint64) {
	if r.isWitness() || len(r.snaps) > 0 || at <= r.sinceSnapshot.last {
		return
	}
	r.snaps <- snapshotWork{
		write: r.cfg.Machine.Encode(), manifest: r.applier.Manifest(r.cfg.Cluster, r.cfg.History),
		term: r.applier.Term(), index: at, conf: proto.CloneOf(r.applier.Conf()), disk: r.disk.Load(),
	}
	r.sinceSnapshot = snapshotProgress{last: at}
}

// snapshot is the goroutine that writes snapshots and compacts the log.
func (r *Runner) snapshot(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case w := <-r.snaps:
			begin := time.Now()
			err := error(nil)
			if w.write != nil {
				err = r.takeSnapshot(ctx, w)
				r.recordSnapshot(w, time.Since(begin), err)
			}
			if w.rewrite != nil {
				w.rewrite.done <- r.finishRewrite(ctx, w, err)
			} else if err != nil {
				r.log.LogAttrs(ctx, slog.LevelWarn, "taking a snapshot failed, the log grows until the next one", slog.Uint64("index", w.index), slog.Any("err", err))
			}
		}
	}
}

func (r *Runner) takeSnapshot(ctx context.Context, w snapshotWork) error {
	// A state file is named after its term and index. Another state of the same index
	// would overwrite the file that the log uses.
	if have, err := w.disk.storage.Snapshot(); err != nil || have.GetMetadata().GetIndex() >= w.index {
		return err
	}
	if err := writeState(w.disk, r.cfg.Ring, r.cfg.place(), w.manifest, w.term, w.index, w.write); err != nil {
		return err
	}
	data, err := proto.Marshal(w.manifest)
	if err != nil {
		return fmt.Errorf("encode manifest %d: %w", w.index, err)
	}
	snap, err := w.disk.storage.CreateSnapshot(w.index, w.conf, data)
	if errors.Is(err, raft.ErrSnapOutOfDate) {
		return nil // the leader has sent a newer one
	}
	if err != nil {
		return fmt.Errorf("create snapshot %d: %w", w.index, err)
	}
	return r.saveSnapshot(ctx, w.disk, snap)
}

// saveSnapshot makes a snapshot of this log's own entries durable, and drops what it replaces.
func (r *Runner) saveSnapshot(ctx context.Context, d *openLog, snap *raftpb.Snapshot) error {
	if err := d.SaveSnapshot(snap); err != nil {
		return err
	}
	if err := r.compact(ctx, d.storage, r.compactTo(d.storage, snap.GetMetadata().GetIndex())); err != nil {
		return err
	}
	return d.Release(r.cfg.Snapshots().Old)
}

// compact removes the entries up to an applied index from memory. It waits until raft knows that they
// are applied: before a campaign, raft reads those that it takes for unapplied, and panics without them.
func (r *Runner) compact(ctx context.Context, s *raft.MemoryStorage, to uint64) error {
	if first, err := s.FirstIndex(); err != nil || to < first {
		return err
	}
	err := r.coreApplied.wait(ctx, to)
	if err == nil {
		err = s.Compact(to)
	}
	if err != nil && !errors.Is(err, raft.ErrCompacted) {
		return fmt.Errorf("compact the log to %d: %w", to, err)
	}
	return nil
}

const (
	// marginBytes limits the entries kept in memory for slow followers. heldBytes limits
	// those kept for a present follower that is far behind. A follower that needs more
	// receives another snapshot.
	marginBytes = 16 << 20
	heldBytes   = 64 << 20
)

// compactTo returns the last index to remove from memory. It keeps the margin before the
// snapshot, and the entries that a present follower needs next.
func (r *Runner) compactTo(s *raft.MemoryStorage, index uint64) uint64 {
	slowest := index
	status, _ := r.statusWatch.get()
	for _, p := range status.Progress {
		if p.Present {
			slowest = min(slowest, max(p.Match, p.Pending))
		}
	}
	marginFrom := index - min(index, r.cfg.margin())
	return min(keptAfter(s, marginFrom, index, marginBytes), keptAfter(s, slowest, index, heldBytes))
}

// keptAfter returns the lowest index, from or later, after which s has all entries up to last, in at most bytes.
func keptAfter(s *raft.MemoryStorage, from, last uint64, bytes int) uint64 {
	for at := last; at > from; at-- {
		e, err := s.Entries(at, at+1, 1)
		if err != nil || len(e) == 0 { // the entry is already compacted
			return at
		}
		if bytes -= len(e[0].GetData()); bytes < 0 {
			return at
		}
	}
	return from
}

// writeState writes an encrypted state file and completes its manifest.
func writeState(l logFile, ring *sealed.Keyring, place sealed.FileContext, m *logv1.Manifest, term, index uint64, write func(io.Writer) error) error {
	m.File = disk.StateName(term, index)
	sum, err := l.WriteState(m.GetFile(), func(w io.Writer) error {
		box, err := sealed.NewWriter(w, ring, place, rand.Reader)
		if err != nil {
			return err
		}
		m.KeyId, m.Salt = box.Key(), box.Salt()
		buffered := bufio.NewWriterSize(box, sealed.ChunkBytes)
		return errors.Join(write(buffered), buffered.Flush(), box.Close())
	})
	if err != nil {
		return err
	}
	m.Size, m.Sha256 = sum.Size, sum.SHA256
	return nil
}
