package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
)

// A segment is a file of the WAL.
type segment struct {
	name string
	// next is the index after the last entry that was written before it. After an overwrite, it can be lower than that of an earlier segment.
	next uint64
}

// segments returns the files that the WAL reads, the oldest first.
func (l *Log) segments() ([]segment, error) {
	files, err := fs.ReadDir(l.root.FS(), walName)
	var segments []segment
	for _, f := range files {
		var sequence, next uint64
		if _, err := fmt.Sscanf(f.Name(), "%016x-%016x.wal", &sequence, &next); err == nil && strings.HasSuffix(f.Name(), ".wal") {
			segments = append(segments, segment{name: f.Name(), next: next})
		}
	}
	return segments, err
}

// releaseSegments removes the segments before the one at which the WAL begins to read after a snapshot at index.
func (l *Log) releaseSegments(index uint64) error {
	segments, err := l.segments()
	if err := errors.Join(err, l.wal.ReleaseLockTo(index)); err != nil {
		return err
	}
	first := 0
	for i, s := range segments {
		if s.next <= index {
			first = i
		}
	}
	for _, s := range segments[:first] {
		if err := l.root.Remove(filepath.Join(walName, s.name)); err != nil {
			return err // a gap would break the chain of checksums
		}
	}
	return nil
}

// lastWrittenIndex returns the index of the last entry record of the WAL, or 0.
func (l *Log) lastWrittenIndex() (uint64, error) {
	segments, err := l.segments()
	if err != nil {
		return 0, err
	}
	for _, s := range slices.Backward(segments) {
		if last, err := l.lastIndexOfSegment(s.name); last > 0 || err != nil {
			return last, err
		}
	}
	return 0, nil
}

func (l *Log) lastIndexOfSegment(name string) (last uint64, err error) {
	f, err := l.root.Open(filepath.Join(walName, name))
	if err != nil {
		return 0, err
	}
	defer f.Close() // it was only read
	decoder, record := wal.NewDecoder(fileutil.NewFileReader(f)), &walpb.Record{}
	for err = decoder.Decode(record); err == nil; err = decoder.Decode(record) {
		switch record.GetType() {
		case wal.CrcType:
			decoder.UpdateCRC(record.GetCrc())
		case wal.EntryType:
			last = wal.MustUnmarshalEntry(record.GetData()).GetIndex()
		}
	}
	if !errors.Is(err, io.EOF) {
		return 0, fmt.Errorf("segment %s: %w", name, err)
	}
	return last, nil
}
