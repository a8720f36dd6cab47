package statedir

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/consensus/disk"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const snapshots = "raft/snap"

var silent = slog.New(slog.DiscardHandler)

// Replay applies the newest snapshot and the committed entries of a manager's directory to an empty store, as a manager does at
// startup. It stops after the entry with the index last, and returns the index of the snapshot.
func Replay(t testing.TB, dir string, s *store.Store, last uint64) (first uint64) {
	t.Helper()
	log, found, err := disk.Open(filepath.Join(dir, "raft"), silent)
	must(t, err)
	defer func() { must(t, log.Close()) }()
	ring, cluster, history := openRing(t, dir), parseID(t, found.Meta.GetCluster()), parseID(t, found.Meta.GetHistory())
	applier := consensus.NewApplier(machine{s}, ring, cluster, history, &consensus.PendingProposals{})

	manifest, err := consensus.ParseManifest(found.Snapshot)
	must(t, err)
	file, err := log.OpenState(manifest)
	must(t, err)
	defer file.Close()
	plain, err := sealed.NewReader(file, ring, sealed.FileContext{Cluster: cluster, History: history, Purpose: "snapshot"})
	must(t, err)
	must(t, applier.Restore(found.Snapshot, plain))
	first = applier.Index()
	for _, e := range found.Entries {
		if e.GetIndex() > min(found.HardState.GetCommit(), last) {
			break
		}
		_, err := applier.Apply(e)
		must(t, err)
	}
	return first
}

// FirstSnapshot returns the snapshot that "ctl swarm init" wrote into a manager's directory, and that the daemon has deleted since.
func FirstSnapshot(t testing.TB, dir string) fs.FS {
	t.Helper()
	log, found, err := disk.Open(filepath.Join(dir, "raft"), silent)
	must(t, err)
	must(t, log.Close())
	meta, fresh := found.Meta, t.TempDir()
	must(t, consensus.Bootstrap(consensus.Config{
		Dir: fresh, RaftID: meta.GetRaftId(), Cluster: parseID(t, meta.GetCluster()), History: parseID(t, meta.GetHistory()), Node: parseID(t, meta.GetNode()),
		Ring: openRing(t, dir), Machine: machine{store.New()}, Log: silent,
	}, nil))
	return os.DirFS(filepath.Join(fresh, snapshots))
}

// ReplaceSnapshots gives a manager's directory other snapshots. With the first one, Replay applies every entry.
func ReplaceSnapshots(t testing.TB, dir string, others fs.FS) {
	t.Helper()
	dir = filepath.Join(dir, snapshots)
	must(t, errors.Join(os.RemoveAll(dir), os.CopyFS(dir, others)))
}

// Restore replaces the log in a manager's directory by one that begins with the state s, as "ctl swarm restore --force" does.
func Restore(t testing.TB, dir string, s *store.Store) {
	t.Helper()
	cluster, node, err := openKeys(t, dir).IDs()
	must(t, errors.Join(err, manager.Remove(dir)))
	log := manager.RaftLog{Dir: dir, RaftID: manager.NewRaftID(), Cluster: cluster, History: id.New(), Node: node, Ring: openRing(t, dir), Log: silent}
	_, err = manager.Restore(log, s, s.Snapshot().Node(node), s.Snapshot().MemberByNode(node).GetAddress())
	must(t, err)
}

// Unlock opens the keys of a manager with autolock, which must be locked. It stores the key-encryption key in clear, so that the other
// functions can open the directory.
func Unlock(t testing.TB, dir string, unlockKey sealed.Secret) {
	t.Helper()
	keys := openKeys(t, dir)
	must(t, keys.Unlock(unlockKey))
	must(t, os.WriteFile(filepath.Join(dir, "keys", "kek"), keys.KEK().Reveal(), 0o600))
}

// OpenJournal opens the journal in a node's directory, as its agent does at startup.
func OpenJournal(t testing.TB, dir string) (w *worker.Worker, node id.ID) {
	t.Helper()
	keys := openKeys(t, dir)
	cluster, node, err := keys.IDs()
	must(t, err)
	journal, err := worker.OpenJournal(openRoot(t, dir, "agent"), keys.KEK(), cluster, node)
	must(t, err)
	t.Cleanup(func() { must(t, journal.Close()) })
	w, err = worker.New(worker.Config{
		Cluster: cluster, Node: node, Runtime: exectest.NewHost().Runtime(cluster, node), Journal: journal,
		Report: func(id.ID, *modelv1.TaskStatus) {}, Log: silent,
	})
	must(t, err)
	return w, node
}

func openRoot(t testing.TB, dir, name string) *os.Root {
	t.Helper()
	root, err := os.OpenRoot(filepath.Join(dir, name))
	must(t, err)
	t.Cleanup(func() { must(t, root.Close()) })
	return root
}

func openKeys(t testing.TB, dir string) *keystore.Store {
	t.Helper()
	keys, err := keystore.Open(openRoot(t, dir, "keys"))
	must(t, err)
	return keys
}

func openRing(t testing.TB, dir string) *sealed.Keyring {
	t.Helper()
	kept, err := openKeys(t, dir).LoadRing()
	must(t, err)
	ring, err := sealed.KeyringFromProto(kept)
	must(t, err)
	return ring
}

// machine adapts the store to package consensus.
type machine struct{ *store.Store }

// Encode returns a function that writes the current state.
func (m machine) Encode() func(io.Writer) error { return m.Snapshot().Encode }

func parseID(t testing.TB, b []byte) id.ID {
	t.Helper()
	x, err := id.FromBytes(b)
	must(t, err)
	return x
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
