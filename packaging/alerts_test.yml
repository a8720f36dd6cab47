# "make alerts" runs these cases with promtool. Each lists all alerts that fire.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: a healthy swarm raises nothing, also if a daemon restarts, a task is replaced or another job is down
    interval: 1m
    input_series:
      - {series: 'up{job="skep",instance="a"}', values: 1x9 0 1x20}
      - {series: 'up{job="mail",instance="b"}', values: 0x30}
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x9 stale 1x20}
      - {series: 'skep_node_state{job="skep",instance="a",state="active"}', values: 1x9 stale 1x20}
      - {series: 'skep_node_state{job="skep",instance="a",state="locked"}', values: 0x9 stale 0x20}
      - {series: 'skep_cluster_missing_tasks{job="skep",instance="a",service="web"}', values: _x8 1 1 stale}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}

  - name: the daemons of all nodes are gone
    interval: 1m
    input_series:
      - {series: 'up{job="skep-shop",instance="a"}', values: 1 1 0x60}
      - {series: 'skep_raft_has_leader{job="skep-shop",instance="a"}', values: 1 1 stale}
    promql_expr_test:
      - &firing
        expr: count by (alertname, instance, state, service, issuer, address) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="SkepNoManager"}', value: 1}
          - {labels: '{alertname="SkepDaemonDown",instance="a"}', value: 1}

  - name: the hosts have left the list of targets
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="swarm",instance="a"}', values: 1 1 stale}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="SkepNoManager"}', value: 1}

  - name: all managers are locked after a power failure
    interval: 1m
    input_series:
      - {series: 'up{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_node_state{job="skep",instance="a",state="locked"}', values: 0 0 1x60}
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1 1 stale}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="SkepNoManager"}', value: 1}
          - {labels: '{alertname="SkepNodeNotActive",instance="a",state="locked"}', value: 1}

  - name: one node cannot start
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_node_state{job="skep",instance="b",state="error"}', values: 0 0 1x60}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="SkepNodeNotActive",instance="b",state="error"}', value: 1}

  - name: one service has no task, and the task of another runs only at times
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_cluster_missing_tasks{job="skep",instance="a",service="rejected"}', values: 1x62}
      - {series: 'skep_cluster_missing_tasks{job="skep",instance="b",service="rejected"}', values: 1x62}
      - {series: 'skep_cluster_missing_tasks{job="skep",instance="a",service="crashing"}', values: _x48 1 1 stale 1 1 stale 1 1 stale 1 1 stale}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="SkepServiceLacksTasks",service="rejected"}', value: 1}
          - {labels: '{alertname="SkepServiceLacksTasks",service="crashing"}', value: 1}

  - name: the alert for a service that has lacked tasks for 7 minutes ends about 5 minutes after the repair
    interval: 30s
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x30}
      - {series: 'skep_cluster_missing_tasks{job="skep",instance="a",service="db"}', values: 1x13 stale}
    promql_expr_test:
      - <<: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="SkepServiceLacksTasks",service="db"}', value: 1}
      - <<: *firing
        eval_time: 12m
        exp_samples: []

  - name: a service without a running task raises an alert within two minutes, but not during a restart or on a manager that is cut off
    interval: 30s
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x9}
      - {series: 'skep_raft_has_leader{job="skep",instance="b"}', values: 0x9}
      - {series: 'skep_cluster_service_down{job="skep",instance="a",service="web"}', values: _ 1x8}
      - {series: 'skep_cluster_service_down{job="skep",instance="a",service="restarted"}', values: _ _ 1 1 stale}
      - {series: 'skep_cluster_service_down{job="skep",instance="b",service="old"}', values: 1x9}
    promql_expr_test:
      - <<: *firing
        eval_time: 1m30s
        exp_samples:
          - {labels: '{alertname="SkepServiceDown",service="web"}', value: 1}

  - name: a crash loop raises an alert within two minutes, but repeated outages of less than 45 seconds do not
    interval: 15s
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x20}
      # The task runs for 5 s and waits for 5 s. From the second crash, it counts as down also while it runs.
      - {series: 'skep_cluster_service_down{job="skep",instance="a",service="crashing"}', values: _ 1x19}
      - {series: 'skep_cluster_missing_tasks{job="skep",instance="a",service="crashing"}', values: _ 1 stale 1 stale 1 stale 1 stale}
      - {series: 'skep_cluster_service_down{job="skep",instance="a",service="updated"}', values: 1 1 1 stale _ 1 1 1 stale}
    promql_expr_test:
      - <<: *firing
        eval_time: 1m30s
        exp_samples:
          - {labels: '{alertname="SkepServiceDown",service="crashing"}', value: 1}
      - {expr: 'max_over_time(ALERTS{alertstate="firing",service="updated"}[5m])', eval_time: 5m, exp_samples: []}

  - name: the published port of a service answers only on loopback
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_cluster_loopback_tasks{job="skep",instance="a",service="web"}', values: 2x62}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="SkepServiceOnLoopback",service="web"}', value: 1}

  - name: a failing floating address raises an alert within two minutes, but a handover or a manager without a leader does not
    interval: 15s
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x20}
      - {series: 'skep_raft_has_leader{job="skep",instance="b"}', values: 0x20}
      - {series: 'skep_cluster_floating_address_failing{job="skep",instance="a",address="192.0.2.10"}', values: _ 1x19}
      - {series: 'skep_cluster_floating_address_failing{job="skep",instance="a",address="192.0.2.11"}', values: 1 1 1 stale _ 1 1 1 stale}
      - {series: 'skep_cluster_floating_address_failing{job="skep",instance="b",address="192.0.2.12"}', values: 1x20}
    promql_expr_test:
      - <<: *firing
        eval_time: 1m30s
        exp_samples:
          - {labels: '{alertname="SkepFloatingAddressFails",address="192.0.2.10"}', value: 1}
      - {expr: 'max_over_time(ALERTS{alertstate="firing",address!="192.0.2.10"}[5m])', eval_time: 5m, exp_samples: []}

  - name: one job misses two runs, and a manager that is cut off sees no runs of another
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_job_missed_runs{job="skep",instance="a",service="failing"}', values: 1x50 2x12}
      - {series: 'skep_job_missed_runs{job="skep",instance="a",service="failed-once"}', values: 1x62}
      - {series: 'skep_job_missed_runs{job="skep",instance="a",service="healthy"}', values: 0x62}
      - {series: 'skep_job_missed_runs{job="skep",instance="b",service="healthy"}', values: 0+1x62}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="SkepJobMissesRuns",service="failing"}', value: 1}

  - name: a root rotation waits for a node and a user
    interval: 1h
    input_series:
      - {series: 'skep_ca_rotation_waiting_since_timestamp_seconds{instance="a",kind="node",name="w2"}', values: 0x30}
      - {series: 'skep_ca_rotation_waiting_since_timestamp_seconds{instance="b",kind="node",name="w2"}', values: 0x30}
      - {series: 'skep_ca_rotation_waiting_since_timestamp_seconds{instance="a",kind="user",name="anna"}', values: 0x30}
    alert_rule_test:
      - {eval_time: 24h, alertname: SkepRootRotationWaits, exp_alerts: []}
      - eval_time: 25h
        alertname: SkepRootRotationWaits
        exp_alerts:
          - exp_labels: {kind: node, name: w2}
            exp_annotations: {summary: The root rotation has waited for node w2 for more than a day. The command ctl swarm ca shows the reason.}
          - exp_labels: {kind: user, name: anna}
            exp_annotations: {summary: The root rotation has waited for user anna for more than a day. The command ctl swarm ca shows the reason.}

  - name: the leader does not reach one issuer, and a manager that was cut off has old keys of another
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_issuer_keys_age_seconds{job="skep",instance="a",issuer="corp"}', values: 85000+60x62}
      - {series: 'skep_issuer_keys_age_seconds{job="skep",instance="a",issuer="github"}', values: 0+60x62}
      - {series: 'skep_issuer_keys_age_seconds{job="skep",instance="b",issuer="github"}', values: 90000+60x62}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="SkepIssuerKeysOld",issuer="corp"}', value: 1}

  - name: the renewals of one node keep failing, and those of another one have failed for a minute
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_agent_service_certificate_faults{job="skep",instance="a"}', values: 0x50 2x12}
      - {series: 'skep_agent_service_certificate_faults{job="skep",instance="b"}', values: 0x58 1x3}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="SkepServiceCertificateFault",instance="a"}', value: 1}

  - name: two managers report a sick node, and another node has just become sick
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_cluster_node_sick{job="skep",instance="a",node="dev03",cause="disk"}', values: _x58 1x3}
      - {series: 'skep_cluster_node_sick{job="skep",instance="b",node="dev03",cause="disk"}', values: _x58 1x3}
      - {series: 'skep_cluster_node_sick{job="skep",instance="a",node="dev04",cause="shim"}', values: _x60 1}
    promql_expr_test:
      - expr: count by (alertname, node, cause) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="SkepNodeSick",node="dev03",cause="disk"}', value: 1}

  - name: each critical fault raises one alert 30 seconds after its first report, and a manager that is cut off raises none
    interval: 30s
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x9}
      - {series: 'skep_raft_has_leader{job="skep",instance="b"}', values: 1x9}
      - {series: 'skep_raft_has_leader{job="skep",instance="c"}', values: 0x9}
      - {series: 'skep_cluster_node_fault{job="skep",instance="a",node="w1",code="network_unavailable",severity="critical"}', values: _ _ 1x7}
      - {series: 'skep_cluster_node_fault{job="skep",instance="b",node="w1",code="network_unavailable",severity="critical"}', values: _ _ 1x7}
      - {series: 'skep_cluster_node_fault{job="skep",instance="a",node="w2",code="disk_unresponsive",severity="critical"}', values: _ _ 1x7}
      - {series: 'skep_cluster_node_sick{job="skep",instance="a",node="w2",cause="disk"}', values: _ _ 1x7}
      - {series: 'skep_cluster_node_fault{job="skep",instance="a",node="w3",code="down",severity="critical"}', values: _ _ 1x7}
      - {series: 'skep_cluster_nodes{job="skep",instance="a",state="down"}', values: 0 0 1x7}
      - {series: 'skep_cluster_node_fault{job="skep",instance="c",node="w4",code="cloned",severity="critical"}', values: 1x9}
    promql_expr_test:
      - expr: &faults count by (alertname, node, code) (ALERTS{alertstate="firing"})
        eval_time: 1m30s
        exp_samples:
          - {labels: '{alertname="SkepNodeFaultCritical",node="w1",code="network_unavailable"}', value: 1}
          - {labels: '{alertname="SkepNodeSick",node="w2"}', value: 1}
          - {labels: '{alertname="SkepNodeDown"}', value: 1}

  - name: warnings that last raise an alert, except for a manager that is down
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_cluster_node_fault{job="skep",instance="a",node="w1",code="promotion_failed",severity="warning"}', values: _x50 1x12}
      - {series: 'skep_cluster_node_fault{job="skep",instance="a",node="w2",code="disk_pressure",severity="warning"}', values: _x58 1x3}
      - {series: 'skep_cluster_node_fault{job="skep",instance="a",node="w3",code="older_version",severity="info"}', values: 1x62}
      - {series: 'skep_cluster_node_fault{job="skep",instance="a",node="m2",code="manager_unreachable",severity="warning"}', values: 1x62}
      - {series: 'skep_cluster_node_fault{job="skep",instance="a",node="m3",code="manager_unreachable",severity="warning"}', values: 1x62}
      - {series: 'skep_cluster_node_fault{job="skep",instance="a",node="m3",code="down",severity="critical"}', values: 1x62}
    promql_expr_test:
      - expr: *faults
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="SkepNodeFault",node="w1",code="promotion_failed"}', value: 1}
          - {labels: '{alertname="SkepNodeFault",node="m2",code="manager_unreachable"}', value: 1}

  - name: a port holds the feature level
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x9}
      - {series: 'skep_cluster_feature_level_obstacle{job="skep",instance="a",node="w1",reason="the input rules of ufw admit nobody to 80/tcp"}', values: 1x9}
    promql_expr_test:
      - expr: count by (alertname, node, reason) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SkepFeatureLevelHeld",node="w1",reason="the input rules of ufw admit nobody to 80/tcp"}', value: 1}

  - name: one canary is older than a day, and another one is new
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_cluster_canary_age_seconds{job="skep",instance="a",service="web"}', values: 85000+60x62}
      - {series: 'skep_cluster_canary_age_seconds{job="skep",instance="a",service="api"}', values: 0+60x62}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="SkepCanaryWaits",service="web"}', value: 1}

  - name: the kernel kills processes, also before the first scrape of a task and in a task that ends afterwards
    interval: 1m
    input_series:
      - {series: 'skep_raft_has_leader{job="skep",instance="a"}', values: 1x62}
      - {series: 'skep_task_oom_kills_total{job="skep",instance="a",service="first",task="a"}', values: 0x58 1x3}
      - {series: 'skep_task_oom_kills_total{job="skep",instance="a",service="born",task="b"}', values: _x60 1x2}
      - {series: 'skep_task_oom_kills_total{job="skep",instance="a",service="again",task="c"}', values: 3x55 4x6}
      - {series: 'skep_task_oom_kills_total{job="skep",instance="a",service="ended",task="d"}', values: 0x50 1 stale}
      - {series: 'skep_task_oom_kills_total{job="skep",instance="a",service="never",task="e"}', values: _x55 0x7}
      - {series: 'skep_task_oom_kills_total{job="skep",instance="a",service="long-ago",task="f"}', values: 0x30 2x31}
      - {series: 'skep_task_oom_kills_total{job="skep",instance="b",service="daemon-restarted",task="g"}', values: 2x35 stale _x12 2x13}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="SkepTaskOutOfMemory",service="first"}', value: 1}
          - {labels: '{alertname="SkepTaskOutOfMemory",service="born"}', value: 1}
          - {labels: '{alertname="SkepTaskOutOfMemory",service="again"}', value: 1}
          - {labels: '{alertname="SkepTaskOutOfMemory",service="ended"}', value: 1}
