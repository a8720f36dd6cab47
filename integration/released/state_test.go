package released

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/integration/internal/statedir"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/backup/seal"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

func TestManagerDirectoryOpens(t *testing.T) {
	eachSwarm(t, func(r release) {
		m := replay(r, r.unpack("dev01"), math.MaxUint64)
		if m.first <= 1 {
			r.Errorf("replay started from the snapshot at index %d, want the newest", m.first)
		}
		r.sameState(m.store.Snapshot(), r.read("made", "log.state"))
	})
}

func TestLogReplaysToTheSameState(t *testing.T) {
	eachSwarm(t, func(r release) {
		m := r.replayAll()
		if !r.has("made", "first-snapshot", fmt.Sprintf("%016x-%016x.snap", 1, m.first)) {
			r.Errorf("replay started from the snapshot at index %d, want the first one", m.first)
		}
		r.sameState(m.store.Snapshot(), r.read("made", "log.state"))
	})
}

// TestOneLogCrossesAllLevels checks that the swarm "upgraded" is what the other tests take it for. Its backups have the levels 1 to 6,
// and its directory has a snapshot from before the last rise.
func TestOneLogCrossesAllLevels(t *testing.T) {
	t.Parallel()
	r := release{t, "testdata/upgraded"}
	var levels []uint32
	for _, name := range r.glob("state", "*.backup") {
		levels = append(levels, r.openBackup(name).Store.Snapshot().FeatureLevel())
	}
	if want := []uint32{1, 2, 3, 4, 5, 6}; !slices.Equal(levels, want) {
		t.Errorf("the backups have the levels %v, want %v", levels, want)
	}
	// This commit has no directory of its own.
	if writer := r.openBackup("swarm.backup").Manifest.GetVersion(); !strings.Contains(writer, "340b8e46") {
		t.Errorf("version %s has written the last backup, want commit 340b8e46", writer)
	}
	if level := replay(r, r.unpack("dev01"), 0).store.Snapshot().FeatureLevel(); level != 5 {
		t.Errorf("the newest snapshot has level %d, want 5", level)
	}
}

// TestALockedManagerUnlocks opens the directory of a manager with autolock, which has created the service "kept".
func TestALockedManagerUnlocks(t *testing.T) {
	t.Parallel()
	for level := 1; level <= 6; level++ {
		name := fmt.Sprint("level-", level)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, dir := release{t, "testdata/locked"}, t.TempDir()
			r.must(statedir.Unpack(dir, r.path(name+".tar.gz")))
			key, err := sealed.ParseUnlockKey(sealed.NewSecret(bytes.TrimSpace(r.read(name + ".key"))))
			r.must(err)
			statedir.Unlock(t, dir, key)

			swarm := replay(r, dir, math.MaxUint64).store.Snapshot()
			service := swarm.ServiceByName("kept")
			if service == nil || int(swarm.FeatureLevel()) != level {
				t.Fatalf("the swarm has level %d and the service %v, want level %d and a service", swarm.FeatureLevel(), service, level)
			}
			if journal, _ := statedir.OpenJournal(t, dir); journal.Running() != 1 {
				t.Errorf("the journal has %d running tasks, want 1", journal.Running())
			}
		})
	}
}

// sameState compares a state with one that the release encoded.
func (r release) sameState(s *store.Snapshot, want []byte) {
	r.Helper()
	if got := r.encode(s); !bytes.Equal(got, want) {
		r.Errorf("the state differs from the one that the release computed from the same log; first difference:\n%s", difference(records(r.T, want), records(r.T, got)))
	}
}

func (r release) encode(s *store.Snapshot) []byte {
	r.Helper()
	var state bytes.Buffer
	r.must(s.Encode(&state))
	return state.Bytes()
}

// records returns the records of an encoded state.
func records(t *testing.T, state []byte) (all []*logv1.Record) {
	t.Helper()
	for r := bytes.NewReader(state); r.Len() > 0; {
		record := &logv1.Record{}
		if err := protodelim.UnmarshalFrom(r, record); err != nil {
			t.Fatal(err)
		}
		all = append(all, record)
	}
	return all
}

func difference(want, got []*logv1.Record) string {
	for i := range max(len(want), len(got)) {
		switch {
		case i >= len(got):
			return "missing: " + prototext.Format(want[i])
		case i >= len(want):
			return "added: " + prototext.Format(got[i])
		case !proto.Equal(want[i], got[i]):
			return "released: " + prototext.Format(want[i]) + "\ntoday: " + prototext.Format(got[i])
		}
	}
	return "the same records in another encoding"
}

// TestBackupOpens compares the state in each backup with the one that follows from the log. The released program has written the
// checksum of its own encoding into the backup.
func TestBackupOpens(t *testing.T) {
	eachSwarm(t, func(r release) {
		for _, name := range r.glob("state", "*.backup") {
			image := r.openBackup(name)
			if faults := image.Check(r.savedAt()); len(faults) > 0 {
				r.Errorf("%s has faults: %q", name, faults)
			}
			state := r.encode(image.Store.Snapshot())
			if sum := sha256.Sum256(state); !bytes.Equal(sum[:], image.Manifest.GetSha256()) {
				r.Errorf("%s: the state has other bytes than version %s wrote", name, image.Manifest.GetVersion())
			}
			r.sameState(r.replayUntil(image.Manifest.GetIndex()).store.Snapshot(), state)
		}
	})
}

// decrypted has a function that returns the plaintext for the path of each backup, because a passphrase costs a second.
var decrypted sync.Map

// openBackup opens a released backup with its key or its passphrase.
func (r release) openBackup(name string) *backup.Image {
	r.Helper()
	once, _ := decrypted.LoadOrStore(r.path("state", name), sync.OnceValue(func() []byte { return r.decrypt(name) }))
	image, err := backup.Read(bytes.NewReader(once.(func() []byte)()))
	r.must(err)
	return image
}

func (r release) decrypt(name string) []byte {
	r.Helper()
	var key seal.Key
	var err error
	if r.has("state", "swarm.key") {
		key, err = seal.Identities(r.read("state", "swarm.key"))
	} else {
		key, err = seal.Passphrase(sealed.NewSecret(bytes.TrimSpace(r.read("state", "passphrase"))))
	}
	r.must(err)
	stream, err := key.Decrypt(bytes.NewReader(r.read("state", name)))
	r.must(err)
	plain, err := io.ReadAll(stream)
	r.must(err)
	return plain
}

// TestAuditExportVerifies runs "ctl audit verify" on each released export.
func TestAuditExportVerifies(t *testing.T) {
	t.Parallel()
	exports, err := filepath.Glob("testdata/*/state/audit-export.jsonl")
	if err != nil || len(exports) == 0 {
		t.Fatalf("audit exports: %q, %v; want one", exports, err)
	}
	for _, file := range exports {
		r := release{t, filepath.Dir(filepath.Dir(file))}
		lines := slices.Collect(strings.Lines(string(r.read("state", "audit-export.jsonl"))))
		result := clitest.RunWithoutDaemon(t, iostreams.Streams{}, "audit", "verify", file)
		t.Logf("%s", result.Out)
		if result.Code != 0 || len(lines) < 3 {
			t.Errorf("ctl audit verify %s, with %d lines: exit code %d: %s", file, len(lines), result.Code, result.Err)
		}
	}
}
