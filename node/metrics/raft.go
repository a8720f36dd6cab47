package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/manager"
)

var raftMetrics = []metric{
	gauge("raft_term", "Current raft term of this manager.", ofManager(func(m *manager.Stats) float64 { return float64(m.Raft.Status.Term) })),
	gauge("raft_is_leader", "1 while this manager is the leader.", ofManager(func(m *manager.Stats) float64 { return boolValue(m.Raft.Status.Leading) })),
	gauge("raft_has_leader", "1 while this manager knows a leader.", ofManager(func(m *manager.Stats) float64 { return boolValue(m.Raft.Status.Leader != 0) })),
	gauge("raft_in_contact", "1 while this manager has quorum contact.", ofManager(func(m *manager.Stats) float64 { return boolValue(m.Raft.Status.InContact) })),
	counter("raft_leader_changes_total", "Leader changes that this manager observed.", ofManager(func(m *manager.Stats) float64 { return float64(m.Raft.LeaderChanges) })),
	counter("raft_elections_begun_total", "Elections that this manager started since it opened its log.", ofManager(func(m *manager.Stats) float64 {
		return float64(m.Raft.Status.Elections)
	})),
	gauge("raft_voters", "Managers that vote.", ofManager(func(m *manager.Stats) float64 { return float64(len(m.Raft.Status.Voters)) })),
	gauge("raft_learners", "Managers that follow the log and do not vote yet.", ofManager(func(m *manager.Stats) float64 {
		return float64(len(m.Raft.Status.Learners))
	})),
	gauge("raft_peers_reachable", "Other managers that this manager can reach.", ofManager(func(m *manager.Stats) float64 { return float64(m.Reachable) })),
	gauge("raft_peer_lag_entries", "Entries that the slowest other manager is behind; only on the leader.", func(f *Sample, send emit) {
		if f.Manager != nil && f.Manager.Raft.Status.Leading {
			send(float64(f.Manager.Lag))
		}
	}),
	gauge("raft_committed_index", "Index of the newest entry known to be committed.", ofManager(func(m *manager.Stats) float64 { return float64(m.Raft.Status.Committed) })),
	gauge("raft_applied_index", "Index of the newest entry applied here.", ofManager(func(m *manager.Stats) float64 { return float64(m.Raft.Status.Applied) })),
	gauge("raft_log_writable", "1 while this manager can write its log.", ofManager(func(m *manager.Stats) float64 { return boolValue(m.Raft.Status.Failed == nil) })),
	gauge("raft_log_free_bytes", "Free space of the file system that holds the log.", func(f *Sample, send emit) {
		if f.Manager != nil && f.Manager.Raft.Free > 0 {
			send(float64(f.Manager.Raft.Free))
		}
	}),
	histogram("raft_fsync_duration_seconds", "Duration of each write of entries, with fsync.", readManager(func(m *manager.Stats) *meter.Histogram { return &m.Raft.Fsync })),
	histogram("raft_fsync_entries", "Entries per write.", readManager(func(m *manager.Stats) *meter.Histogram { return &m.Raft.EntriesPerWrite })),
	gauge("raft_appends_waiting", "Append operations that wait for the log.", ofManager(func(m *manager.Stats) float64 { return float64(m.Raft.Appends) })),
	gauge("raft_applies_waiting", "Apply operations that wait.", ofManager(func(m *manager.Stats) float64 { return float64(m.Raft.Applies) })),
	gauge("raft_proposals_waiting", "Transactions that wait for a log entry.", ofManager(func(m *manager.Stats) float64 { return float64(m.Raft.Status.Waiting) })),
	values(prometheus.CounterValue, "raft_proposals_total", "Transactions that this manager proposed, by result.", []string{"result"},
		perLabel(func(m *manager.Stats) map[string]uint64 { return m.Counters.Proposals })),
	histogram("raft_propose_duration_seconds", "Time from a proposal until this manager applied it.", readManager(func(m *manager.Stats) *meter.Histogram { return &m.Counters.Propose })),
	histogram("raft_snapshot_duration_seconds", "Duration of snapshots.", readManager(func(m *manager.Stats) *meter.Histogram { return &m.Raft.Snapshots })),
	counter("raft_snapshot_failures_total", "Failed snapshots.", ofManager(func(m *manager.Stats) float64 { return float64(m.Raft.FailedSnapshots) })),
	counter("raft_state_differences_total", "Times the state of a manager was found to differ from the leader's: its own on a follower, that of others on the leader.",
		ofManager(func(m *manager.Stats) float64 { return float64(m.StateDifferences) })),
	gauge("raft_snapshot_bytes", "Size of the newest snapshot taken here; 0 before the first.", ofManager(func(m *manager.Stats) float64 {
		return float64(m.Raft.SnapshotBytes)
	})),
}

func ofManager(read func(*manager.Stats) float64) func(*Sample, emit) {
	return func(s *Sample, send emit) {
		if s.Manager != nil {
			send(read(s.Manager))
		}
	}
}

func readManager(read func(*manager.Stats) *meter.Histogram) func(*Sample) *meter.Histogram {
	return func(s *Sample) *meter.Histogram {
		if s.Manager == nil {
			return nil
		}
		return read(s.Manager)
	}
}

// perLabel emits one value for each key of the map.
func perLabel[N int | uint64](read func(*manager.Stats) map[string]N) func(*Sample, emit) {
	return func(s *Sample, send emit) {
		if s.Manager == nil {
			return
		}
		for key, n := range read(s.Manager) {
			send(float64(n), key)
		}
	}
}
