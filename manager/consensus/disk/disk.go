// Package disk stores a member's log and snapshots.
//
// It owns one directory with etcd's write-ahead log (WAL), the newest snapshots with
// their encrypted state files, and the high-water mark. Only this package imports etcd's
// wal and snap packages. It does not encrypt (consensus does) or interpret entries.
//
//	wal/           segments of the WAL, which start with WALMetadata
//	wal.new/       a WAL that Rewrite or Install is creating, or the one it replaced
//	snap/          <term>-<index>.snap: raft's snapshot, its Data is a Manifest
//	               <term>-<index>.state: the encrypted state that the manifest names
//	               <term>-<index>.state.received-<hash>: a state that a leader sent,
//	               until Install
//	mark           the high-water mark: a checksum and a Mark
//
// Invariant: Open finds every entry, term, vote and snapshot for which Save or SaveSnapshot
// returned nil, or returns ErrRolledBack. A commit index alone is not synced.
// A Log is not written again after a failed write; the caller must reopen it.
package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/containerd/errdefs"
	"github.com/skep-project/skep/internal/durable"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
)

// Format is the only directory format that this version supports.
const Format = 1

// ErrRolledBack means that the directory lacks data that this member has acknowledged: it
// was restored from a copy, or files are missing.
var ErrRolledBack = fmt.Errorf("this directory is older than the state that this manager acknowledged; it must rejoin: on another manager run \"ctl node demote\" and \"ctl node promote\" for this node, or, if there is no other, \"ctl swarm restore\" a backup: %w", errdefs.ErrFailedPrecondition)

// A Log is an open directory. It is safe for concurrent use, except that calls of Save
// and Install must not overlap. Nor may two calls of Release, or two calls of SetMark.
type Log struct {
	path  string
	root  *os.Root // the directory
	snaps *os.Root // its snap directory
	wal   *wal.WAL
	snap  *snap.Snapshotter

	// gate is read-locked while wal is used. Rewrite and Install write-lock it while they
	// replace wal, so writes wait for them.
	gate sync.RWMutex

	meta []byte // the metadata at the start of the log

	// saving guards hard under the read lock of the gate, and is held by writeWAL.
	saving sync.Mutex
	hard   *raftpb.HardState // the newest hard state

	newest     atomic.Uint64 // index of the newest saved snapshot
	receptions atomic.Uint64 // number of ReceiveState calls, for unique temporary names

	testHook func(step string) error // set by tests; called after each step of SaveSnapshot, Rewrite and Install

	mu     sync.Mutex // guards failed; never held across I/O
	failed error
}

// Failure returns the error after which this log must not be written, or nil.
func (l *Log) Failure() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

// fail records err as the reason not to write this log again. It returns the first such
// error.
func (l *Log) fail(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failed == nil {
		l.failed = err
	}
	return l.failed
}

// A State is the content of a directory when it was opened.
type State struct {
	Meta      *logv1.WALMetadata
	HardState *raftpb.HardState
	// Snapshot is nil if there is none: the member is a learner that has received
	// nothing.
	Snapshot *raftpb.Snapshot
	// Entries follow the snapshot.
	Entries []*raftpb.Entry
}

// Exists reports whether dir contains a log.
func Exists(dir string) bool { return wal.Exist(filepath.Join(dir, "wal")) }

// Create creates the directory dir with a log and returns the open log. dir must not
// exist, but its parent must.
func Create(dir string, meta *logv1.WALMetadata) (*Log, error) {
	if err := closePrevious(dir); err != nil {
		return nil, fmt.Errorf("create log %s: %w", dir, err)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create log %s: %w", dir, err)
	}
	if err := os.Mkdir(filepath.Join(dir, "snap"), 0o700); err != nil {
		return nil, fmt.Errorf("create log %s: %w", dir, err)
	}
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(meta)
	if err != nil {
		return nil, fmt.Errorf("create log %s: %w", dir, err)
	}
	w, err := wal.Create(zap.NewNop(), filepath.Join(dir, "wal"), data)
	if err != nil {
		return nil, fmt.Errorf("create log %s: %w", dir, err)
	}
	l, err := open(dir)
	if err != nil {
		return nil, errors.Join(err, w.Close())
	}
	l.wal, l.meta = w, data
	return l, durable.SyncDir(l.root)
}

func open(dir string) (*Log, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("open log %s: %w", dir, err)
	}
	snaps, err := root.OpenRoot("snap")
	if err != nil {
		return nil, fmt.Errorf("open log %s: %w", dir, errors.Join(err, root.Close()))
	}
	return &Log{path: dir, root: root, snaps: snaps, snap: snap.New(zap.NewNop(), filepath.Join(dir, "snap"))}, nil
}

// Open opens the log in dir and reads it. It cuts off an incomplete last write. If
// anything else is missing, it returns ErrRolledBack. It first removes temporary files, so
// the caller must keep other users out of dir, as the lock of the state directory does.
func Open(dir string, log *slog.Logger) (*Log, State, error) {
	if !Exists(dir) {
		return nil, State{}, fmt.Errorf("open log %s: no log there: %w", dir, errdefs.ErrNotFound)
	}
	if err := closePrevious(dir); err != nil {
		return nil, State{}, fmt.Errorf("open log %s: %w", dir, err)
	}
	l, err := open(dir)
	if err != nil {
		return nil, State{}, err
	}
	if err := errors.Join(l.removeTemporaryWAL(), l.removeUnusedSegments()); err != nil {
		return nil, State{}, errors.Join(fmt.Errorf("open log %s: %w", dir, err), l.Close())
	}
	st, err := l.read(log)
	if err == nil {
		err = l.check(st)
	}
	if err == nil {
		err = l.removeSnapshotsAfter(st.Snapshot.GetMetadata().GetIndex())
	}
	if err != nil {
		return nil, State{}, errors.Join(fmt.Errorf("open log %s: %w", dir, err), l.Close())
	}
	l.hard = st.HardState
	l.newest.Store(st.Snapshot.GetMetadata().GetIndex())
	return l, st, nil
}

// removeUnusedSegments removes the files in which the WAL prepares its next segment. An interrupted cut leaves records there,
// and the WAL would use the file again without truncating it.
func (l *Log) removeUnusedSegments() (err error) {
	for _, name := range []string{"0.tmp", "1.tmp"} {
		path := filepath.Join(walName, name)
		if info, statErr := l.root.Lstat(path); statErr == nil && info.Mode().IsRegular() {
			err = errors.Join(err, l.root.Remove(path))
		}
	}
	return err
}

// Save makes entries and hard state durable with one write and one sync. Either may be
// nil. After an error every later call fails, and the caller must reopen the directory.
func (l *Log) Save(hs *raftpb.HardState, entries []*raftpb.Entry) error {
	if hs == nil {
		hs = &raftpb.HardState{}
	}
	l.gate.RLock()
	defer l.gate.RUnlock()
	return l.writeWAL(func(w *wal.WAL) error {
		if !raft.IsEmptyHardState(hs) {
			if hs.GetCommit() < l.hard.GetCommit() { // a snapshot has overtaken this call
				hs = &raftpb.HardState{Term: hs.Term, Vote: hs.Vote, Commit: l.hard.Commit}
			}
			l.hard = hs
		}
		return w.Save(hs, entries)
	})
}

// writeWAL runs one write at a time, and none after a failed one: the WAL would then store a wrong checksum, or panic.
// The caller must hold the gate.
func (l *Log) writeWAL(write func(*wal.WAL) error) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	if err := l.Failure(); err != nil {
		return err
	}
	if err := write(l.wal); err != nil {
		return l.fail(fmt.Errorf("write log %s: %w", l.path, err))
	}
	return nil
}

// SaveSnapshot makes a snapshot of this log's own entries durable. Its state file must
// exist.
func (l *Log) SaveSnapshot(s *raftpb.Snapshot) error {
	l.gate.RLock()
	defer l.gate.RUnlock()
	if err := l.Failure(); err != nil {
		return err
	}
	at := walRecordOf(s)
	// The file comes first, because the record in the WAL refers to it.
	if err := errors.Join(l.saveSnapshotFile(s), l.runTestHook("saved")); err != nil {
		return l.fail(fmt.Errorf("write snapshot %d of log %s: %w", at.GetIndex(), l.path, err))
	}
	return l.writeWAL(func(w *wal.WAL) error {
		if err := w.SaveSnapshot(at); err != nil {
			return err
		}
		l.newest.Store(max(l.newest.Load(), at.GetIndex()))
		// The WAL counts a snapshot only if the commit index has reached it, and does not sync a mere commit index.
		l.hard = advanceHardState(l.hard, at)
		if err := w.Save(l.hard, nil); err != nil {
			return err
		}
		return w.Sync()
	})
}

func (l *Log) saveSnapshotFile(s *raftpb.Snapshot) error {
	if err := l.snap.SaveSnap(s); err != nil {
		return err
	}
	m := s.GetMetadata()
	if err := l.snaps.Chmod(fmt.Sprintf("%016x-%016x.snap", m.GetTerm(), m.GetIndex()), 0o600); err != nil {
		return err
	}
	return durable.SyncDir(l.snaps)
}

// walRecordOf returns the WAL record of a snapshot.
func walRecordOf(s *raftpb.Snapshot) *walpb.Snapshot {
	m := s.GetMetadata()
	return &walpb.Snapshot{Index: m.Index, Term: m.Term, ConfState: m.GetConfState()}
}

// Free returns the free bytes of the log's file system.
func (l *Log) Free() (uint64, error) { return durable.FreeBytes(l.root) }

// unclosedLogs maps the path of each log that this process could not close to its *Log. These
// logs still hold their file locks. Create and Open close them before they use the path.
var unclosedLogs sync.Map

// closePrevious closes an earlier log at dir that this process could not close.
func closePrevious(dir string) error {
	former, ok := unclosedLogs.Load(dir)
	if !ok {
		return nil
	}
	if err := former.(*Log).Close(); err != nil {
		return fmt.Errorf("close the previous log, which failed: %w", err)
	}
	return nil
}

// Close closes the log. Saved data stays saved even if Close returns an error. After an
// error this process cannot open the directory until a later Close succeeds; Create and
// Open also try it.
func (l *Log) Close() error {
	l.gate.Lock()
	defer l.gate.Unlock()
	if l.wal != nil {
		if err := l.closeWAL(); err != nil {
			unclosedLogs.Store(l.path, l)
			return fmt.Errorf("close log %s: %w", l.path, err)
		}
		l.wal = nil
		_ = l.fail(fmt.Errorf("log %s: %w", l.path, fs.ErrClosed))
		unclosedLogs.CompareAndDelete(l.path, l)
	}
	return errors.Join(l.snaps.Close(), l.root.Close())
}

// closeWAL closes the WAL and releases its locks. The caller must hold the gate.
func (l *Log) closeWAL() error {
	if l.Failure() == nil {
		err := l.wal.Close()
		if err == nil {
			return nil
		}
		_ = l.fail(err) // saved data is on disk: continue as after a failed write
	}
	if err := l.copyLastSegment(); err != nil && !isNotExist(err) { // a deleted log needs no copy
		return err
	}
	// If its sync fails, wal.Close returns before it releases any lock. The lock of the
	// last segment may remain, because copyLastSegment has replaced that file.
	// ReleaseLockTo fails if a cut has left a temporary file, so one success is enough.
	unreleased := l.wal.ReleaseLockTo(math.MaxUint64)
	if err := l.wal.Close(); err != nil && unreleased != nil { // its last flush goes to the replaced or the temporary file
		return errors.Join(unreleased, err)
	}
	return nil
}

// copyLastSegment replaces the last segment by a durable copy. After a failed write the
// kernel's cache may hold data that never reached the disk. The failed log also still
// locks the old file, and must not flush to the copy.
func (l *Log) copyLastSegment() error {
	segments, err := l.segments()
	if err != nil || len(segments) == 0 {
		return err
	}
	dir, err := l.root.OpenRoot(walName)
	if err != nil {
		return err
	}
	return errors.Join(copyFile(dir, segments[len(segments)-1].name), durable.SyncDir(dir), dir.Close())
}

func copyFile(dir *os.Root, name string) error {
	from, err := dir.Open(name)
	if err != nil {
		return err
	}
	to, err := dir.OpenFile(name+".copy", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return errors.Join(err, from.Close())
	}
	_, err = io.Copy(to, from)
	if err := errors.Join(err, to.Sync(), to.Close(), from.Close()); err != nil {
		return errors.Join(err, dir.Remove(name+".copy"))
	}
	return dir.Rename(name+".copy", name)
}

func (l *Log) walDir() string { return filepath.Join(l.path, "wal") }

// isNotExist reports whether err means that a file does not exist.
func isNotExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }
