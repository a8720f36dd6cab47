package consensus

import (
	"bytes"
	"context"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/durable/durabletest"
	"github.com/skep-project/skep/internal/sealed"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// decryptable tries to decrypt every possible entry and state file in dir with ring. It returns
// the names of the files where it succeeded.
func decryptable(t *testing.T, cfg Config, ring *sealed.Keyring) (opened []string) {
	t.Helper()
	files, err := durabletest.Files(cfg.Dir)
	if err != nil {
		t.Fatal(err)
	}
	for path, data := range files {
		if strings.HasSuffix(path, ".state") {
			if r, err := sealed.NewReader(bytes.NewReader(data), ring, cfg.place()); err == nil {
				if _, err := io.Copy(io.Discard, r); err == nil {
					opened = append(opened, filepath.Base(path))
				}
			}
		}
		head := []byte{8, EntryFormatByte, 16}
		for at := bytes.Index(data, head); at >= 0; {
			if box := boxAt(data[at:]); box != nil {
				if _, err := sealed.Open(ring, cfg.Cluster, cfg.History, box); err == nil {
					opened = append(opened, filepath.Base(path))
				}
			}
			next := bytes.Index(data[at+1:], head)
			if next < 0 {
				break
			}
			at += 1 + next
		}
	}
	return opened
}

// EntryFormatByte is the encoded format number of an encrypted entry.
const EntryFormatByte = sealed.EntryFormat

// boxAt returns the encrypted entry at the start of data, or nil. The box is the last
// field, so the shortest prefix that contains one is the entry.
func boxAt(data []byte) []byte {
	for n := 40; n < min(len(data), 4<<10); n++ {
		var s logv1.Sealed
		if proto.Unmarshal(data[:n], &s) == nil && len(s.GetBox()) > 0 {
			return data[:n]
		}
	}
	return nil
}

func TestAfterARewriteThePreviousKeyDecryptsNothing(t *testing.T) {
	t.Parallel()
	m := &testMachine{}
	cfg := testConfig(t, m)
	former, err := sealed.KeyringFromProto(cfg.Ring.Proto())
	if err := errors.Join(err, Bootstrap(cfg, nil)); err != nil {
		t.Fatal(err)
	}
	r := mustOpen(t, cfg)
	stop := running(t, r)
	untilLeader(t, r)
	propose := func(n int) {
		for range n {
			if _, err := r.Propose(within(t, 10*time.Second), []byte("a line")); err != nil {
				t.Fatal(err)
			}
		}
	}
	propose(20)
	if n := len(decryptable(t, r.cfg, former)); n < 21 { // the entries and the first snapshot
		t.Fatalf("the previous key decrypts %d items before the rewrite, want at least 21", n)
	}
	key := make([]byte, sealed.KeyBytes)
	if err := r.RewriteLog(within(t, 10*time.Second), 2); !errors.Is(err, ErrCannotRewrite) {
		t.Errorf("rewrite for an inactive key: %v, want ErrNotYet", err)
	}
	if err := cfg.Ring.Add(2, sealed.NewSecret(key)); err != nil {
		t.Fatal(err)
	}
	cfg.Ring.RaiseActive(2)
	propose(3)
	if err := r.RewriteLog(within(t, 10*time.Second), 2); err != nil {
		t.Fatal(err)
	}
	if found := decryptable(t, r.cfg, former); len(found) > 0 {
		t.Errorf("the previous key still decrypts data in %q", found)
	}
	propose(3)
	if err := r.RewriteLog(within(t, 10*time.Second), 2); err != nil { // a second call has nothing to do
		t.Fatal(err)
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	cfg.Ring.Drop(func(uint32) bool { return false })
	again := &testMachine{}
	cfg.Machine = again
	r = mustOpen(t, cfg)
	running(t, r)
	untilLeader(t, r)
	propose(1)
	if n := again.len(); n != 27 {
		t.Errorf("%d lines after a restart with only the new key, want 27", n)
	}
}

func TestTheKeysOfALogAreCheckedWhileNewLeadersShortenIt(t *testing.T) {
	t.Parallel()
	manifest, err := proto.Marshal(&logv1.Manifest{Format: ManifestFormat, KeyId: 2})
	snap := &raftpb.Snapshot{Data: manifest, Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(5)), Term: new(uint64(1))}}
	l := &openLog{storage: raft.NewMemoryStorage()}
	if err := errors.Join(err, l.store(&Append{Snapshot: snap})); err != nil {
		t.Fatal(err)
	}
	tail := []*raftpb.Entry{{Index: new(uint64(6))}, {Index: new(uint64(7))}}
	var leaders sync.WaitGroup
	defer leaders.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	leaders.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if err := l.store(&Append{Entries: tail[:1+i%2]}); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 50_000 {
		if err := checkDataKey(l, snap, 2); err != nil {
			t.Fatal(err)
		}
	}
}

// observedMachine calls applied after each transaction.
type observedMachine struct {
	testMachine
	applied func()
}

func (m *observedMachine) Apply(index uint64, clock int64, txs [][]byte) []error {
	if len(txs) > 0 {
		defer m.applied()
	}
	return m.testMachine.Apply(index, clock, txs)
}

// Before a campaign, raft reads the entries that it takes for unapplied, and panics without them.
func TestARewriteKeepsEntriesUntilRaftKnowsThatTheyAreApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &observedMachine{}
		cfg := testConfig(t, m)
		if err := Bootstrap(cfg, nil); err != nil {
			t.Fatal(err)
		}
		r := mustOpen(t, cfg)
		held, release := make(chan struct{}), make(chan struct{})
		var known uint64
		m.applied = func() { // holds the step goroutine before it gets the report of this entry
			r.call(func(c *Core) { known = c.applied; close(held); <-release })
			<-held
		}
		running(t, r)
		untilLeader(t, r)
		if _, err := r.Propose(t.Context(), []byte("a line")); err != nil {
			t.Fatal(err)
		}
		<-held
		rewritten := make(chan error)
		go func() { rewritten <- r.RewriteLog(t.Context(), cfg.Ring.Active()) }()
		synctest.Wait()
		storage := r.disk.Load().storage
		if first, _ := storage.FirstIndex(); first > known+1 {
			t.Errorf("the log begins at %d, but raft knows only that %d is applied", first, known)
		}
		close(release)
		if err := <-rewritten; err != nil {
			t.Fatal(err)
		}
		if first, _ := storage.FirstIndex(); first != known+2 {
			t.Errorf("after the rewrite, the log begins at %d, want %d", first, known+2)
		}
	})
}

// TestAnEntryWaitsForItsMissingDataKey checks that an entry waits for its missing
// data key. Without its active key a member must not encrypt with the previous one.
func TestAnEntryWaitsForItsMissingDataKey(t *testing.T) {
	t.Parallel()
	m := &testMachine{}
	cfg := testConfig(t, m)
	if err := Bootstrap(cfg, nil); err != nil {
		t.Fatal(err)
	}
	if err := cfg.Ring.Add(2, sealed.NewSecret(bytes.Repeat([]byte{7}, sealed.KeyBytes))); err != nil {
		t.Fatal(err)
	}
	full := cfg.Ring.Proto()
	cfg.Ring.RaiseActive(2)
	r := mustOpen(t, cfg)
	stop := running(t, r)
	untilLeader(t, r)
	if _, err := r.Propose(within(t, 10*time.Second), []byte("under key 2")); err != nil {
		t.Fatal(err)
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	less, err := sealed.KeyringFromProto(&logv1.Keyring{Active: 1, Keys: full.GetKeys()[:1]})
	if err != nil {
		t.Fatal(err)
	}
	asked := make(chan struct{}, 100)
	again := &testMachine{}
	cfg.Ring, cfg.Machine = less, again
	cfg.MissingKey = func(context.Context) error {
		asked <- struct{}{}
		if len(asked) < 2 {
			return nil // no other member has it yet
		}
		return less.Add(2, sealed.NewSecret(full.GetKeys()[1].GetKey()))
	}
	r = mustOpen(t, cfg)
	less.RaiseActive(2)
	running(t, r)
	untilLeader(t, r)
	if _, err := r.Propose(within(t, 10*time.Second), []byte("after it")); err != nil || again.len() != 2 {
		t.Errorf("%d lines, %v; want 2", again.len(), err)
	}
	if len(asked) != 2 {
		t.Errorf("MissingKey was called %d times, want 2", len(asked))
	}
}
