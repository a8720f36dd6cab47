# Alerting rules for Skep, to load with rule_files in prometheus.yml.
groups:
  - name: skep
    rules:
      - alert: SkepNoManager
        expr: absent(skep_raft_has_leader)
        for: 1m
        annotations:
          summary: No manager reports its metrics. All are down or locked, or Prometheus does not reach them.
      - alert: SkepDaemonDown
        expr: up{job=~".*skep.*"} == 0
        for: 1m
        annotations:
          summary: The daemon of {{ $labels.instance }} does not answer.
      - alert: SkepNodeNotActive
        expr: skep_node_state{state=~"locked|error"} == 1
        for: 1m
        annotations:
          summary: "The node {{ $labels.instance }} has the state {{ $labels.state }}. The command ctl info there shows what to do."
      - alert: SkepNoLeader
        expr: max(skep_raft_has_leader) == 0
        for: 10s
        annotations:
          summary: The cluster has no leader and accepts no writes.
      - alert: SkepQuorumAtRisk
        expr: min(skep_raft_peers_reachable + 1 - floor(skep_raft_voters / 2)) <= 1 and max(skep_raft_voters) > 1
        for: 1m
        annotations:
          summary: The failure of one more manager stops all writes.
      - alert: SkepLogNotWritable
        expr: skep_raft_log_writable == 0
        annotations:
          summary: The manager {{ $labels.instance }} cannot write its raft log and has left the quorum.
      - alert: SkepLogDiskLow
        expr: skep_raft_log_free_bytes < 1073741824
        annotations:
          summary: Less than 1 GiB is free for the raft log of {{ $labels.instance }}.
      - alert: SkepSlowDisk
        expr: histogram_quantile(0.99, rate(skep_raft_fsync_duration_seconds_bucket[5m])) > 0.05
        for: 5m
        annotations:
          summary: The p99 of raft log writes on {{ $labels.instance }} is above 50 ms.
      - alert: SkepNodeDown
        expr: max(skep_cluster_nodes{state="down"}) > 0
        for: 30s
        annotations:
          summary: "Nodes are down: {{ $value }}."
      - alert: SkepNodeSick
        expr: max by (node, cause) (skep_cluster_node_sick) == 1
        for: 30s
        annotations:
          summary: "A {{ $labels.cause }} of the node {{ $labels.node }} does not answer. Repair it as ctl explain shows, or switch the host off."
      - alert: SkepNodeFaultCritical
        # SkepNodeDown and SkepNodeSick cover the excluded codes. A manager without a leader reports old faults.
        expr: max by (node, code) (skep_cluster_node_fault{severity="critical", code!~"down|tasks_unresponsive|runtime_unavailable|disk_unresponsive"} and on (job, instance) skep_raft_has_leader == 1)
        for: 30s
        annotations:
          summary: "The node {{ $labels.node }} has the fault {{ $labels.code }}, and requests of clients can fail. The command ctl explain shows what to do."
      - alert: SkepNodeFault
        # SkepNodeDown covers a manager that is unreachable because it is down.
        expr: max by (node, code) (skep_cluster_node_fault{severity="warning"} and on (job, instance) skep_raft_has_leader == 1 unless (skep_cluster_node_fault{code="manager_unreachable"} and on (job, instance, node) skep_cluster_node_fault{code="down"}))
        for: 5m
        annotations:
          summary: "The node {{ $labels.node }} has the fault {{ $labels.code }}. The command ctl explain shows what to do."
      - alert: SkepFeatureLevelHeld
        expr: max by (node, reason) (skep_cluster_feature_level_obstacle and on (job, instance) skep_raft_has_leader == 1)
        for: 5m
        annotations:
          summary: "The feature level does not rise, because that would close published ports on {{ $labels.node }}: {{ $labels.reason }}. The command ctl host check there shows what to do."
      - alert: SkepTasksPending
        expr: max(skep_cluster_tasks{state="pending"}) > 0
        for: 5m
        annotations:
          summary: "Tasks are pending: {{ $value }}. The command ctl explain shows the reason."
      - alert: SkepServiceDown
        # A manager without a leader reports old states of tasks. The metric stays 1 during the short runs of a crash loop, so they
        # do not restart the time of "for".
        expr: max by (service) (skep_cluster_service_down and on (job, instance) skep_raft_has_leader == 1)
        for: 1m
        annotations:
          summary: "The service {{ $labels.service }} has no available task, or its tasks crash again and again. The command ctl explain shows the reason."
      - alert: SkepServiceLacksTasks
        # Not "for": each task that runs for a moment in a crash loop would restart its time.
        expr: count_over_time(max by (service) (skep_cluster_missing_tasks)[10m:30s]) > 10
        annotations:
          summary: "The service {{ $labels.service }} has lacked tasks for more than 5 of the last 10 minutes. The command ctl explain shows the reason."
      - alert: SkepServiceOnLoopback
        expr: max by (service) (skep_cluster_loopback_tasks) > 0
        for: 1m
        annotations:
          summary: "Clients cannot reach the service {{ $labels.service }}, because its published port answers only on loopback. The command ctl explain shows the tasks."
      - alert: SkepTaskOutOfMemory
        # Not "increase": it misses the kills before the first scrape of a task. So a task without earlier samples counts from 0.
        # The earlier samples come from an hour, so that a restart of the daemon does not make old kills look new.
        expr: sum by (service) (max_over_time(skep_task_oom_kills_total[15m]) - (max_over_time(skep_task_oom_kills_total[1h] offset 15m) or 0 * max_over_time(skep_task_oom_kills_total[15m]))) > 0
        annotations:
          summary: "Processes of the service {{ $labels.service }} that the kernel has killed for lack of memory in the last 15 minutes: {{ $value }}. The command ctl explain shows the tasks."
      - alert: SkepFloatingAddressFails
        # A manager without a leader reports old holders. A handover takes seconds, which "for" covers.
        expr: max by (address) (skep_cluster_floating_address_failing and on (job, instance) skep_raft_has_leader == 1)
        for: 1m
        annotations:
          summary: "The floating address {{ $labels.address }} has no ready holder, or the holder refuses a published port. The command ctl explain {{ $labels.address }} shows the reason."
      - alert: SkepJobMissesRuns
        # "min": a manager that is cut off sees no new runs.
        expr: min by (service) (skep_job_missed_runs) >= 2
        for: 1m
        annotations:
          summary: "The job {{ $labels.service }} has completed no run for {{ $value }} scheduled times. The command ctl explain shows the reason."
      - alert: SkepNodeDisconnected
        expr: skep_agent_session_up == 0
        for: 30s
        annotations:
          summary: No manager serves the session of {{ $labels.instance }}.
      - alert: SkepContainerdDown
        expr: skep_agent_containerd_up == 0
        for: 1m
        annotations:
          summary: The containerd of {{ $labels.instance }} does not respond.
      - alert: SkepEncryptedLinkDown
        expr: skep_network_encrypted_links_without_handshake > 0
        for: 1m
        annotations:
          summary: "Hosts that {{ $labels.instance }} cannot reach through WireGuard: {{ $value }}."
      - alert: SkepCertificateExpires
        expr: skep_node_certificate_expiry_timestamp_seconds - time() < 86400
        annotations:
          summary: The certificate of {{ $labels.instance }} expires in less than a day.
      - alert: SkepServiceCertificateFault
        expr: skep_agent_service_certificate_faults > 0
        for: 5m
        annotations:
          summary: The certificate of a task on {{ $labels.instance }} is not renewed, or its program has not learned of the renewal. The command ctl service cert ls shows the reason.
      - alert: SkepCanaryWaits
        expr: max by (service) (skep_cluster_canary_age_seconds) > 86400
        annotations:
          summary: Service {{ $labels.service }} has had a canary for more than a day, and its secrets cannot be rotated. Run ctl service promote or ctl service rollback.
      - alert: SkepRootRotationWaits
        expr: time() - max by (kind, name) (skep_ca_rotation_waiting_since_timestamp_seconds) > 86400
        annotations:
          summary: The root rotation has waited for {{ $labels.kind }} {{ $labels.name }} for more than a day. The command ctl swarm ca shows the reason.
      - alert: SkepIssuerKeysOld
        expr: min by (issuer) (skep_issuer_keys_age_seconds) > 86400
        for: 5m
        annotations:
          summary: The leader has not fetched the keys of issuer {{ $labels.issuer }} for a day, and refuses its logins after seven. The command ctl issuer ls shows the reason.
      - alert: SkepBackupFails
        expr: max(skep_backup_failed_attempts) > 0
        for: 15m
        annotations:
          summary: No manager can save the scheduled backup. The command ctl info shows the reason.
      - alert: SkepBackupOld
        expr: max(skep_backup_age_seconds) > 2 * max(skep_backup_interval_seconds)
        for: 5m
        annotations:
          summary: The last scheduled backup is {{ $value | humanizeDuration }} old.
