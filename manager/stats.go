package manager

import (
	"slices"
	"time"

	"github.com/skep-project/skep/ca/external"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/manager/auditor"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/keys/rootca"
	"github.com/skep-project/skep/manager/stats"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Stats contains the counters of a manager since it was opened, and the size of its
// state.
type Stats struct {
	Raft     consensus.Stats
	Counters stats.Totals
	Objects  stats.ObjectCounts
	// Reachable is the number of other members that respond to this manager. Lag is the
	// number of committed entries that the slowest member lacks; only the leader sets it.
	Reachable int
	Lag       uint64
	// StateDifferences counts comparisons in which a manager's state differed.
	StateDifferences uint64
	// External counts the requests to external CAs.
	External external.Stats
	// Audit describes the audit trail and its recorder.
	Audit AuditStats
	// NodeFaults has the faults of all nodes.
	NodeFaults []stats.NodeFault
	// LevelObstacles has the published ports that the next feature level would close.
	LevelObstacles []stats.LevelObstacle
	// BackupInterval and BackupAge describe the scheduled backups; both are 0 without a schedule. BackupFailures counts the
	// attempts that have failed since the last one.
	BackupInterval, BackupAge time.Duration
	BackupFailures            uint32
	// RootRotation is the rotation of the root CA that is in progress, or nil.
	RootRotation *controlv1.RotationView
	// IssuerKeyAges has the age of the keys that the leader has fetched, by the name of the issuer.
	IssuerKeyAges map[string]time.Duration
	// Logins is the number of users who have logged in.
	Logins int
}

// AuditStats contains the size of the audit trail and the counters of its recorder.
type AuditStats struct {
	// Last is the number of the newest record. Records and Bytes are the size of the
	// trail.
	Last           uint64
	Records, Bytes int
	Recorder       auditor.Stats
}

// countingMachine is a state machine that counts and times the entries it applies.
type countingMachine struct {
	machine
	counters *stats.Counters
}

// Apply changes the state by one entry.
func (c countingMachine) Apply(index uint64, clock int64, txs [][]byte) []error {
	begin := time.Now()
	errs := c.machine.Apply(index, clock, txs)
	c.counters.Apply(time.Since(begin), len(txs), errs)
	return errs
}

// Stats returns the counters. It does not block on disks or peers.
func (m *Manager) Stats() Stats {
	out := Stats{Raft: m.raft.Stats(), Counters: m.counters.Read(), Objects: stats.CountObjects(m.store.Snapshot(), time.Now())}
	out.External, out.StateDifferences = m.externalCA.Stats(), m.components.replicas.Differences()
	snap := m.store.Snapshot()
	out.BackupInterval, out.BackupAge = clusterspec.BackupInterval(snap.Cluster()), clusterspec.BackupAge(snap.Cluster(), snap.Now())
	out.NodeFaults = stats.NodeFaults(snap, time.Now(), group{raftAdapter: raftAdapter{m}}.Reachability)
	out.LevelObstacles = stats.LevelObstacles(snap)
	out.BackupFailures = snap.Cluster().GetBackups().GetFailures()
	out.RootRotation, out.Logins, out.IssuerKeyAges = rootca.View(snap).GetRotation(), snap.CountLogins(), map[string]time.Duration{}
	for i := range snap.Issuers() {
		if i.GetFetched() != nil {
			out.IssuerKeyAges[i.GetSpec().GetName()] = time.Since(time.Unix(0, i.GetFetched().GetAt()))
		}
	}
	trail := snap.Trail()
	out.Audit = AuditStats{Last: trail.Last(), Records: trail.Len(), Bytes: trail.Bytes(), Recorder: m.auditRecorder.Stats()}
	s, a := out.Raft.Status, raftAdapter{m}
	for _, v := range slices.Concat(s.Voters, s.Learners) {
		if v != s.RaftID && a.responds(v) {
			out.Reachable++
		}
	}
	for id, p := range s.Progress {
		if id != s.RaftID && p.Match < s.Committed {
			out.Lag = max(out.Lag, s.Committed-p.Match)
		}
	}
	return out
}

// RaftStats returns only the counters of consensus, without reading the state, for health
// checks.
func (m *Manager) RaftStats() consensus.Stats { return m.raft.Stats() }
