package disk

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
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
	mustSave(m.t, m.log, hard(m.term, m.commit), entries(m.term, from, m.last()))
}

func (m *modelledLog) commitTo(index uint64) {
	m.commit = index
	mustSave(m.t, m.log, hard(m.term, index), nil)
}

func (m *modelledLog) takeSnapshot(index uint64) {
	m.snapshot = snapshotAt(m.t, m.log, m.terms[index], index, 100)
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
	errFull := errors.New("no space")
	m.log.testHook = func(string) error { return errFull }
	if err := m.log.Install(s); !errors.Is(err, errFull) {
		m.t.Fatalf("interrupted install: %v", err)
	}
	m.reopen()
}

// reopen opens the log anew, and compares it with the model.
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
	if first := st.Snapshot.GetMetadata().GetIndex() + 1; first != m.first() || !slices.Equal(terms, m.terms[first:]) || st.HardState.GetCommit() != m.commit {
		m.t.Fatalf("from entry %d on, the log has the terms %v and commit %d; want %d, %v and %d",
			first, terms, st.HardState.GetCommit(), m.first(), m.terms[m.first():], m.commit)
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
	switch kind := r.IntN(10); {
	case kind < 2 && m.commit < m.last():
		m.write(m.commit+1+r.Uint64N(m.last()-m.commit), 1+r.Uint64N(2))
		return "overwrite"
	case kind < 5 && m.commit < m.last():
		m.commitTo(min(m.last(), m.commit+1+r.Uint64N(4)))
		return "commit"
	case kind < 7 && m.commit >= m.first():
		m.takeSnapshot(m.commit)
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
	m.commitTo(9)
	m.commit = 10
	m.reopen()
}

func TestTheSnapshotsOfInterruptedInstallsDisplaceNoOther(t *testing.T) {
	t.Parallel()
	m := newModelledLog(t)
	m.write(1, 10)
	m.commitTo(10)
	m.takeSnapshot(5)
	m.rewrite()
	m.install(100, true)
	m.install(200, true)
	m.takeSnapshot(10)
	m.reopen()
}
