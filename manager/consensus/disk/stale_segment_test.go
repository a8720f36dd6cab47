package disk

import (
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// A failed cut leaves the head of a segment in 0.tmp or 1.tmp. The WAL uses both files in turn, and does not truncate them.
func TestTheFileOfAFailedCutDoesNotDamageALaterSegment(t *testing.T) {
	t.Parallel()
	for earlierCuts, name := range []string{"0.tmp", "1.tmp"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, l := create(t)
			wal := filepath.Join(dir, walName)
			hard := &raftpb.HardState{Term: new(uint64(1)), Vote: new(uint64(0xf123456789abcdef)), Commit: new(uint64(5))}
			mustSave(t, l, hard, entries(1, 1, 5))
			nextSegment := filepath.Join(wal, "0000000000000001-0000000000000007.wal")
			if err := os.Mkdir(nextSegment, 0o700); err != nil {
				t.Fatal(err)
			}
			if err := l.Save(nil, segmentFiller(6)); err == nil {
				t.Fatal("the cut succeeded, want an error")
			}
			if err := os.Remove(nextSegment); err != nil {
				t.Fatal(err)
			}
			mustClose(t, l)
			if err := os.Rename(filepath.Join(wal, "0.tmp"), filepath.Join(wal, name)); err != nil {
				t.Fatal(err)
			}

			// Each entry cuts. Without a hard state, the new head is shorter than the one in the file.
			l, _ = mustOpen(t, dir)
			last := uint64(6)
			for range earlierCuts + 1 {
				last++
				mustSave(t, l, nil, segmentFiller(last))
			}
			mustClose(t, l)
			if _, st := mustOpen(t, dir); uint64(len(st.Entries)) != last {
				t.Errorf("%d entries, want %d", len(st.Entries), last)
			}
		})
	}
}
