package consensus

import (
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// TestCompactionKeepsTheEntriesOfReachableFollowers checks that compaction keeps the
// entries after a snapshot that is being sent. Without them the follower would need
// another snapshot.
func TestCompactionKeepsTheEntriesOfReachableFollowers(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		follower Progress
		entry    int // size in bytes
		margin   uint64
		want     uint64
	}{
		{"the follower is up to date", Progress{Match: 1000, Present: true}, 10, 50, 950},
		{"the follower is slightly behind", Progress{Match: 960, Present: true}, 10, 50, 950},
		{"a reachable follower is far behind", Progress{Match: 400, Present: true}, 10, 50, 400},
		{"an unreachable follower is far behind", Progress{Match: 400}, 10, 50, 950},
		{"the follower is receiving a snapshot", Progress{Match: 10, Pending: 600, Present: true}, 10, 50, 600},
		{"the follower needs compacted entries", Progress{Match: 10, Present: true}, 10, 50, 100},
		{"the entries for the follower exceed the limit", Progress{Match: 400, Present: true}, 1 << 20, 50, 936},
		{"the margin exceeds the limit", Progress{Match: 1000, Present: true}, 1 << 20, 50, 984},
		{"a follower within the margin needs more than its limit", Progress{Match: 960, Present: true}, 1 << 20, 50, 960},
		{"the log is shorter than the margin", Progress{Match: 1000, Present: true}, 10, maxMargin, 100},
		{"a log that is shorter than the margin exceeds the limit", Progress{Match: 1000, Present: true}, 1 << 20, maxMargin, 984},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s := raft.NewMemoryStorage()
			if err := s.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(100)), Term: new(uint64(1))}}); err != nil {
				t.Fatal(err)
			}
			data := make([]byte, tt.entry)
			for i := uint64(101); i <= 1000; i++ {
				if err := s.Append([]*raftpb.Entry{{Index: &i, Term: new(uint64(1)), Data: data}}); err != nil {
					t.Fatal(err)
				}
			}
			r := &Runner{cfg: Config{Margin: tt.margin}, statusWatch: newStatusWatch()}
			r.statusWatch.set(Status{Progress: map[uint64]Progress{1: {Match: 1000, Present: true}, 2: tt.follower}})
			if got := r.compactTo(s, 1000); got != tt.want {
				t.Errorf("compactTo = %d, want %d", got, tt.want)
			}
		})
	}
}
