# Unit tests for alerts.yml. Run them with `promtool test rules alerts_test.yml`.
#
# Each test has a series that must raise the alert, and one that must not.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="q", instance="bad"}', values: "1 0x30"}
      - {series: 'up{job="q", instance="good"}', values: "1x31"}
      - {series: 'quorate_info{job="q", instance="bad"}', values: "1"}
      - {series: 'quorate_info{job="q", instance="good"}', values: "1x31"}
      - {series: 'up{job="other", instance="bad"}', values: "0x31"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateDown", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_has_leader{job="q", instance="bad"}', values: "0x30"}
      - {series: 'quorate_has_leader{job="q", instance="good"}', values: "1 0 1x28"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateNoLeader", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_read_only{job="q", instance="bad"}', values: "1x30"}
      - {series: 'quorate_read_only{job="q", instance="good"}', values: "0x30"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateReadOnly", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  # QuorateReadOnly fires once for a cause that all members report. It ignores backup alarms and nodes that QuorateNoLeader covers.
  - interval: 1m
    input_series:
      - {series: 'quorate_alarm{job="q", instance="a", kind="memory-full", affects="writes", members="n2"}', values: "1x5 0x5"}
      - {series: 'quorate_alarm{job="q", instance="b", kind="memory-full", affects="writes", members="n2"}', values: "1x5 0x5"}
      - {series: 'quorate_read_only{job="q", instance="a"}', values: "1x5 0x5"}
      - {series: 'quorate_alarm{job="q", instance="a", kind="backup-failed", affects="backups"}', values: "1x10"}
      - {series: 'quorate_alarm{job="q", instance="c", kind="no-leader", affects="writes"}', values: "1x10"}
      - {series: 'quorate_has_leader{job="q", instance="c"}', values: "0x10"}
    alert_rule_test:
      - alertname: QuorateReadOnly
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: q, kind: memory-full, members: n2}
            exp_annotations: {summary: "Writes are refused. The data has reached the memory limit of n2. Delete keys, or run `quorate config set max-memory SIZE`."}
      - {alertname: QuorateReadOnly, eval_time: 8m, exp_alerts: []}
  - interval: 1m
    input_series:
      - {series: 'quorate_member_alive{job="q", instance="a", member="bad"}', values: "0x30"}
      - {series: 'quorate_member_alive{job="q", instance="a", member="good"}', values: "1x30"}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="QuorateMemberSilent", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{member="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_member_lag_entries{job="q", instance="a", member="bad"}', values: "20000x30"}
      - {series: 'quorate_member_lag_entries{job="q", instance="a", member="good"}', values: "20000x5 0x25"}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="QuorateMemberBehind", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{member="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_elections_won_total{job="bad", instance="a"}', values: "0+1x30"}
      - {series: 'quorate_elections_won_total{job="good", instance="a"}', values: "0x5 1x25"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="QuorateManyElections", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{job="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_log_fsync_duration_seconds_bucket{job="q", instance="bad", le="0.016777216"}', values: "0+0x30"}
      - {series: 'quorate_log_fsync_duration_seconds_bucket{job="q", instance="good", le="0.016777216"}', values: "0+60x30"}
      - {series: 'quorate_log_fsync_duration_seconds_bucket{job="q", instance="bad", le="0.268435456"}', values: "0+60x30"}
      - {series: 'quorate_log_fsync_duration_seconds_bucket{job="q", instance="good", le="0.268435456"}', values: "0+60x30"}
      - {series: 'quorate_log_fsync_duration_seconds_bucket{job="q", instance="bad", le="+Inf"}', values: "0+60x30"}
      - {series: 'quorate_log_fsync_duration_seconds_bucket{job="q", instance="good", le="+Inf"}', values: "0+60x30"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateSlowDisk", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_member_round_trip_seconds_bucket{job="q", instance="bad", le="0.016777216"}', values: "0+0x30"}
      - {series: 'quorate_member_round_trip_seconds_bucket{job="q", instance="good", le="0.016777216"}', values: "0+60x30"}
      - {series: 'quorate_member_round_trip_seconds_bucket{job="q", instance="bad", le="0.268435456"}', values: "0+60x30"}
      - {series: 'quorate_member_round_trip_seconds_bucket{job="q", instance="good", le="0.268435456"}', values: "0+60x30"}
      - {series: 'quorate_member_round_trip_seconds_bucket{job="q", instance="bad", le="+Inf"}', values: "0+60x30"}
      - {series: 'quorate_member_round_trip_seconds_bucket{job="q", instance="good", le="+Inf"}', values: "0+60x30"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateSlowLink", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_redis_errors_total{job="q", instance="bad", code="OOM"}', values: "0+9x30"}
      - {series: 'quorate_redis_errors_total{job="q", instance="good", code="OOM"}', values: "0 9x29"}
      - {series: 'quorate_redis_errors_total{job="q", instance="good", code="WRONGTYPE"}', values: "0+9x30"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateFailingCommands", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_engine_memory_bytes{job="q", instance="bad"}', values: "95x30"}
      - {series: 'quorate_engine_memory_bytes{job="q", instance="good"}', values: "99x30"}
      - {series: 'quorate_memory_limit_bytes{job="q", instance="bad"}', values: "100x30"}
      - {series: 'quorate_memory_limit_bytes{job="q", instance="good"}', values: "100x30"}
      - {series: 'quorate_info{job="q", instance="bad", engine="memory"}', values: "1x30"}
      - {series: 'quorate_info{job="q", instance="good", engine="memory"}', values: "1x30"}
      - {series: 'quorate_evicted_keys_total{job="q", instance="bad"}', values: "0x30"}
      - {series: 'quorate_evicted_keys_total{job="q", instance="good"}', values: "0+5x30"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateMemoryNearLimit", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_disk_free_bytes{job="q", instance="bad"}', values: "1000-10x30"}
      - {series: 'quorate_disk_free_bytes{job="q", instance="good"}', values: "1000-1x30"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateDiskFillingUp", alertstate="firing"})
        eval_time: 25m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_redis_connections{job="q", instance="bad"}', values: "95x30"}
      - {series: 'quorate_redis_connections{job="q", instance="good"}', values: "50x30"}
      - {series: 'quorate_redis_connections_max{job="q", instance="bad"}', values: "100x30"}
      - {series: 'quorate_redis_connections_max{job="q", instance="good"}', values: "100x30"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateConnectionsNearLimit", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="q", instance="bad"}', values: "86400x30"}
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="q", instance="good"}', values: "8640000x30"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateCertificateExpiring", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_expiry_held{job="q", instance="bad"}', values: "1x1500"}
      - {series: 'quorate_expiry_held{job="q", instance="good"}', values: "1x600 0x900"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateExpiryHeld", alertstate="firing"})
        eval_time: 1450m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_backup_failing{job="bad", instance="a"}', values: "1x30"}
      - {series: 'quorate_backup_failing{job="good", instance="b"}', values: "0x14 1x5 0x9"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="QuorateBackupFailing", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{job="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_backup_overdue{job="bad", instance="a"}', values: "1x30"}
      - {series: 'quorate_backup_overdue{job="good", instance="b"}', values: "1x30"}
      - {series: 'quorate_backup_overdue{job="good", instance="c"}', values: "0x30"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="QuorateBackupOverdue", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_alarm{job="bad", kind="backup-on-data-volume", members="n1"}', values: "1x30"}
      - {series: 'quorate_alarm{job="good", kind="backup-on-data-volume"}', values: "0x30"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="QuorateBackupOnDataVolume", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_alarm{job="bad", kind="buffers-full", members="n1"}', values: "1x5"}
      - {series: 'quorate_alarm{job="good", kind="buffers-full"}', values: "0x5"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="QuorateBuffersFull", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{job="bad"}', value: 1}]
  # Under Kubernetes, a job has the same name in every namespace, and a new pod has a new address.
  - interval: 1m
    input_series:
      - {series: 'quorate_info{job="q", namespace="pending", instance="a"}', values: "1x10 stale"}
      - {series: 'quorate_info{job="q", namespace="crashing", instance="b"}', values: "1x10 stale"}
      - {series: 'up{job="q", namespace="crashing", instance="c"}', values: "_x11 0x30"}
      - {series: 'quorate_info{job="q", namespace="good", instance="d"}', values: "1x10 stale"}
      - {series: 'quorate_info{job="q", namespace="good", instance="e"}', values: "_x12 1x30"}
      - {series: 'up{job="q", namespace="other", instance="b"}', values: "0x40"}
    promql_expr_test:
      - expr: count by (namespace) (max_over_time(ALERTS{alertname="QuorateAbsent", alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples: [{labels: '{namespace="pending"}', value: 1}, {labels: '{namespace="crashing"}', value: 1}]
      - expr: count by (namespace) (ALERTS{alertname="QuorateDown", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{namespace="crashing"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_backup_overdue{job="q", namespace="bad", instance="a"}', values: "1x30"}
      - {series: 'quorate_backup_overdue{job="q", namespace="good", instance="b"}', values: "0x30"}
    promql_expr_test:
      - expr: count by (namespace) (ALERTS{alertname="QuorateBackupOverdue", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{namespace="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_alarm{job="bad", kind="not-catching-up"}', values: "1x30"}
      - {series: 'quorate_alarm{job="good", kind="not-catching-up"}', values: "0x7 1x3 0x20"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="QuorateMemberNotCatchingUp", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_alarm{job="bad", instance="a", kind="archive-overdue"}', values: "1x30"}
      - {series: 'quorate_alarm{job="good", instance="b", kind="archive-overdue"}', values: "1x30"}
      - {series: 'quorate_alarm{job="good", instance="c", kind="archive-overdue"}', values: "0x30"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="QuorateArchiveOverdue", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quorate_alarm{job="open", kind="archive-gap"}', values: "1x30"}
      - {series: 'quorate_archive_gaps_total{job="brief"}', values: "0x5 1x25"}
      - {series: 'quorate_archive_gaps_total{job="good"}', values: "1x30"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="QuorateArchiveGap", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="open"}', value: 1}, {labels: '{job="brief"}', value: 1}]
  # A problem in one shard fires the alert, and the same problem in several shards fires it only once.
  - interval: 1m
    input_series:
      - {series: 'quorate_has_leader{job="q", instance="a"}', values: "1x30"}
      - {series: 'quorate_has_leader{job="q", instance="a", shard="1"}', values: "0x30"}
      - {series: 'quorate_has_leader{job="q", instance="a", shard="2"}', values: "0x30"}
      - {series: 'quorate_member_alive{job="q", instance="a", member="n3"}', values: "1x30"}
      - {series: 'quorate_member_alive{job="q", instance="a", member="n3", shard="3"}', values: "0x30"}
      - {series: 'quorate_member_alive{job="q", instance="b", member="n3", shard="4"}', values: "0x30"}
      - {series: 'quorate_member_lag_entries{job="q", instance="a", member="n2", shard="3"}', values: "20000x30"}
      - {series: 'quorate_member_lag_entries{job="q", instance="b", member="n2", shard="4"}', values: "20000x30"}
      - {series: 'quorate_elections_won_total{job="q", instance="a", shard="1"}', values: "0+1x30"}
      - {series: 'quorate_elections_won_total{job="q", instance="a", shard="2"}', values: "0+1x30"}
      - {series: 'quorate_elections_won_total{job="restarted", instance="a", shard="1"}', values: "0x5 5x25"}
      - {series: 'quorate_elections_won_total{job="restarted", instance="a", shard="2"}', values: "0x5 5x25"}
    promql_expr_test:
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{job="q", alertname="QuorateNoLeader"}', value: 1}
          - {labels: '{job="q", alertname="QuorateMemberSilent"}', value: 1}
          - {labels: '{job="q", alertname="QuorateMemberBehind"}', value: 1}
          - {labels: '{job="q", alertname="QuorateManyElections"}', value: 1}
  - interval: 1m
    input_series:
      - {series: 'quorate_layout_changes{job="stuck", instance="a", kind="split"}', values: "1x30"}
      - {series: 'quorate_layout_changes{job="stuck", instance="b", kind="obstacle"}', values: "1x30"}
      - {series: 'quorate_layout_version{job="stuck", instance="a"}', values: "1 2x29"}
      - {series: 'quorate_layout_changes{job="stepping", instance="a", kind="move"}', values: "1x30"}
      - {series: 'quorate_layout_version{job="stepping", instance="a"}', values: "1+1x30"}
      - {series: 'quorate_layout_changes{job="copying", instance="a", kind="move"}', values: "1x30"}
      - {series: 'quorate_shard_arriving_bytes{job="copying", instance="b"}', values: "0+1000x30"}
      - {series: 'quorate_layout_changes{job="idle", instance="a", kind="move"}', values: "0x30"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="QuorateShardsStuck", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{job="stuck"}', value: 1}]
