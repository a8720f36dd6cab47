package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/manager"
	"github.com/skep-project/skep/manager/stats"
)

// clusterMetrics are the metrics of a manager's replica. They are equal on all managers
// that are up to date.
var clusterMetrics = []metric{
	values(prometheus.GaugeValue, "store_objects", "Objects of the replicated state.", []string{"table"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.Objects })),
	values(prometheus.CounterValue, "store_transactions_total", "Transactions that this manager applied, by result.", []string{"result"},
		perLabel(func(m *manager.Stats) map[string]uint64 {
			return map[string]uint64{
				"applied": m.Counters.Transactions["applied"], "conflict": m.Counters.Transactions["conflict"],
				"answered": m.Counters.Transactions["answered"], "refused": m.Counters.Transactions["refused"],
			}
		})),
	histogram("store_apply_duration_seconds", "Time to apply one log entry to the state.", readManager(func(m *manager.Stats) *meter.Histogram { return &m.Counters.Apply })),
	values(prometheus.GaugeValue, "cluster_tasks", "Tasks of the swarm by observed state; tasks of lost nodes are unknown.", []string{"state"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.Tasks })),
	values(prometheus.GaugeValue, "cluster_missing_tasks", "Tasks that a service needs and that do not run; absent for other services and for jobs.", []string{"service"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.MissingTasks })),
	values(prometheus.GaugeValue, "cluster_service_down", "1 for a service that needs tasks and has no running one, apart from short runs in a crash loop; absent for other services and for jobs.", []string{"service"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.DownServices })),
	values(prometheus.GaugeValue, "cluster_loopback_tasks", "Running tasks whose published port answers only on loopback; absent for other services.", []string{"service"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.LoopbackTasks })),
	values(prometheus.GaugeValue, "cluster_withdrawn_tasks", "Tasks that fail their health check and keep running without connections; absent for other services.", []string{"service"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.WithdrawnTasks })),
	values(prometheus.GaugeValue, "cluster_floating_address_failing", "1 for a floating address without a ready holder, or whose holder refuses a host port of running tasks; absent for other addresses.", []string{"address"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.FailingAddresses })),
	values(prometheus.GaugeValue, "cluster_canary_age_seconds", "Time since the start of an update that needs a promotion; absent for other services.", []string{"service"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.CanaryAges })),
	values(prometheus.GaugeValue, "job_last_success_seconds", "Unix time at which the last completed run of a scheduled job ended; 0 without one.", []string{"service"},
		perJob(func(j stats.ScheduledJob) float64 { return unixSeconds(j.LastSuccess) })),
	values(prometheus.GaugeValue, "job_missed_runs", "Scheduled times of a job since its last completed run, up to 100.", []string{"service"},
		perJob(func(j stats.ScheduledJob) float64 { return float64(j.MissedRuns) })),
	gauge("cluster_untrusted_services", "Services with an image that the rules for images do not trust.", ofManager(func(m *manager.Stats) float64 { return float64(m.Objects.UntrustedServices) })),
	values(prometheus.GaugeValue, "cluster_nodes", "Nodes of the swarm by state.", []string{"state"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.Nodes })),
	values(prometheus.GaugeValue, "cluster_node_sick", "1 for a node that cannot observe, start or stop tasks; the cause is disk, runtime, shim or container.", []string{"node", "cause"},
		func(f *Sample, send emit) {
			if f.Manager == nil {
				return
			}
			for name, cause := range f.Manager.Objects.SickNodes {
				send(1, name, cause)
			}
		}),
	values(prometheus.GaugeValue, "cluster_node_fault", "1 for each fault of a node; the severity is info, warning or critical.", []string{"node", "code", "severity"},
		func(f *Sample, send emit) {
			if f.Manager == nil {
				return
			}
			for _, fault := range f.Manager.NodeFaults {
				send(1, fault.Node, string(fault.Code), fault.Severity.String())
			}
		}),
	values(prometheus.GaugeValue, "cluster_feature_level_obstacle", "1 for each reason why the next feature level would close published ports of a node.", []string{"node", "reason"},
		func(f *Sample, send emit) {
			if f.Manager == nil {
				return
			}
			for _, o := range f.Manager.LevelObstacles {
				send(1, o.Node, o.Reason)
			}
		}),
	values(prometheus.GaugeValue, "cluster_nodes_availability", "Nodes of the swarm by availability.", []string{"availability"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.Availability })),
	values(prometheus.GaugeValue, "cluster_certificates", "Certificates of nodes by state: good, late (renewal overdue) or expired.", []string{"state"},
		perLabel(func(m *manager.Stats) map[string]int { return m.Objects.Certificates })),
	gauge("cluster_soonest_certificate_expiry_timestamp_seconds", "Earliest expiry of all node certificates.", func(f *Sample, send emit) {
		if f.Manager != nil && !f.Manager.Objects.NextExpiry.IsZero() {
			send(unixSeconds(f.Manager.Objects.NextExpiry))
		}
	}),
	gauge("backup_interval_seconds", "Time between two scheduled backups; 0 without a schedule.", ofManager(func(m *manager.Stats) float64 { return m.BackupInterval.Seconds() })),
	gauge("backup_age_seconds", "Age of the last scheduled backup, or of the schedule if none was saved; 0 without a schedule.",
		ofManager(func(m *manager.Stats) float64 { return m.BackupAge.Seconds() })),
	gauge("backup_failed_attempts", "Attempts that have failed since the last scheduled backup.", ofManager(func(m *manager.Stats) float64 { return float64(m.BackupFailures) })),
	values(prometheus.GaugeValue, "ca_rotation_waiting_since_timestamp_seconds", "Start of the root rotation, for the first 20 nodes and users for which it waits.", []string{"kind", "name"}, rootStragglers),
	gauge("logins", "People and jobs that are logged in.", ofManager(func(m *manager.Stats) float64 { return float64(m.Logins) })),
	values(prometheus.GaugeValue, "issuer_keys_age_seconds", "Time since the leader fetched the keys of an issuer; absent for given keys.", []string{"issuer"}, func(f *Sample, send emit) {
		if f.Manager == nil {
			return
		}
		for name, age := range f.Manager.IssuerKeyAges {
			send(age.Seconds(), name)
		}
	}),
}

// perJob returns the reader of a value that each scheduled job has.
func perJob(read func(stats.ScheduledJob) float64) func(*Sample, emit) {
	return func(f *Sample, send emit) {
		if f.Manager == nil {
			return
		}
		for name, job := range f.Manager.Objects.ScheduledJobs {
			send(read(job), name)
		}
	}
}

// maxStragglers limits the series of rootStragglers. Further nodes and users appear when the first ones have renewed.
const maxStragglers = 20

func rootStragglers(f *Sample, send emit) {
	if f.Manager == nil {
		return
	}
	sent := map[[2]string]bool{} // nodes can have the same name
	for _, s := range f.Manager.RootRotation.GetStragglers() {
		labels := [2]string{"node", s.GetName()}
		if len(s.GetUser()) > 0 {
			labels[0] = "user"
		}
		if !sent[labels] && len(sent) < maxStragglers {
			sent[labels] = true
			send(unixSeconds(time.Unix(0, f.Manager.RootRotation.GetStartedAt())), labels[:]...)
		}
	}
}

// managerMetrics are the metrics of a manager's work for nodes and, on the leader, for the
// cluster.
var managerMetrics = []metric{
	gauge("dispatch_sessions", "Open sessions of nodes with this manager.", ofManager(func(m *manager.Stats) float64 { return float64(m.Counters.Sessions) })),
	counter("dispatch_heartbeats_total", "Heartbeats received over sessions.", ofManager(func(m *manager.Stats) float64 { return float64(m.Counters.Heartbeats) })),
	histogram("dispatch_beat_confirmation_seconds", "Time from receiving a heartbeat to the leader's confirmation.",
		readManager(func(m *manager.Stats) *meter.Histogram { return &m.Counters.Confirmed })),
	counter("dispatch_messages_total", "Messages sent over sessions.", ofManager(func(m *manager.Stats) float64 { return float64(m.Counters.Messages) })),
	counter("dispatch_assignments_total", "Task assignments added or removed over sessions; a new session sends all tasks of its node.",
		ofManager(func(m *manager.Stats) float64 { return float64(m.Counters.Assignments) })),
	counter("dispatch_reports_total", "Task states that nodes reported over sessions, with repeats.", ofManager(func(m *manager.Stats) float64 { return float64(m.Counters.Reports) })),
	histogram("reconcile_round_duration_seconds", "Duration of rounds that planned something, from the snapshot to the last commit.",
		readManager(func(m *manager.Stats) *meter.Histogram { return &m.Counters.Rounds })),
	gauge("reconcile_dirty_services", "Services that the last round planned.", ofManager(func(m *manager.Stats) float64 { return float64(m.Counters.Dirty) })),
	counter("reconcile_services_planned_total", "Services planned.", ofManager(func(m *manager.Stats) float64 { return float64(m.Counters.Planned) })),
	counter("reconcile_units_dropped_total", "Units that conflicted and were planned again.", ofManager(func(m *manager.Stats) float64 { return float64(m.Counters.Dropped) })),
	values(prometheus.CounterValue, "ca_certificates_issued_total", "Certificates that this manager issued, by role.", []string{"role"},
		perLabel(func(m *manager.Stats) map[string]uint64 { return m.Counters.Issued })),
	values(prometheus.CounterValue, "ca_requests_refused_total", "Certificate requests that this manager did not fulfil.", []string{"call"},
		perLabel(func(m *manager.Stats) map[string]uint64 { return m.Counters.Refused })),
	counter("ca_external_signed_total", "Certificates that an external CA signed for this manager.", ofManager(func(m *manager.Stats) float64 { return float64(m.External.Signed) })),
	counter("ca_external_failures_total", "Signing requests that an external CA did not answer, refused, or answered with a wrong certificate.",
		ofManager(func(m *manager.Stats) float64 { return float64(m.External.Failed) })),
	counter("audit_records_total", "Number of the newest record of the audit trail.", ofManager(func(m *manager.Stats) float64 { return float64(m.Audit.Last) })),
	gauge("audit_kept_records", "Records of the audit trail that are kept.", ofManager(func(m *manager.Stats) float64 { return float64(m.Audit.Records) })),
	gauge("audit_kept_bytes", "Size of the kept records in bytes.", ofManager(func(m *manager.Stats) float64 { return float64(m.Audit.Bytes) })),
	counter("audit_sights_total", "Refused calls and reads of secrets at this manager.", ofManager(func(m *manager.Stats) float64 { return float64(m.Audit.Recorder.Events) })),
	counter("audit_sights_told_total", "Audit records written for refused calls and reads of secrets; one record can cover several.", ofManager(func(m *manager.Stats) float64 { return float64(m.Audit.Recorder.Records) })),
	counter("audit_sights_lumped_total", "Refused calls that were only counted, because there were too many different ones.",
		ofManager(func(m *manager.Stats) float64 { return float64(m.Audit.Recorder.Merged) })),
}
