package manager

import (
	"context"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/backup/seal"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// quorumWait limits the wait for a quorum's confirmation that this replica contains
// everything committed before the backup.
const quorumWait = 2500 * time.Millisecond

// Backup writes the complete state to w, unencrypted and with all keys. The backup
// contains everything committed before the call; if stale is true, it contains only what
// this manager has applied. Writes continue during the backup.
func (m *Manager) Backup(ctx context.Context, w io.Writer, stale bool) error {
	if !stale {
		if err := m.awaitCommitted(ctx); err != nil {
			return err
		}
	}
	_, err := backup.Write(w, m.store.Snapshot(), backup.About{Node: m.cfg.Node, At: time.Now(), Stale: stale})
	return err
}

// awaitCommitted returns when this replica contains everything that was committed before the call.
func (m *Manager) awaitCommitted(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, quorumWait)
	defer stop()
	return raftAdapter{m}.Barrier(ctx)
}

// SaveBackup passes a scheduled backup to a destination, and returns its size.
func (m *Manager) SaveBackup(ctx context.Context, to backup.Destination) (size uint64, err error) {
	if err := m.awaitCommitted(ctx); err != nil {
		return 0, err
	}
	return to.Save(ctx, m.store.Snapshot(), backup.About{Node: m.cfg.Node, At: time.Now()})
}

// backupScheduler returns the scheduler of this manager. It reaches the others through their agents, because the command
// belongs to the daemon.
func (m *Manager) backupScheduler() backup.Scheduler {
	ask := func(ctx context.Context, node id.ID, req *dispatchv1.SaveBackupRequest) (*dispatchv1.SaveBackupResponse, error) {
		resp := &dispatchv1.SaveBackupResponse{}
		return resp, m.components.streams.Call(ctx, node, dispatchv1.StreamKind_STREAM_KIND_SAVE_BACKUP, req, resp)
	}
	return backup.Scheduler{DB: m.db, Self: m.cfg.Node, Ask: ask, Log: m.cfg.Log}
}

// checkRecipients returns an error unless backups can be encrypted for the keys.
func checkRecipients(keys []string) error {
	_, err := seal.ToKeys(keys...)
	return err
}

// Restore creates a raft log with the state in s. The cluster gets a new history and
// keeps its ids, tokens, services and root CA. self is the record of l.Node, the only
// manager. All other nodes become workers in state Unknown. Restore returns the first
// index of the log. The caller must not use s afterwards.
func Restore(l RaftLog, s *store.Store, self *modelv1.Node, address string) (uint64, error) {
	snap := s.Snapshot()
	began := consensus.FirstIndex(snap.Index(), time.Now())
	cluster := proto.CloneOf(snap.Cluster())
	backup.PauseUploads(cluster, snap.Now())
	txs, err := encodeTransaction(l.Initiator, append(newClusterOperations(snap, cluster, l, address, self), markNodesUnknown(snap, l, snap.Now())...))
	if err != nil {
		return 0, err
	}
	return began, consensus.BootstrapFrom(l.config(s), began, txs)
}

// markNodesUnknown sets the state of other nodes to Unknown, because the backup contains the
// states of an earlier time. Nodes that were Down stay Down.
func markNodesUnknown(snap *store.Snapshot, l RaftLog, now time.Time) []*logv1.Operation {
	var ops []*logv1.Operation
	for n := range snap.Nodes() {
		if n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN || string(n.GetId()) == string(l.Node.Bytes()) {
			continue
		}
		status := &modelv1.NodeStatus{}
		if n.GetStatus() != nil {
			status = proto.CloneOf(n.GetStatus())
		}
		status.State, status.Message = modelv1.NodeState_NODE_STATE_UNKNOWN, "no contact since the swarm was restored from a backup"
		status.LostSince, status.Farewell = now.UnixNano(), modelv1.Farewell_FAREWELL_UNSPECIFIED
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: n.GetId(), Status: status}}})
	}
	return ops
}
