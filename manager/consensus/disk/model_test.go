package disk

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// modelledLog is a Log with what it must contain.
type modelledLog struct {
	t   *testing.T
	dir string
	log *Log

	terms    []uint64 // of each entry, by its index
	term     uint64
	commit   uint64
	snapshot *raftpb.Snapshot
	large    bool // each write fills a segment
}

func newModelledLog(t *testing.T) *modelledLog {
	t.Helper()
	m := &modelledLog{t: t, terms: []uint64{0}, term: 1}
	m.dir, m.log = create(t)
	t.Cleanup(func() { _ = m.log.Close() })
	return m
}

func (m *modelledLog) last() uint64  { return uint64(len(m.terms) - 1) }
func (m *modelledLog) first() uint64 { return m.snapshot.GetMetadata().GetIndex() + 1 }

// write saves n entries from an index on. If they overwrite others, they are those of a new leader.
func (m *modelledLog) write(from, n uint64) {
	if from <= m.last() {
		m.term++
	}
	m.terms = append(m.terms[:from], slices.Repeat([]uint64{m.term}, int(n))...)
	written := entries(m.term, from, m.last())
	if m.large {
		written[0].Data = make([]byte, wal.SegmentSizeBytes*5/4)
	}
	mustSave(m.t, m.log, hard(m.term, m.commit), written)
}

func (m *modelledLog) commitTo(index uint64) {
	m.commit = index
	mustSave(m.t, m.log, hard(m.term, index), nil)
}

func (m *modelledLog) takeSnapshot(index uint64) {
	m.snapshot = snapshotAt(m.t, m.log, m.terms[index], index, 100)
	m.commit = max(m.commit, index)
	m.must(m.log.Release(0))
}

func (m *modelledLog) rewrite() { m.must(m.log.Rewrite(m.snapshot)) }

// install installs a leader's snapshot at an index beyond the log. An interruption leaves the log as it was.
func (m *modelledLog) install(index uint64, interrupted bool) {
	state := []byte("state")
	sum := sha256.Sum256(state)
	manifest := &logv1.Manifest{Format: 1, File: StateName(m.term, index), Size: uint64(len(state)), Sha256: sum[:]}
	data, err := proto.Marshal(manifest)
	m.must(errors.Join(err, m.log.ReceiveState(manifest, bytes.NewReader(state))))
	s := &raftpb.Snapshot{Data: data, Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: new(m.term), ConfState: &raftpb.ConfState{Voters: []uint64{5}}}}
	if !interrupted {
		m.must(m.log.Install(s))
		m.terms = append(m.terms, slices.Repeat([]uint64{m.term}, int(index-m.last()))...)
		m.snapshot, m.commit = s, index
		return
	}
	m.must(m.log.wal.Sync()) // a failed log can lose a mere commit index
	errFull := errors.New("no space")
	m.log.testHook = func(string) error { return errFull }
	if err := m.log.Install(s); !errors.Is(err, errFull) {
		m.t.Fatalf("interrupted install: %v", err)
	}
	m.reopen()
}

// reopen opens the log again, and compares it with the model.
func (m *modelledLog) reopen() {
	m.t.Helper()
	mustClose(m.t, m.log)
	log, st, err := Open(m.dir, quiet)
	m.must(err)
	m.log = log
	var terms []uint64
	for _, e := range st.Entries {
		terms = append(terms, e.GetTerm())
	}
	if first := st.Snapshot.GetMetadata().GetIndex() + 1; first != m.first() || !slices.Equal(terms, m.terms[first:]) || !proto.Equal(st.HardState, hard(m.term, m.commit)) {
		m.t.Fatalf("from entry %d on, the log has the terms %v and %v; want %d, %v and %v",
			first, terms, st.HardState, m.first(), m.terms[m.first():], hard(m.term, m.commit))
	}
}

func (m *modelledLog) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// randomStep does one thing that a member can do in this state, and returns its name.
func (m *modelledLog) randomStep(r *rand.Rand) string {
	m.large = r.IntN(3) == 0
	switch kind := r.IntN(10); {
	case kind < 2 && m.commit < m.last():
		m.write(m.commit+1+r.Uint64N(m.last()-m.commit), 1+r.Uint64N(2))
		return "overwrite"
	case kind < 5 && m.commit < m.last():
		m.commitTo(min(m.last(), m.commit+1+r.Uint64N(4)))
		return "commit"
	case kind < 7 && m.last() >= m.first(): // also of entries whose commit is not saved yet
		m.takeSnapshot(m.first() + r.Uint64N(m.last()-m.first()+1))
		return "snapshot"
	case kind == 7 && m.snapshot != nil:
		m.rewrite()
		return "rewrite"
	case kind == 8 && m.last() > 0:
		m.install(m.last()+1+r.Uint64N(20), r.IntN(3) > 0)
		return "install"
	}
	m.write(m.last()+1, 1+r.Uint64N(6))
	return "append"
}

func TestALogOpensAsItWasAfterEachStep(t *testing.T) {
	t.Parallel()
	seeds := uint64(4)
	if testenv.IsLong() {
		seeds = 40
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			m, r := newModelledLog(t), rand.New(rand.NewPCG(seed, 0))
			for range 40 {
				t.Log(m.randomStep(r))
				m.reopen()
			}
		})
	}
}

func TestEntriesThatWereOverwrittenUpToASnapshotStayAway(t *testing.T) {
	t.Parallel()
	m := newModelledLog(t)
	m.write(1, 10)
	m.write(5, 3)
	m.commitTo(7)
	m.takeSnapshot(7)
	m.reopen()
	m.rewrite()
	if found := findTexts(t, m.dir, "entry 1 9"); len(found) > 0 {
		t.Errorf("the rewritten log has %s", strings.Join(found, ", "))
	}
	m.reopen()
}

func TestACommitThatIsSavedAfterARewriteKeepsItsSnapshotValid(t *testing.T) {
	t.Parallel()
	m := newModelledLog(t)
	m.write(1, 10)
	m.takeSnapshot(10)
	m.rewrite()
	mustSave(t, m.log, hard(1, 9), nil)
	m.reopen()
}

func TestThePreviousSnapshotOutlastsThoseOfInterruptedInstalls(t *testing.T) {
	t.Parallel()
	m := newModelledLog(t)
	m.write(1, 20)
	m.takeSnapshot(5)
	m.rewrite()
	previous := m.snapshot
	for _, index := range []uint64{25, 100, 200} {
		m.install(index, true)
	}
	m.write(21, 10)
	m.takeSnapshot(30)
	m.reopen()
	m.must(os.WriteFile(filepath.Join(m.dir, "snap", StateName(1, 30)), []byte("damaged"), 0o600))
	m.snapshot = previous
	m.reopen()
}

func TestAReleaseLeavesNoGapBetweenSegments(t *testing.T) {
	t.Parallel()
	m := newModelledLog(t)
	m.large = true
	m.write(1, 20)
	m.write(5, 2)
	m.write(7, 2)
	m.write(9, 4)
	m.takeSnapshot(10)
	m.reopen()
}

func TestARewriteKeepsAVoteFromAnEarlierSegment(t *testing.T) {
	t.Parallel()
	m := newModelledLog(t)
	m.write(1, 4)
	m.reopen() // the WAL now begins a segment without the hard state
	large := entries(1, 5, 5)
	large[0].Data = make([]byte, wal.SegmentSizeBytes*5/4)
	mustSave(t, m.log, nil, large)
	mustSave(t, m.log, nil, entries(1, 6, 7))
	m.terms = append(m.terms, 1, 1, 1)
	m.takeSnapshot(7)
	m.rewrite()
	m.reopen()
}

func TestAnotherFileBesideTheSegmentsIsIgnored(t *testing.T) {
	t.Parallel()
	m := newModelledLog(t)
	m.write(1, 5)
	data, err := os.ReadFile(filepath.Join(m.dir, "wal", "0000000000000000-0000000000000000.wal"))
	m.must(errors.Join(err, os.WriteFile(filepath.Join(m.dir, "wal", "backup.wal"), data, 0o600)))
	m.takeSnapshot(5)
	m.write(6, 3)
	m.reopen()
}
