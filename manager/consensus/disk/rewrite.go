package disk

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/skep-project/skep/internal/durable"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"
)

// walName is the directory of the WAL. newWAL is the directory of the WAL that will
// replace it. wal.Create first uses a temporary name, newWALTemp.
const (
	walName    = "wal"
	newWAL     = "wal.new"
	newWALTemp = newWAL + ".tmp"
)

// Rewrite rewrites the log so that it starts at snapshot s, and refuses if there is a newer one.
// It removes everything older: previous entries, overwritten entries and other snapshots.
//
// A crash at any moment leaves the old log or the new one; the next Open removes the
// other. Calls of Save wait. If Rewrite cannot sync the old log or exchange the two, every
// later call fails. After any other error the Log stays usable.
func (l *Log) Rewrite(s *raftpb.Snapshot) error {
	l.gate.Lock()
	defer l.gate.Unlock()
	if err := l.Failure(); err != nil {
		return err
	}
	at := walRecordOf(s)
	if newest := l.newest.Load(); newest > at.GetIndex() {
		return fmt.Errorf("rewrite log %s from snapshot %d: snapshot %d is newer", l.path, at.GetIndex(), newest)
	}
	if err := l.rebuildWAL(at); err != nil {
		return fmt.Errorf("rewrite log %s from snapshot %d: %w", l.path, at.GetIndex(), err)
	}
	if err := l.exchangeWAL(at); err != nil {
		return l.fail(fmt.Errorf("rewrite log %s from snapshot %d: %w", l.path, at.GetIndex(), err))
	}
	if err := errors.Join(l.removeTemporaryWAL(), l.runTestHook("swept")); err != nil {
		return err
	}
	return l.removeOtherSnapshots(at)
}

// Install makes the log start at a snapshot from another member, whose state ReceiveState
// has stored. Only the hard state is kept. Entries after the snapshot's index may
// conflict with the group's log, and the next Open would append them to the snapshot.
//
// A crash at any moment leaves either the old log or only the snapshot. After an error
// every later call fails.
func (l *Log) Install(s *raftpb.Snapshot) error {
	l.gate.Lock()
	defer l.gate.Unlock()
	if err := l.Failure(); err != nil {
		return err
	}
	at := walRecordOf(s)
	err := l.installReceived(s)
	if err == nil {
		err = errors.Join(l.removeTemporaryWAL(), l.saveSnapshotFile(s), l.runTestHook("saved"))
	}
	if err == nil {
		err = l.buildWAL(at, nil)
	}
	if err == nil {
		err = l.exchangeWAL(at)
	}
	if err == nil {
		l.hard = advanceHardState(l.hard, at)
		l.newest.Store(at.GetIndex())
		err = errors.Join(l.removeTemporaryWAL(), l.runTestHook("swept"))
	}
	if err != nil {
		return l.fail(fmt.Errorf("replace log %s by snapshot %d: %w", l.path, at.GetIndex(), err))
	}
	return nil
}

// rebuildWAL creates wal.new with the content of the log from at on. The caller must hold
// the gate.
func (l *Log) rebuildWAL(at *walpb.Snapshot) error {
	if err := errors.Join(l.removeTemporaryWAL(), l.writeWAL((*wal.WAL).Sync)); err != nil {
		return err
	}
	old, err := wal.OpenForRead(zap.NewNop(), l.walDir(), at)
	if err != nil {
		return err
	}
	_, _, entries, err := l.readAll(old, at)
	_ = old.Close() // a read-only WAL has nothing else to close after reading
	if err != nil {
		return err
	}
	return l.buildWAL(at, entries)
}

// buildWAL creates wal.new, which starts at snapshot at. The caller must hold the gate.
func (l *Log) buildWAL(at *walpb.Snapshot, entries []*raftpb.Entry) error {
	next, err := wal.Create(zap.NewNop(), filepath.Join(l.path, newWAL), l.meta)
	if err != nil {
		return err
	}
	err = errors.Join(l.runTestHook("created"), next.SaveSnapshot(at), next.Save(advanceHardState(l.hard, at), entries), next.Sync(), next.Close())
	return errors.Join(err, durable.SyncDir(l.root), l.runTestHook("built"))
}

// advanceHardState returns hs, with its term and commit index raised to the snapshot's. The log
// may not contain the newer hard state yet, but a snapshot is always committed.
func advanceHardState(hs *raftpb.HardState, at *walpb.Snapshot) *raftpb.HardState {
	if hs.GetCommit() >= at.GetIndex() && hs.GetTerm() >= at.GetTerm() {
		return hs
	}
	out := &raftpb.HardState{Term: new(hs.GetTerm()), Vote: new(hs.GetVote()), Commit: new(max(hs.GetCommit(), at.GetIndex()))}
	if at.GetTerm() > hs.GetTerm() {
		out.Term, out.Vote = new(at.GetTerm()), new(uint64(0))
	}
	return out
}

// runTestHook calls the test hook after a step.
func (l *Log) runTestHook(step string) error {
	if l.testHook == nil {
		return nil
	}
	return l.testHook(step)
}

// exchangeWAL atomically exchanges the log and wal.new, and opens the new log.
func (l *Log) exchangeWAL(at *walpb.Snapshot) error {
	if err := l.wal.Close(); err != nil {
		return err // Log.Close retries: some files may still be locked
	}
	l.wal = nil
	if err := l.runTestHook("closed"); err != nil {
		return err
	}
	path := func(name string) string { return filepath.Join(l.path, name) }
	if err := unix.Renameat2(unix.AT_FDCWD, path(newWAL), unix.AT_FDCWD, path(walName), unix.RENAME_EXCHANGE); err != nil {
		return err
	}
	if err := errors.Join(durable.SyncDir(l.root), l.runTestHook("exchanged")); err != nil {
		return err
	}
	w, err := l.openWAL(at)
	if err != nil {
		return err
	}
	if _, _, _, err := w.ReadAll(); err != nil { // a WAL accepts appends only after it was read
		return errors.Join(err, w.Close())
	}
	l.wal = w
	return nil
}

// removeTemporaryWAL removes the replaced log, or the rest of an interrupted replacement.
func (l *Log) removeTemporaryWAL() error {
	var err error
	found := false
	for _, name := range []string{newWAL, newWALTemp} {
		if _, serr := l.root.Lstat(name); serr == nil {
			found, err = true, errors.Join(err, l.root.RemoveAll(name))
		}
	}
	if err == nil && found {
		err = durable.SyncDir(l.root)
	}
	return err
}

// removeOtherSnapshots removes all snapshots and state files except those of at. It also
// keeps newer received files, because Install may need them.
func (l *Log) removeOtherSnapshots(at *walpb.Snapshot) error {
	names, err := l.names(l.snaps)
	if err != nil {
		return err
	}
	keep := strings.TrimSuffix(StateName(at.GetTerm(), at.GetIndex()), ".state")
	for _, n := range names {
		if n == keep+".snap" || n == keep+".state" || isReceived(n) && n[:min(len(n), len(keep))] > keep {
			continue
		}
		err = errors.Join(err, l.snaps.Remove(n))
	}
	return errors.Join(err, durable.SyncDir(l.snaps))
}
