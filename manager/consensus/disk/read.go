package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"syscall"

	"github.com/containerd/errdefs"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
)

// read reads the log from the newest intact snapshot.
func (l *Log) read(log *slog.Logger) (State, error) {
	var known []*walpb.Snapshot
	err := recoverDecode(func() (err error) {
		known, err = wal.ValidSnapshotEntries(zap.NewNop(), l.walDir())
		return err
	})
	if err != nil {
		return State{}, corruptError(err)
	}
	for len(known) > 0 {
		s, err := l.snap.LoadNewestAvailable(known)
		if errors.Is(err, snap.ErrNoSnapshot) {
			break
		}
		if err != nil {
			return State{}, err
		}
		if err = l.checkState(s); err == nil {
			return l.readFrom(s)
		}
		log.Warn("snapshot is incomplete or corrupt, trying the previous one", "index", s.GetMetadata().GetIndex(), "err", err)
		known = removeSnapshot(known, s.GetMetadata())
	}
	return l.readFrom(nil)
}

// readAll reads everything after the snapshot at, at which w was opened.
//
// An entry overwrites all that follow its index. ReadAll skips the entries up to the snapshot, so if the last one
// written is among them, it returns a tail that no longer exists. Only a tail without a committed entry can be one.
func (l *Log) readAll(w *wal.WAL, at *walpb.Snapshot) (meta []byte, hs *raftpb.HardState, entries []*raftpb.Entry, err error) {
	err = recoverDecode(func() (err error) {
		meta, hs, entries, err = w.ReadAll()
		if err != nil || len(entries) == 0 || hs.GetCommit() > at.GetIndex() {
			return err
		}
		last, err := l.lastWrittenIndex()
		if last <= at.GetIndex() {
			entries = nil
		}
		return err
	})
	return meta, hs, entries, err
}

// recoverDecode turns a panic of read into an error. etcd's WAL panics if a record has a valid
// checksum but the wrong type.
func recoverDecode(read func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("a record does not match its type: %v", p)
		}
	}()
	return read()
}

func removeSnapshot(known []*walpb.Snapshot, m *raftpb.SnapshotMetadata) []*walpb.Snapshot {
	var out []*walpb.Snapshot
	for _, k := range known {
		if k.GetIndex() != m.GetIndex() || k.GetTerm() != m.GetTerm() {
			out = append(out, k)
		}
	}
	return out
}

func (l *Log) readFrom(s *raftpb.Snapshot) (State, error) {
	at := &walpb.Snapshot{Index: new(s.GetMetadata().GetIndex()), Term: new(s.GetMetadata().GetTerm())}
	for repaired := false; ; repaired = true {
		w, err := l.openWAL(at)
		if err != nil {
			return State{}, fmt.Errorf("read from snapshot %d: %w", at.GetIndex(), err)
		}
		data, hs, entries, err := l.readAll(w, at)
		if err == nil {
			l.wal, l.meta = w, data
			meta, err := parseMeta(data)
			return State{Meta: meta, HardState: hs, Snapshot: s, Entries: entries}, errors.Join(err, l.removeRepairBackup())
		}
		err = errors.Join(err, w.Close())
		torn := errors.Is(err, errUnexpectedEOF)
		switch {
		case torn && !repaired && wal.Repair(zap.NewNop(), l.walDir()):
			continue
		default:
			return State{}, fmt.Errorf("read from snapshot %d: %w", at.GetIndex(), corruptError(err))
		}
	}
}

// removeRepairBackup removes the backup that wal.Repair makes of a segment before it cuts off
// an incomplete tail. Such a tail is normal, so the full-size copy has no use.
func (l *Log) removeRepairBackup() error {
	dir, err := l.root.OpenRoot("wal")
	if err != nil {
		return err
	}
	names, err := l.names(dir)
	for _, n := range names {
		if strings.HasSuffix(n, ".wal.broken") {
			err = errors.Join(err, dir.Remove(n))
		}
	}
	return errors.Join(err, dir.Close())
}

// corruptError marks an error about the content of the log with ErrRolledBack. It returns
// errors of the operating system unchanged, because they may be temporary.
func corruptError(err error) error {
	var path *fs.PathError
	var number syscall.Errno
	if errors.As(err, &path) || errors.As(err, &number) {
		return err
	}
	return fmt.Errorf("the log is corrupt (%w): %w", err, ErrRolledBack)
}

func parseMeta(data []byte) (*logv1.WALMetadata, error) {
	if len(data) == 0 {
		return nil, corruptError(errors.New("the first record is missing"))
	}
	meta := &logv1.WALMetadata{}
	if err := proto.Unmarshal(data, meta); err != nil {
		return nil, fmt.Errorf("decode metadata: %w: %w", err, errdefs.ErrDataLoss)
	}
	if meta.GetFormat() != Format {
		return nil, fmt.Errorf("format %d, this version knows %d; run the version that wrote it: %w", meta.GetFormat(), Format, errdefs.ErrNotImplemented)
	}
	return meta, nil
}

// checkEntries returns an error unless the entries follow each other without a gap. The checksum
// of a record does not cover its type. A record with a changed type appears as an entry
// without data, or leaves a gap.
func checkEntries(st State) error {
	index, term := st.Snapshot.GetMetadata().GetIndex(), st.Snapshot.GetMetadata().GetTerm()
	for _, e := range st.Entries {
		switch {
		case e.GetIndex() != index+1 || e.GetTerm() < term:
			return corruptError(fmt.Errorf("entry %d of term %d follows entry %d of term %d", e.GetIndex(), e.GetTerm(), index, term))
		case e.GetType() != raftpb.EntryNormal && len(e.GetData()) == 0:
			return corruptError(fmt.Errorf("entry %d has type %v and no data", e.GetIndex(), e.GetType()))
		}
		index, term = e.GetIndex(), e.GetTerm()
	}
	return nil
}

// check returns ErrRolledBack if the log lacks data that the hard state or the high-water
// mark refers to.
func (l *Log) check(st State) error {
	if err := checkEntries(st); err != nil {
		return err
	}
	last := st.Snapshot.GetMetadata().GetIndex()
	if n := len(st.Entries); n > 0 {
		last = st.Entries[n-1].GetIndex()
	}
	if hs := st.HardState; last < hs.GetCommit() {
		return fmt.Errorf("the log ends at entry %d, but entry %d was committed: %w", last, hs.GetCommit(), ErrRolledBack)
	}
	mark, err := l.Mark()
	if err != nil || mark == nil {
		return err
	}
	switch {
	case mark.GetRaftId() != st.Meta.GetRaftId():
		return fmt.Errorf("the mark belongs to member %016x, the log to %016x: %w", mark.GetRaftId(), st.Meta.GetRaftId(), ErrRolledBack)
	case last < mark.GetCommitted():
		return fmt.Errorf("the log ends at entry %d, but the mark records entry %d as committed: %w", last, mark.GetCommitted(), ErrRolledBack)
	case st.HardState.GetTerm() < mark.GetTerm():
		return fmt.Errorf("the log is at term %d, but the mark records term %d: %w", st.HardState.GetTerm(), mark.GetTerm(), ErrRolledBack)
	default:
		return nil
	}
}
