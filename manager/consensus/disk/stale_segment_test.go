package disk

import (
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// A failed cut leaves the head of a segment in 0.tmp. The WAL uses that file again, and does not truncate it.
func TestTheFileOfAFailedCutDoesNotDamageTheNextSegment(t *testing.T) {
	t.Parallel()
	state := func(term, vote uint64) *raftpb.HardState {
		return &raftpb.HardState{Term: &term, Vote: &vote, Commit: new(uint64(5))}
	}
	const leader = 0xf123456789abcdef
	for name, first := range map[string]struct {
		hard    *raftpb.HardState
		entries []*raftpb.Entry
	}{
		"an entry without a hard state": {entries: entries(1, 7, 7)},
		"a new term without a vote":     {hard: state(2, 0)},
		"a new term with a vote":        {hard: state(2, leader)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, l := create(t)
			mustSave(t, l, state(1, leader), entries(1, 1, 5))
			nextSegment := filepath.Join(dir, walName, "0000000000000001-0000000000000007.wal")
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
			l, _ = mustOpen(t, dir)
			mustSave(t, l, first.hard, first.entries) // cuts, because the segment is still full
			mustClose(t, l)
			if _, st := mustOpen(t, dir); len(st.Entries) != 6+len(first.entries) {
				t.Errorf("%d entries, want %d", len(st.Entries), 6+len(first.entries))
			}
		})
	}
}
