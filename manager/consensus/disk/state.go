package disk

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/skep-project/skep/internal/durable"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// keepSnapshots is the minimum number of snapshots to keep: the newest, and the previous
// one in case the newest is unreadable.
const keepSnapshots = 2

const markFile = "mark"

var errUnexpectedEOF = io.ErrUnexpectedEOF

// StateName returns the name of the state file of the snapshot at (term, index).
func StateName(term, index uint64) string { return fmt.Sprintf("%016x-%016x.state", term, index) }

// A Summary is the size and hash of a state file, for its manifest.
type Summary struct {
	Size   uint64
	SHA256 []byte
}

// WriteState atomically creates the state file name with the output of write, and returns
// its summary.
func (l *Log) WriteState(name string, write func(io.Writer) error) (Summary, error) {
	return l.writeState(name, name+".new", write)
}

// writeState is WriteState with tmp as the name of the temporary file, which must be
// unique.
func (l *Log) writeState(name, tmp string, write func(io.Writer) error) (Summary, error) {
	f, err := l.snaps.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return Summary{}, fmt.Errorf("write state %s: %w", name, err)
	}
	sum := &hashWriter{w: f, sum: sha256.New()}
	err = write(sum)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return Summary{}, fmt.Errorf("write state %s: %w", name, errors.Join(err, l.snaps.Remove(tmp)))
	}
	if err := l.snaps.Rename(tmp, name); err != nil {
		return Summary{}, fmt.Errorf("write state %s: %w", name, err)
	}
	return Summary{Size: sum.n, SHA256: sum.sum.Sum(nil)}, durable.SyncDir(l.snaps)
}

// OpenState opens the state file that m names.
func (l *Log) OpenState(m *logv1.Manifest) (io.ReadSeekCloser, error) {
	if !stateName(m.GetFile()) {
		return nil, fmt.Errorf("open state %q: not the name of a state file: %w", m.GetFile(), errdefs.ErrInvalidArgument)
	}
	f, err := l.snaps.Open(m.GetFile())
	if err != nil {
		return nil, fmt.Errorf("open state %s: %w", m.GetFile(), err)
	}
	return f, nil
}

// checkState returns an error unless the state file of s exists and matches its manifest.
func (l *Log) checkState(s *raftpb.Snapshot) error {
	m := &logv1.Manifest{}
	if err := proto.Unmarshal(s.GetData(), m); err != nil {
		return fmt.Errorf("decode manifest: %w: %w", err, errdefs.ErrDataLoss)
	}
	f, err := l.OpenState(m)
	if err != nil {
		return err
	}
	sum := &hashWriter{w: io.Discard, sum: sha256.New()}
	_, err = io.Copy(sum, f)
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("read state %s: %w", m.GetFile(), err)
	}
	return sum.check(m)
}

func stateName(name string) bool {
	return len(name) == len(StateName(0, 0)) && strings.HasSuffix(name, ".state") && !strings.ContainsAny(name, "/\\")
}

// hashWriter counts and hashes the bytes that it forwards to w.
type hashWriter struct {
	w   io.Writer
	sum interface {
		io.Writer
		Sum([]byte) []byte
	}
	n uint64
}

func (w *hashWriter) Write(p []byte) (int, error) {
	n, err := w.w.Write(p)
	w.n += uint64(n)
	_, _ = w.sum.Write(p[:n]) // a hash never returns an error
	return n, err
}

func (w *hashWriter) check(m *logv1.Manifest) error {
	if w.n != m.GetSize() || !bytes.Equal(w.sum.Sum(nil), m.GetSha256()) {
		return fmt.Errorf("state %s: %d bytes (manifest: %d), or its hash differs from the manifest: %w", m.GetFile(), w.n, m.GetSize(), errdefs.ErrDataLoss)
	}
	return nil
}

// Release removes data that is no longer needed: all snapshots except the newest and old
// ones before it (at least one), state files without a snapshot, and WAL segments that
// end before the second newest snapshot.
func (l *Log) Release(old int) error {
	l.gate.RLock()
	defer l.gate.RUnlock()
	if err := l.Failure(); err != nil {
		return err
	}
	names, err := l.names(l.snaps)
	if err != nil {
		return err
	}
	var snaps []string
	for _, n := range names {
		if base, ok := strings.CutSuffix(n, ".snap"); ok {
			snaps = append(snaps, base)
		}
	}
	slices.Sort(snaps)
	if len(snaps) == 0 {
		return nil
	}
	kept := snaps[max(0, len(snaps)-max(keepSnapshots, 1+old)):]
	newest := kept[len(kept)-1]
	for _, n := range names {
		base := n[:min(len(n), len(newest))]
		if !slices.Contains(kept, base) && base < newest || base <= newest && isReceived(n) {
			err = errors.Join(err, l.snaps.Remove(n))
		}
	}
	var term, index uint64
	previous := kept[max(0, len(kept)-keepSnapshots)]
	if _, serr := fmt.Sscanf(previous, "%016x-%016x", &term, &index); serr != nil {
		return errors.Join(err, fmt.Errorf("snapshot %s: %w", previous, serr))
	}
	return errors.Join(err, l.releaseSegments(index))
}

// removeSnapshotsAfter removes the snapshots that are newer than the one from which the log was read: damaged
// ones, and those of an interrupted Install. Release would keep them in place of those that the log can use.
func (l *Log) removeSnapshotsAfter(index uint64) error {
	names, err := l.names(l.snaps)
	for _, n := range names {
		var term, at uint64
		if _, serr := fmt.Sscanf(n, "%016x-%016x.snap", &term, &at); serr == nil && at > index {
			err = errors.Join(err, l.snaps.Remove(n), durable.SyncDir(l.snaps))
		}
	}
	return err
}

func (l *Log) names(dir *os.Root) ([]string, error) {
	d, err := dir.Open(".")
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", dir.Name(), err)
	}
	names, err := d.Readdirnames(-1)
	return names, errors.Join(err, d.Close())
}

// SetMark makes the high-water mark durable.
func (l *Log) SetMark(m *logv1.HighWaterMark) error {
	data, err := proto.Marshal(m)
	if err != nil {
		return fmt.Errorf("write mark: %w", err)
	}
	sum := crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli))
	return durable.WriteFile(l.root, markFile, append(binary.BigEndian.AppendUint32([]byte{Format}, sum), data...))
}

// Mark returns the high-water mark, or nil if there is none.
func (l *Log) Mark() (*logv1.HighWaterMark, error) {
	data, err := durable.ReadFile(l.root, markFile)
	if isNotExist(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if len(data) < 5 || binary.BigEndian.Uint32(data[1:]) != crc32.Checksum(data[5:], crc32.MakeTable(crc32.Castagnoli)) {
		return nil, fmt.Errorf("the mark is corrupt: %w", ErrRolledBack)
	}
	if data[0] != Format {
		return nil, fmt.Errorf("the mark has format %d, this version knows %d; run the version that wrote it: %w", data[0], Format, errdefs.ErrNotImplemented)
	}
	m := &logv1.HighWaterMark{}
	if err := proto.Unmarshal(data[5:], m); err != nil {
		return nil, fmt.Errorf("decode the mark: %w: %w", err, ErrRolledBack)
	}
	return m, nil
}
