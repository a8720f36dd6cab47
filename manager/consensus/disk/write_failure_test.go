package disk

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/server/v3/storage/wal"
)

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
	large := entries(1, 6, 6)
	large[0].Data = make([]byte, wal.SegmentSizeBytes*5/4)
	var failure error
	l.testHook = func(string) error {
		failure = l.Save(hard(1, 5), large)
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
	if err := l.Rewrite(s); err == nil || !errors.Is(err, l.failure()) {
		t.Errorf("the rewrite ends with %v and the log has failed with %v, want one failure", err, l.failure())
	}
	mustClose(t, l)
	if _, st := mustOpen(t, dir); len(st.Entries) != 4 {
		t.Errorf("%d entries, want 4", len(st.Entries))
	}
}
