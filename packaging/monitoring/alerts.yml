# Alert rules for Prometheus. A cluster is a job in a namespace: give each one a job or a namespace of its own.
# With shards, the figures of a Raft group have a series for each. The rules join them, so that one cause is one alert.
groups:
  - name: quorate
    rules:
      - alert: QuorateDown
        # A pod that replaces another has a new address, and may never have answered.
        expr: up == 0 and on (job, namespace) max_over_time(quorate_info[1d])
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus does not reach {{ $labels.instance }}."
      - alert: QuorateAbsent
        # A pod without an address is no target, so it has no `up`. A cluster is remembered for a day.
        expr: >
          group by (job, namespace) (max_over_time(quorate_info[1d]))
          unless on (job, namespace) quorate_info
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} reports to Prometheus any more."
      - alert: QuorateNoLeader
        expr: min without (shard) (quorate_has_leader) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader, of the cluster or of a shard: no writes, no linearizable reads."
      - alert: QuorateReadOnly
        # Nodes without a leader have the alert above. Nodes before 0.4.0 have no alarms.
        expr: >
          max by (job, namespace, kind, members) (
            quorate_alarm{affects="writes"} == 1 unless on (job, namespace, instance) quorate_has_leader == 0
          )
          or (quorate_read_only == 1 unless on (job, namespace, instance) quorate_alarm)
        labels: {severity: critical}
        annotations:
          summary: >-
            Writes are refused.
            {{ if eq $labels.kind "memory-full" }}The lowest limit is on {{ $labels.members }}. Delete keys, or run `quorate config set max-memory SIZE`.
            {{- else if eq $labels.kind "disk-full" }}Free disk space on {{ $labels.members }}, or delete data.
            {{- else }}`quorate doctor` says why, and what to do.{{ end }}
      - alert: QuorateMemberSilent
        expr: min by (job, namespace, member) (quorate_member_alive) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The leader does not hear from {{ $labels.member }}: bring it back, or replace it."
      - alert: QuorateMemberBehind
        expr: max by (job, namespace, member) (quorate_member_lag_entries) > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} can't keep up with the leader."
      - alert: QuorateMemberNotCatchingUp
        expr: max by (job, namespace, kind) (quorate_alarm{kind="not-catching-up"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A member of {{ $labels.job }} does not catch up. `quorate status` says why, and what to do."
      - alert: QuorateShardsStuck
        # Each step changes the version. Between two steps, a large shard is being copied.
        expr: >
          max by (job, namespace) (quorate_layout_changes) > 0
          unless on (job, namespace) (changes(quorate_layout_version[10m]) > 0 or changes(quorate_shard_arriving_bytes[10m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A split or a move of {{ $labels.job }} makes no progress. `quorate shard list` says why."
      - alert: QuorateManyElections
        # The lead of a shard moves twice when its machine restarts.
        expr: >
          sum by (job, namespace) (increase(quorate_elections_won_total{shard=""}[15m])) > 3
          or max by (job, namespace) (sum by (job, namespace, shard) (increase(quorate_elections_won_total{shard!=""}[15m]))) > 6
        labels: {severity: warning}
        annotations:
          summary: "The leader changes often: look at disks, clocks and the network."
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_log_fsync_duration_seconds_bucket[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Fsyncs on {{ $labels.instance }} are slow, and every write waits for them."
      - alert: QuorateSlowLink
        expr: histogram_quantile(0.5, rate(quorate_member_round_trip_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Round trips from {{ $labels.instance }} to {{ $labels.member }} are slow."
      - alert: QuorateFailingCommands
        expr: sum by (job, namespace, instance) (rate(quorate_redis_errors_total{code=~"CLUSTERDOWN|OOM|OVERLOADED|UNKNOWN"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't serve some commands. `INFO errorstats` says why."
      - alert: QuorateMemoryNearLimit
        expr: >
          quorate_engine_memory_bytes / quorate_memory_limit_bytes > 0.9
          and on (job, namespace, instance) quorate_info{engine="memory"}
          unless increase(quorate_evicted_keys_total[1h]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "At the memory limit, {{ $labels.instance }} will refuse writes that grow the data."
      - alert: QuorateDiskFillingUp
        expr: predict_linear(quorate_disk_free_bytes[1h], 4 * 3600) < 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The volume of {{ $labels.instance }} will be full within four hours."
      - alert: QuorateConnectionsNearLimit
        expr: quorate_redis_connections / quorate_redis_connections_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will soon refuse new clients."
      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} expires within 14 days: replace its files."
      - alert: QuorateExpiryHeld
        expr: quorate_expiry_held == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "No key expires, because an import has not ended. Finish it, or send IMPORT END."
      - alert: QuorateBackupFailing
        expr: max by (job, namespace) (quorate_backup_failing) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled backups of {{ $labels.job }} fail. `quorate doctor` says why."
      - alert: QuorateBackupOverdue
        # A member that is cut off does not hear of new backups.
        expr: min by (job, namespace) (quorate_backup_overdue) == 1 or min by (job, namespace) (quorate_alarm{kind="backup-overdue"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has had no good backup for two intervals."
      - alert: QuorateBackupOnDataVolume
        expr: max by (job, namespace, kind, members) (quorate_alarm{kind="backup-on-data-volume"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "On {{ $labels.members }}, backups would be lost with the data. Set backup-to to another volume, or to S3."
      - alert: QuorateArchiveOverdue
        # The alarm compares quorate_archive_lag_seconds with the interval. A member that is cut off does not hear of new files.
        expr: min by (job, namespace) (quorate_alarm{kind="archive-overdue"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Recent writes of {{ $labels.job }} are not in the archive. `quorate doctor` says why."
      - alert: QuorateArchiveGap
        # The next backup ends the alarm, perhaps between two scrapes.
        expr: max by (job, namespace) (quorate_alarm{kind="archive-gap"}) == 1 or max by (job, namespace) (increase(quorate_archive_gaps_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The archive of {{ $labels.job }} has a gap. `quorate backup list` shows what can be restored."
