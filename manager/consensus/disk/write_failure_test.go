package disk

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3/raftpb"
)

// segmentFiller is one entry after which the WAL cuts its segment.
func segmentFiller(index uint64) []*raftpb.Entry {
	es := entries(1, index, index)
	es[0].Data = make([]byte, wal.SegmentSizeBytes*5/4)
	return es
}

// After a failed write, the WAL's checksum no longer matches its file. After a failed cut, the next cut panics.
func TestASnapshotUnderWayDoesNotWriteToALogThatHasFailed(t *testing.T) {
	t.Parallel()
	dir, l := create(t)
	mustSave(t, l, hard(1, 5), entries(1, 1, 5))
	mustClose(t, l)
	nextSegment := filepath.Join(dir, walName, "0.tmp")
	if err := os.Mkdir(nextSegment, 0o700); err != nil { // so the WAL cannot allocate it
		t.Fatal(err)
	}
	l, _ = mustOpen(t, dir)
	var failure error
	l.testHook = func(string) error {
		failure = l.Save(hard(1, 5), segmentFiller(6))
		return nil
	}
	if err := l.SaveSnapshot(unsavedSnapshot(t, l, 1, 5, 10)); failure == nil || !errors.Is(err, failure) {
		t.Errorf("the snapshot ends with %v after a write that ended with %v, want one failure", err, failure)
	}
	mustClose(t, l)
	if _, st := mustOpen(t, dir); st.Snapshot != nil || len(st.Entries) < 5 {
		t.Errorf("the log has snapshot %v and %d entries, want only the entries", st.Snapshot, len(st.Entries))
	}
}

func TestASyncThatFailsInARewriteFailsTheLog(t *testing.T) {
	t.Parallel()
	dir, l, s := logWithOldEntries(t)
	breakSync(t, lastSegment(t, dir))
	if err := l.Rewrite(s); err == nil || !errors.Is(err, l.Failure()) {
		t.Errorf("the rewrite ends with %v and the log has failed with %v, want one failure", err, l.Failure())
	}
	mustClose(t, l)
	if _, st := mustOpen(t, dir); len(st.Entries) != 4 {
		t.Errorf("%d entries, want 4", len(st.Entries))
	}
}

func TestALogCanBeReopenedAfterACutFailedHalfWay(t *testing.T) {
	t.Parallel()
	dir, l := create(t)
	mustSave(t, l, hard(1, 5), entries(1, 1, 5))
	nextSegment := filepath.Join(dir, walName, "0000000000000001-0000000000000007.wal")
	if err := os.Mkdir(nextSegment, 0o700); err != nil { // so the WAL cannot rename its new file
		t.Fatal(err)
	}
	if err := l.Save(hard(1, 5), segmentFiller(6)); err == nil {
		t.Fatal("the cut succeeded, want an error")
	}
	if err := os.Remove(nextSegment); err != nil {
		t.Fatal(err)
	}
	mustClose(t, l)
	l, _ = mustOpen(t, dir)
	mustSave(t, l, hard(1, 7), segmentFiller(7))
	mustClose(t, l)
	if _, st := mustOpen(t, dir); len(st.Entries) != 7 {
		t.Errorf("%d entries, want 7", len(st.Entries))
	}
}
