package disk

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// logWithOldEntries creates a log with three snapshots, overwritten entries and entries after the
// newest snapshot. It returns that snapshot.
func logWithOldEntries(t *testing.T) (string, *Log, *raftpb.Snapshot) {
	t.Helper()
	dir, l := create(t)
	mustSave(t, l, hard(1, 0), entries(1, 1, 10))
	mustSave(t, l, hard(1, 6), nil)
	snapshotAt(t, l, 1, 4, 100)
	snapshotAt(t, l, 1, 6, 100)
	mustSave(t, l, hard(2, 6), entries(2, 8, 14)) // overwrites 8 to 10
	mustSave(t, l, hard(2, 11), nil)
	s := snapshotAt(t, l, 2, 10, 100)
	mustSave(t, l, hard(2, 12), nil)
	return dir, l, s
}

// findTexts returns which of texts occur in the files of dir.
func findTexts(t *testing.T, dir string, texts ...string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		for _, x := range texts {
			if bytes.Contains(data, []byte(x)) {
				found = append(found, x+" in "+filepath.Base(path))
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// A snapshot of the leader can arrive between the member's own snapshot and the rewrite.
func TestARewriteDoesNotGoBackToAnOlderSnapshot(t *testing.T) {
	t.Parallel()
	dir, l, older := logWithOldEntries(t)
	snapshotAt(t, l, 2, 12, 100)
	if err := l.Rewrite(older); err == nil || !strings.Contains(err.Error(), "snapshot 12 is newer") {
		t.Errorf("rewrite from the older snapshot: %v, want a refusal", err)
	}
	mustSave(t, l, hard(2, 14), nil)
	mustClose(t, l)
	l, st, err := Open(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, l)
	if at := st.Snapshot.GetMetadata().GetIndex(); at != 12 {
		t.Errorf("the log opens at snapshot %d, want 12", at)
	}
}

func TestARewrittenLogHasNoOldEntries(t *testing.T) {
	t.Parallel()
	dir, l, s := logWithOldEntries(t)
	old := []string{"entry 1 1", "entry 1 7", "entry 1 9", "entry 2 10"} // the last one is part of the snapshot
	if len(findTexts(t, dir, old...)) != len(old) {
		t.Fatal("the test does not find all old entries before the rewrite")
	}
	if err := l.Rewrite(s); err != nil {
		t.Fatal(err)
	}
	if found := findTexts(t, dir, old...); len(found) > 0 {
		t.Errorf("old data is still on disk: %q", found)
	}
	mustSave(t, l, hard(2, 14), entries(2, 15, 16)) // the log accepts writes
	snapshotAt(t, l, 2, 12, 10)
	mustSave(t, l, hard(2, 16), nil)
	if err := l.Release(0); err != nil {
		t.Fatal(err)
	}
	mustClose(t, l)
	_, st := mustOpen(t, dir)
	if n := len(st.Entries); st.Snapshot.GetMetadata().GetIndex() != 12 || n != 4 || st.Entries[n-1].GetIndex() != 16 ||
		st.HardState.GetCommit() != 16 || st.HardState.GetVote() != 5 || st.Meta.GetRaftId() != 5 {
		t.Errorf("found snapshot %d, %d entries, %v", st.Snapshot.GetMetadata().GetIndex(), n, st.HardState)
	}
}

var errSimulated = errors.New("simulated disk failure")

// failAt makes the disk of a log fail after step. It returns the path to which the
// directory is copied at that moment. seen collects the steps.
func failAt(t *testing.T, dir string, l *Log, step string, seen *[]string) (killed string) {
	t.Helper()
	killed = filepath.Join(t.TempDir(), "raft")
	l.testHook = func(at string) error {
		if !slices.Contains(*seen, at) {
			*seen = append(*seen, at)
		}
		if at != step {
			return nil
		}
		return errors.Join(os.CopyFS(killed, os.DirFS(dir)), errSimulated)
	}
	return killed
}

// TestARewriteSurvivesACrashAtEveryStep simulates a crash and a disk failure after each
// step.
func TestARewriteSurvivesACrashAtEveryStep(t *testing.T) {
	t.Parallel()
	steps := []string{"created", "built", "closed", "exchanged", "swept"}
	var seen []string
	for _, step := range steps {
		dir, l, s := logWithOldEntries(t)
		killed := failAt(t, dir, l, step, &seen)
		err := l.Rewrite(s)
		if !errors.Is(err, errSimulated) {
			t.Fatalf("%s: %v", step, err)
		}
		early := step == "created" || step == "built"
		if err := l.Save(hard(2, 14), nil); (err == nil) != (early || step == "swept") {
			t.Errorf("%s: save after the error = %v", step, err)
		}
		mustClose(t, l)
		for how, at := range map[string]string{"killed": killed, "failed": dir} {
			again, st := mustOpen(t, at)
			if n := len(st.Entries); st.Snapshot.GetMetadata().GetIndex() != 10 || n != 4 || st.Entries[n-1].GetIndex() != 14 || st.HardState.GetCommit() < 12 {
				t.Errorf("%s, %s: found snapshot %d, %d entries, %v", step, how, st.Snapshot.GetMetadata().GetIndex(), n, st.HardState)
			}
			if left, _ := filepath.Glob(filepath.Join(at, newWAL+"*")); len(left) > 0 {
				t.Errorf("%s, %s: temporary files were left: %q", step, how, left)
			}
			if err := again.Rewrite(st.Snapshot); err != nil {
				t.Errorf("%s, %s: the next rewrite: %v", step, how, err)
			}
			if found := findTexts(t, at, "entry 1 1", "entry 1 9"); len(found) > 0 {
				t.Errorf("%s, %s: old data is still on disk: %q", step, how, found)
			}
		}
	}
	if !slices.Equal(seen, steps) {
		t.Errorf("steps = %s, want %s", strings.Join(seen, " "), strings.Join(steps, " "))
	}
}

// logOfDeposedLeader creates the log of a former leader, whose last entries no other member has.
func logOfDeposedLeader(t *testing.T, term uint64) (string, *Log) {
	t.Helper()
	dir, l := create(t)
	mustSave(t, l, hard(1, 0), entries(1, 1, 8))
	mustSave(t, l, hard(1, 6), nil)
	mustSave(t, l, hard(term, 6), entries(term, 9, 14))
	return dir, l
}

// receivedSnapshot returns a snapshot from another member and stores its state file.
func receivedSnapshot(t *testing.T, l *Log, term, index uint64) *raftpb.Snapshot {
	t.Helper()
	state := []byte("the state of others")
	m := &logv1.Manifest{Format: 1, File: StateName(term, index), Size: uint64(len(state))}
	sum := sha256.Sum256(state)
	m.Sha256 = sum[:]
	if err := l.ReceiveState(m, bytes.NewReader(state)); err != nil {
		t.Fatal(err)
	}
	data, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return &raftpb.Snapshot{Data: data, Metadata: &raftpb.SnapshotMetadata{
		Index: new(index), Term: new(term), ConfState: &raftpb.ConfState{Voters: []uint64{5}},
	}}
}

// TestAnInstalledSnapshotReplacesTheLog checks that Install removes the entries after
// the snapshot's index. With them, a restarted member would have a log that differs from
// the group's, and would vote based on it.
func TestAnInstalledSnapshotReplacesTheLog(t *testing.T) {
	t.Parallel()
	for name, stale := range map[string]uint64{"log of an older term": 2, "log of a newer term": 7} {
		dir, l := logOfDeposedLeader(t, stale)
		if err := l.Install(receivedSnapshot(t, l, 5, 11)); err != nil {
			t.Fatal(err)
		}
		mustClose(t, l)
		l, st := mustOpen(t, dir)
		if len(st.Entries) > 0 || st.Snapshot.GetMetadata().GetIndex() != 11 || st.HardState.GetCommit() != 11 ||
			st.HardState.GetTerm() != max(stale, 5) || st.Meta.GetRaftId() != 5 {
			t.Errorf("%s: found snapshot %d, %v, entries %v", name, st.Snapshot.GetMetadata().GetIndex(), st.HardState, st.Entries)
		}
		if voted := st.HardState.GetVote(); (voted == 5) != (stale > 5) {
			t.Errorf("%s: vote in term %d = %d", name, st.HardState.GetTerm(), voted)
		}
		mustSave(t, l, hard(8, 12), entries(8, 12, 13)) // the log accepts writes
		snapshotAt(t, l, 8, 12, 10)
		mustSave(t, l, hard(8, 13), nil)
		if err := l.Release(0); err != nil {
			t.Fatal(err)
		}
		mustClose(t, l)
		_, st = mustOpen(t, dir)
		if n := len(st.Entries); n != 1 || st.Entries[0].GetIndex() != 13 || st.HardState.GetCommit() != 13 {
			t.Errorf("%s: after more writes found %v and entries %v", name, st.HardState, st.Entries)
		}
	}
}

// TestAnInstallationSurvivesACrashAtEveryStep checks that the log is either the complete
// old one or only the snapshot.
func TestAnInstallationSurvivesACrashAtEveryStep(t *testing.T) {
	t.Parallel()
	steps := []string{"saved", "created", "built", "closed", "exchanged", "swept"}
	var seen []string
	for _, step := range steps {
		dir, l := logOfDeposedLeader(t, 2)
		s := receivedSnapshot(t, l, 5, 11)
		killed := failAt(t, dir, l, step, &seen)
		if err := l.Install(s); !errors.Is(err, errSimulated) {
			t.Fatalf("%s: %v", step, err)
		}
		if err := l.Save(hard(5, 11), nil); err == nil {
			t.Errorf("%s: save after the error succeeded, want an error", step)
		}
		mustClose(t, l)
		before := !slices.Contains(steps[4:], step)
		for how, at := range map[string]string{"killed": killed, "failed": dir} {
			again, st := mustOpen(t, at)
			switch n := len(st.Entries); {
			case before && (st.Snapshot != nil || n != 14 || st.Entries[n-1].GetTerm() != 2 || st.HardState.GetCommit() != 6):
				t.Errorf("%s, %s: found snapshot %v, %d entries, %v, want the old log", step, how, st.Snapshot, n, st.HardState)
			case !before && (st.Snapshot.GetMetadata().GetIndex() != 11 || n != 0 || st.HardState.GetCommit() != 11):
				t.Errorf("%s, %s: found snapshot %v, %d entries, %v, want only the snapshot", step, how, st.Snapshot, n, st.HardState)
			}
			if before { // the leader sends the snapshot again
				if err := again.Install(receivedSnapshot(t, again, 5, 11)); err != nil {
					t.Errorf("%s, %s: the next installation: %v", step, how, err)
				}
			}
			if left, _ := filepath.Glob(filepath.Join(at, newWAL+"*")); len(left) > 0 {
				t.Errorf("%s, %s: temporary files were left: %q", step, how, left)
			}
		}
	}
	if !slices.Equal(seen, steps) {
		t.Errorf("steps = %s, want %s", strings.Join(seen, " "), strings.Join(steps, " "))
	}
}
