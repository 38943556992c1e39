# Prometheus alerting rules. The `job` and `namespace` labels identify a cluster, so give each cluster a unique combination of the two.
# In a sharded cluster, Raft metrics have one series per group. The rules aggregate these series, so that one cause fires one alert.
groups:
  - name: quorate
    rules:
      - alert: QuorateDown
        # Matches by cluster, because a replacement pod has a new address and may never have been scraped successfully.
        expr: up == 0 and on (job, namespace) max_over_time(quorate_info[1d])
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
      - alert: QuorateAbsent
        # A pod without an address is not a scrape target, so it has no `up` series. The alert resolves a day after the last successful scrape.
        expr: >
          group by (job, namespace) (max_over_time(quorate_info[1d]))
          unless on (job, namespace) quorate_info
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus no longer receives metrics from any node of {{ $labels.job }}."
      - alert: QuorateNoLeader
        expr: min without (shard) (quorate_has_leader) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no known leader for the cluster or for a shard, so the affected writes and linearizable reads fail."
      - alert: QuorateReadOnly
        # QuorateNoLeader covers nodes without a leader. The `or` clause covers nodes older than 0.4.0, which export no alarms.
        expr: >
          max by (job, namespace, kind, members) (
            quorate_alarm{affects="writes"} == 1 unless on (job, namespace, instance) quorate_has_leader == 0
          )
          or (quorate_read_only == 1 unless on (job, namespace, instance) quorate_alarm)
        labels: {severity: critical}
        annotations:
          summary: >-
            Writes are refused.
            {{ if eq $labels.kind "memory-full" }}The data has reached the memory limit of {{ $labels.members }}. Delete keys, or run `quorate config set max-memory SIZE`.
            {{- else if eq $labels.kind "disk-full" }}Free up disk space on {{ $labels.members }}, or delete data.
            {{- else }}Run `quorate doctor` for the cause and the fix.{{ end }}
      - alert: QuorateMemberSilent
        expr: min by (job, namespace, member) (quorate_member_alive) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The leader cannot reach {{ $labels.member }}. Restart or reconnect that member, or replace it."
      - alert: QuorateMemberBehind
        expr: max by (job, namespace, member) (quorate_member_lag_entries) > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} is more than 10,000 log entries behind the leader."
      - alert: QuorateMemberNotCatchingUp
        expr: max by (job, namespace, kind) (quorate_alarm{kind="not-catching-up"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A member of {{ $labels.job }} is not catching up with the leader. Run `quorate status` for the cause and the fix."
      - alert: QuorateShardsStuck
        # Each step of a split or move changes the layout version. Copying a large shard takes time, so received bytes also count as progress.
        expr: >
          max by (job, namespace) (quorate_layout_changes) > 0
          unless on (job, namespace) (changes(quorate_layout_version[10m]) > 0 or changes(quorate_shard_arriving_bytes[10m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A shard split or move in {{ $labels.job }} is not making progress. Run `quorate shard list` for the cause."
      - alert: QuorateManyElections
        # Shards have a higher threshold, because a shard's leadership moves twice when its leader restarts.
        expr: >
          sum by (job, namespace) (increase(quorate_elections_won_total{shard=""}[15m])) > 3
          or max by (job, namespace) (sum by (job, namespace, shard) (increase(quorate_elections_won_total{shard!=""}[15m]))) > 6
        labels: {severity: warning}
        annotations:
          summary: "Leader elections are unusually frequent. Check disk latency, clocks and the network."
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_log_fsync_duration_seconds_bucket[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency on {{ $labels.instance }} exceeds 50 ms, which can delay every write."
      - alert: QuorateSlowLink
        expr: histogram_quantile(0.5, rate(quorate_member_round_trip_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The median round-trip time from {{ $labels.instance }} to {{ $labels.member }} exceeds 100 ms."
      - alert: QuorateFailingCommands
        expr: sum by (job, namespace, instance) (rate(quorate_redis_errors_total{code=~"CLUSTERDOWN|OOM|OVERLOADED|UNKNOWN"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Some commands are failing on {{ $labels.instance }}. Run `INFO errorstats` on that node to see the error codes."
      - alert: QuorateMemoryNearLimit
        expr: >
          quorate_engine_memory_bytes / quorate_memory_limit_bytes > 0.9
          and on (job, namespace, instance) quorate_info{engine="memory"}
          unless increase(quorate_evicted_keys_total[1h]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is using over 90% of its memory limit. At the limit, writes that add data will be rejected."
      - alert: QuorateBuffersFull
        expr: max by (job, namespace, kind, members) (quorate_alarm{kind="buffers-full"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.members }} refused or disconnected clients for lack of buffer memory. Raise `max-memory`."
      - alert: QuorateDiskFillingUp
        expr: predict_linear(quorate_disk_free_bytes[1h], 4 * 3600) < 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "At the current rate, the data volume of {{ $labels.instance }} will be full within four hours."
      - alert: QuorateConnectionsNearLimit
        expr: quorate_redis_connections / quorate_redis_connections_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is using over 90% of its connection limit. At the limit, new clients will be rejected."
      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.file }} on {{ $labels.instance }} expires within 14 days. Renew it and replace its files."
      - alert: QuorateExpiryHeld
        expr: quorate_expiry_held == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "Key expiration is suspended because an import is unfinished. Finish the import, or send IMPORT END."
      - alert: QuorateBackupFailing
        expr: max by (job, namespace) (quorate_backup_failing) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled backups of {{ $labels.job }} are failing. Run `quorate doctor` for the cause."
      - alert: QuorateBackupOverdue
        # Uses `min`, because a partitioned member does not learn about new backups.
        expr: min by (job, namespace) (quorate_backup_overdue) == 1 or min by (job, namespace) (quorate_alarm{kind="backup-overdue"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has had no successful backup for two backup intervals."
      - alert: QuorateBackupOnDataVolume
        expr: max by (job, namespace, kind, members) (quorate_alarm{kind="backup-on-data-volume"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Backups on {{ $labels.members }} are stored on the data volume and would be lost with it. Set `backup-to` to another volume or to S3."
      - alert: QuorateArchiveOverdue
        # The alarm compares quorate_archive_lag_seconds with the archive interval.
        # Uses `min`, because a partitioned member does not learn about new archive files.
        expr: min by (job, namespace) (quorate_alarm{kind="archive-overdue"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Recent writes to {{ $labels.job }} have not been archived for point-in-time recovery. Run `quorate doctor` for the cause."
      - alert: QuorateArchiveGap
        # Also checks the counter, because the next backup can clear the alarm before Prometheus scrapes it.
        expr: max by (job, namespace) (quorate_alarm{kind="archive-gap"}) == 1 or max by (job, namespace) (increase(quorate_archive_gaps_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The log archive of {{ $labels.job }} has a gap. Run `quorate backup list` to see which time ranges can be restored."
