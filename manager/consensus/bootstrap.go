package consensus

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/consensus/disk"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"
)

const (
	dirName = "raft"     // the member's directory in Config.Dir
	newName = "raft.new" // a directory that is being created
	oldName = "raft.old" // the directory that a forced new cluster replaced, kept until that cluster runs
)

// Exists reports whether dir, a Config.Dir, contains a member's directory.
func Exists(dir string) bool { return disk.Exists(filepath.Join(dir, dirName)) }

// NewRaftID returns a random member id of 64 bits. It is never 0 or an id that raft
// reserves.
func NewRaftID() uint64 {
	for {
		if x := random(); x != 0 && x < ^uint64(0)-8 {
			return x
		}
	}
}

// Bootstrap creates the directory of the only voter of a new cluster. If first is not
// nil, the member applies it when it runs. The Machine must be empty and stays empty.
func Bootstrap(cfg Config, first *logv1.Transaction) error {
	cfg, err := cfg.named()
	if err != nil {
		return err
	}
	const term, index = 1, 1
	var entries []*raftpb.Entry
	if first != nil {
		data, err := firstEntry(cfg, first, term)
		if err != nil {
			return fmt.Errorf("create the first entry: %w", err)
		}
		entries = []*raftpb.Entry{{Term: new(uint64(term)), Index: new(uint64(index + 1)), Type: raftpb.EntryNormal.Enum(), Data: data}}
	}
	m := &logv1.Manifest{Format: ManifestFormat, Cluster: cfg.Cluster.Bytes(), History: cfg.History.Bytes()}
	hs := &raftpb.HardState{Term: new(uint64(term)), Vote: new(cfg.RaftID), Commit: new(uint64(index + len(entries)))}
	err = create(cfg, func(l *disk.Log) error {
		if err := seed(cfg, l, m, term, index, cfg.Machine.Encode()); err != nil {
			return err
		}
		return l.Save(hs, entries)
	})
	if err != nil {
		return err
	}
	return publish(cfg, false)
}

func firstEntry(cfg Config, first *logv1.Transaction, term uint64) ([]byte, error) {
	tx, err := proto.Marshal(first)
	if err != nil {
		return nil, err
	}
	sealer, err := sealed.NewTermSealer(cfg.Ring, cfg.Cluster, cfg.History, term, cfg.RaftID, rand.Reader)
	if err != nil {
		return nil, err
	}
	return sealer.Seal(&logv1.Entry{Sequence: 1, Clock: time.Now().UnixNano(), Transactions: [][]byte{tx}})
}

// BootstrapFrom creates the directory of the only voter of a new cluster from existing state. The
// Machine holds this state. Plant applies txs to it at index, which must be higher than
// the state's own. cfg.History must be new. Do not use the Machine afterwards.
func BootstrapFrom(cfg Config, index uint64, txs [][]byte) error {
	cfg, err := cfg.named()
	if err != nil {
		return err
	}
	if err := errors.Join(cfg.Machine.Apply(index, time.Now().UnixNano(), txs)...); err != nil {
		return fmt.Errorf("bootstrap a cluster: apply the first entry: %w", err)
	}
	const term = 1
	m := &logv1.Manifest{Format: ManifestFormat, Cluster: cfg.Cluster.Bytes(), History: cfg.History.Bytes()}
	err = create(cfg, func(l *disk.Log) error {
		if err := seed(cfg, l, m, term, index, cfg.Machine.Encode()); err != nil {
			return err
		}
		return l.Save(&raftpb.HardState{Term: new(uint64(term)), Vote: new(uint64(0)), Commit: new(index)}, nil)
	})
	if err != nil {
		return err
	}
	return publish(cfg, false)
}

// JoinDir creates the directory of an empty learner. The leader contacts the learner
// after it is added to the group. SetPeer sets the addresses of its peers.
func JoinDir(cfg Config) error {
	cfg, err := cfg.named()
	if err != nil {
		return err
	}
	if err := create(cfg, func(*disk.Log) error { return nil }); err != nil {
		return err
	}
	return publish(cfg, false)
}

// indexesPerSecond is more than the number of entries that a cluster can write in a second.
const indexesPerSecond = 1 << 20

// HistoryGap is the least distance between the last known index of a history and the first
// index of the next one if the clock is wrong. Lost members may have applied entries after the
// last known index. A cluster that writes 10,000 entries a second needs three years for this gap.
const HistoryGap = 1 << 40

// FirstIndex returns the first index of a history that begins now from a state at the index last.
//
// It counts from the Unix time. So no index, and no fencing token derived from one, is used
// twice, also if several histories begin one after the other from the same backup. If the clock
// is behind the indexes, only the gap to last remains.
func FirstIndex(last uint64, now time.Time) uint64 {
	if byTime := uint64(max(0, now.Unix())) * indexesPerSecond; byTime > last {
		return byTime
	}
	return last + HistoryGap
}

// ForceNew creates a new cluster from this member's data, without the other members.
//
// It replays the log into the Machine, including entries that are not known to be
// committed. Then it applies the transactions that edit returns, at the [FirstIndex] of the new
// history, and writes a directory with cfg.RaftID as the only voter. cfg.RaftID and
// cfg.History must be new. The new directory replaces the old one atomically; the old one
// stays as "raft.old" until the new cluster runs. The Machine must be empty. Do not use
// it afterwards.
func ForceNew(cfg Config, edit func(index uint64) ([][]byte, error)) error {
	cfg, err := cfg.named()
	if err != nil {
		return err
	}
	applier, term, err := replay(cfg)
	if err != nil {
		return fmt.Errorf("force a new cluster: %w", err)
	}
	index := FirstIndex(applier.Index(), time.Now())
	txs, err := edit(index)
	if err != nil {
		return fmt.Errorf("force a new cluster: %w", err)
	}
	if err := errors.Join(cfg.Machine.Apply(index, time.Now().UnixNano(), txs)...); err != nil {
		return fmt.Errorf("force a new cluster: apply the first entry: %w", err)
	}
	m := applier.Manifest(cfg.Cluster, cfg.History)
	term++
	err = create(cfg, func(l *disk.Log) error {
		if err := seed(cfg, l, m, term, index, cfg.Machine.Encode()); err != nil {
			return err
		}
		return l.Save(&raftpb.HardState{Term: new(term), Vote: new(uint64(0)), Commit: new(index)}, nil)
	})
	if err != nil {
		return err
	}
	return publish(cfg, true)
}

// replay applies everything in the current directory and returns the Applier and the
// highest term.
func replay(cfg Config) (*Applier, uint64, error) {
	l, st, err := disk.Open(filepath.Join(cfg.Dir, dirName), cfg.Log)
	if err != nil {
		return nil, 0, err
	}
	old := cfg
	err1, err2 := error(nil), error(nil)
	old.Cluster, err1 = id.FromBytes(st.Meta.GetCluster())
	old.History, err2 = id.FromBytes(st.Meta.GetHistory())
	err = errors.Join(err1, err2,
		checkf(old.Cluster == cfg.Cluster, "log belongs to cluster %s, not %s", old.Cluster, cfg.Cluster),
		checkf(old.History != cfg.History, "history id %s must be new", cfg.History),
		checkf(st.Meta.GetRaftId() != cfg.RaftID, "raft id %016x must be new", cfg.RaftID),
		checkf(st.Snapshot != nil, "this manager never received the cluster's state"))
	if err != nil {
		return nil, 0, errors.Join(err, l.Close())
	}
	r := &Runner{cfg: old, applier: NewApplier(cfg.Machine, cfg.Ring, old.Cluster, old.History, &PendingProposals{})}
	err = r.restoreFrom(l, st.Snapshot)
	term := st.HardState.GetTerm()
	for _, e := range st.Entries {
		if err == nil {
			_, err = r.applier.Apply(e)
			term = max(term, e.GetTerm())
		}
	}
	return r.applier, term, errors.Join(err, l.Close())
}

// seed writes the first snapshot of a directory, with this member as the only voter.
func seed(cfg Config, l *disk.Log, m *logv1.Manifest, term, index uint64, write func(io.Writer) error) error {
	if err := writeState(l, cfg.Ring, cfg.place(), m, term, index, write); err != nil {
		return err
	}
	data, err := proto.Marshal(m)
	if err != nil {
		return fmt.Errorf("encode manifest: %w", err)
	}
	return l.SaveSnapshot(&raftpb.Snapshot{Data: data, Metadata: &raftpb.SnapshotMetadata{
		Index: new(index), Term: new(term),
		ConfState: &raftpb.ConfState{Voters: []uint64{cfg.RaftID}, AutoLeave: new(false)},
	}})
}

// create creates the directory under its temporary name.
func create(cfg Config, fill func(*disk.Log) error) error {
	dir := filepath.Join(cfg.Dir, newName)
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("create log: %w", err)
	}
	l, err := disk.Create(dir, &logv1.WALMetadata{
		Format: disk.Format, Cluster: cfg.Cluster.Bytes(), History: cfg.History.Bytes(), Node: cfg.Node.Bytes(), RaftId: cfg.RaftID,
	})
	if err != nil {
		return err
	}
	return errors.Join(fill(l), l.Close())
}

// publish renames the new directory to its final name. If a directory with that name
// exists, publish exchanges the two atomically if swap is set, and fails otherwise.
func publish(cfg Config, swap bool) error {
	root, err := os.OpenRoot(cfg.Dir)
	if err != nil {
		return fmt.Errorf("create log: %w", err)
	}
	path := func(name string) string { return filepath.Join(cfg.Dir, name) }
	switch _, err = root.Lstat(dirName); {
	case err == nil && !swap:
		err = fmt.Errorf("create log: %s already exists; leave the cluster first: %w", path(dirName), errdefs.ErrAlreadyExists)
	case err == nil:
		if err = os.RemoveAll(path(oldName)); err == nil {
			err = unix.Renameat2(unix.AT_FDCWD, path(newName), unix.AT_FDCWD, path(dirName), unix.RENAME_EXCHANGE)
		}
		if err == nil {
			err = root.Rename(newName, oldName)
		}
	default:
		err = root.Rename(newName, dirName)
	}
	return errors.Join(err, durable.SyncDir(root), root.Close())
}

// Wipe deletes a member's log, snapshots and replaced directories. A demoted manager must
// keep none of them (see "Rollback detection" in ordering-rules.md).
func Wipe(dir string) error {
	var err error
	for _, name := range []string{dirName, newName, oldName} {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, name)))
	}
	return err
}
