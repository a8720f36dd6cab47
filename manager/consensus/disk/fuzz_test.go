package disk

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// FuzzMeta parses the metadata at the start of a log.
func FuzzMeta(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte{8, 1})
	f.Fuzz(func(t *testing.T, data []byte) {
		if m, err := parseMeta(data); err == nil && m.GetFormat() != Format {
			t.Errorf("format %d was accepted", m.GetFormat())
		}
	})
}

func FuzzStateName(f *testing.F) {
	f.Add(StateName(1, 2))
	f.Add("../" + StateName(1, 2)[3:])
	f.Fuzz(func(t *testing.T, name string) {
		if stateName(name) && (strings.ContainsAny(name, "/\\") || len(name) != len(StateName(0, 0))) {
			t.Errorf("%q was accepted as the name of a state file", name)
		}
	})
}

// A savedLog is the content of a closed directory, with everything that was saved in it.
type savedLog struct {
	names    []string // names of the files, relative to the directory
	files    map[string][]byte
	entries  []*raftpb.Entry
	states   []*raftpb.HardState
	snapshot *raftpb.Snapshot
	marked   uint64
}

// newSavedLog creates a directory with overwritten entries, a snapshot and a mark.
func newSavedLog(t testing.TB) *savedLog {
	t.Helper()
	dir, l := create(t)
	s := &savedLog{files: map[string][]byte{}, states: []*raftpb.HardState{{}}, marked: 5}
	save := func(hs *raftpb.HardState, es []*raftpb.Entry) {
		mustSave(t, l, hs, es)
		s.entries, s.states = append(s.entries, es...), append(s.states, hs)
	}
	save(hard(1, 0), entries(1, 1, 4))
	save(hard(1, 4), entries(1, 5, 7))
	s.snapshot = snapshotAt(t, l, 1, 4, 300)
	save(hard(2, 5), entries(2, 6, 9)) // overwrites 6 and 7
	if err := l.SetMark(&logv1.HighWaterMark{RaftId: meta().GetRaftId(), Term: 2, Committed: s.marked, Last: 9}); err != nil {
		t.Fatal(err)
	}
	save(hard(2, 8), nil)
	save(hard(2, 8), entries(2, 10, 12))
	mustClose(t, l)
	err := filepath.WalkDir(dir, func(at string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.HasSuffix(at, ".tmp") {
			return err
		}
		data, err := os.ReadFile(at)
		name := strings.TrimPrefix(at, dir+"/")
		if strings.HasSuffix(name, ".wal") { // segments are preallocated
			data = append(bytes.TrimRight(data, "\x00"), make([]byte, 512)...)
		}
		s.names, s.files[name] = append(s.names, name), data
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(s.names)
	return s
}

// segment returns the index in names of the file that contains the log.
func (l *savedLog) segment() int {
	return slices.IndexFunc(l.names, func(n string) bool { return strings.HasSuffix(n, ".wal") })
}

// write creates the directory again, with data as the content of file.
func (l *savedLog) write(t testing.TB, file string, data []byte) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "raft")
	for _, name := range l.names {
		text := l.files[name]
		if name == file {
			text = data
		}
		at := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o700), os.WriteFile(at, text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// findUnsaved describes the first part of a state that was never saved. It returns "" if
// there is none.
func (l *savedLog) findUnsaved(st State) string {
	at := st.Snapshot.GetMetadata().GetIndex()
	if st.Snapshot != nil && !proto.Equal(st.Snapshot, l.snapshot) {
		return fmt.Sprintf("snapshot %v", st.Snapshot)
	}
	for _, e := range st.Entries {
		if at++; e.GetIndex() != at {
			return fmt.Sprintf("entry %d, want entry %d", e.GetIndex(), at)
		}
		if !slices.ContainsFunc(l.entries, func(x *raftpb.Entry) bool {
			return x.GetIndex() == e.GetIndex() && x.GetTerm() == e.GetTerm() && x.GetType() == e.GetType() && bytes.Equal(x.GetData(), e.GetData())
		}) {
			return fmt.Sprintf("entry %v", e)
		}
	}
	if !slices.ContainsFunc(l.states, func(x *raftpb.HardState) bool {
		return x.GetTerm() == st.HardState.GetTerm() && x.GetVote() == st.HardState.GetVote() && x.GetCommit() == st.HardState.GetCommit()
	}) {
		return fmt.Sprintf("hard state %v", st.HardState)
	}
	if at < st.HardState.GetCommit() {
		return fmt.Sprintf("commit index %d after the last entry %d", st.HardState.GetCommit(), at)
	}
	return ""
}

// changed returns data with patch written at byte at, and cut off after it if cut is set.
// If at is after the end of data, it returns only patch.
func changed(data []byte, at uint32, patch []byte, cut bool) []byte {
	if uint64(at) > uint64(len(data)) {
		return patch
	}
	out := append(slices.Clone(data[:at]), patch...)
	if !cut && len(out) < len(data) {
		out = append(out, data[len(out):]...)
	}
	return out
}

// FuzzDirectory changes one file of a directory: a segment, snapshot, state or mark. Open
// must then fail, or return only data that was saved.
func FuzzDirectory(f *testing.F) {
	s := newSavedLog(f)
	for i, name := range s.names {
		size := uint32(len(s.files[name]))
		f.Add(uint8(i), uint32(0), []byte{}, true)
		f.Add(uint8(i), size/2, []byte{}, true)
		f.Add(uint8(i), size/2, []byte{0xff}, false)
		f.Add(uint8(i), size+1, []byte("noise"), false)
	}
	for _, at := range framesOf(s.files[s.names[s.segment()]]) {
		f.Add(uint8(s.segment()), uint32(at), []byte{0xff, 0xff}, false)
		f.Add(uint8(s.segment()), uint32(at+frameBytes+1), []byte{2}, false)
		f.Add(uint8(s.segment()), uint32(at+frameBytes+1), []byte{3, 16, 0}, false)
	}
	f.Fuzz(func(t *testing.T, file uint8, at uint32, patch []byte, cut bool) {
		name := s.names[int(file)%len(s.names)]
		l, st, err := Open(s.write(t, name, changed(s.files[name], at, patch, cut)), quiet)
		if err != nil {
			return
		}
		defer mustClose(t, l)
		if what := s.findUnsaved(st); what != "" {
			t.Errorf("%s, byte %d: %q (cut: %v): read %s, which was never saved", name, at, patch, cut, what)
		}
	})
}

// TestARecordWithAWrongTypeIsDetected changes the type of each record, which its checksum
// does not cover. Open must then fail, or return only data that was saved.
func TestARecordWithAWrongTypeIsDetected(t *testing.T) {
	t.Parallel()
	s := newSavedLog(t)
	name := s.names[s.segment()]
	all := framesOf(s.files[name])
	for i, at := range all[:len(all)-1] {
		if s.files[name][at+frameBytes] != 8 { // the type's field
			t.Fatalf("record %d does not start with its type", i)
		}
		for kind := range byte(7) {
			l, st, err := Open(s.write(t, name, changed(s.files[name], uint32(at+frameBytes+1), []byte{kind}, false)), quiet)
			if err != nil {
				continue
			}
			if what := s.findUnsaved(st); what != "" {
				t.Errorf("record %d with type %d: read %s, which was never saved", i, kind, what)
			}
			mustClose(t, l)
		}
	}
}

// FuzzReceiveState checks that a state file is accepted only if it matches its manifest.
func FuzzReceiveState(f *testing.F) {
	state := []byte("the state")
	sum := sha256.Sum256(state)
	f.Add(StateName(1, 2), uint64(len(state)), sum[:], state)
	f.Add(StateName(1, 2), ^uint64(0), sum[:], state)
	f.Add("../../../../../../../../../../../t.state", uint64(len(state)), sum[:], state)
	_, l := create(f)
	f.Cleanup(func() { mustClose(f, l) })
	f.Fuzz(func(t *testing.T, name string, size uint64, sum, data []byte) {
		err := l.ReceiveState(&logv1.Manifest{Format: 1, File: name, Size: size, Sha256: sum}, bytes.NewReader(data))
		own := sha256.Sum256(data)
		if err == nil && (!stateName(name) || size != uint64(len(data)) || !bytes.Equal(sum, own[:])) {
			t.Errorf("state %q of %d bytes with hash %x was accepted: %x", name, size, sum, data)
		}
	})
}

// FuzzMark parses a mark. A mark that is accepted must stay the same when it is written
// and read again.
func FuzzMark(f *testing.F) {
	f.Add([]byte{Format, 0, 0, 0, 0})
	f.Add(binary.BigEndian.AppendUint32([]byte{2}, 0))
	f.Add([]byte{})
	_, l := create(f)
	f.Cleanup(func() { mustClose(f, l) })
	f.Fuzz(func(t *testing.T, data []byte) {
		if err := os.WriteFile(filepath.Join(l.path, markFile), data, 0o600); err != nil {
			t.Fatal(err)
		}
		m, err := l.Mark()
		if err != nil {
			return
		}
		if err := l.SetMark(m); err != nil {
			t.Fatal(err)
		}
		if again, err := l.Mark(); err != nil || !proto.Equal(m, again) {
			t.Errorf("%x was read as %v; after a rewrite it was read as %v, %v", data, m, again, err)
		}
	})
}
