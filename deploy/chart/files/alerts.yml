# deploy/generate copies this file from python/ringleader/cli/deploy/files/alerts.yml.
# Alerts for Prometheus.  List this file under `rule_files`, and scrape each node's http_port at least
# once a minute, in a job named "ringleader".  The manual's page "Repair" has the remedies.
groups:
  - name: ringleader
    rules:
      - alert: RingleaderNodeDown
        expr: up{job="ringleader"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not answer. If it keeps exiting, its log says why, such as a full or broken disk."

      - alert: RingleaderFailed
        expr: ringleader_failed == 1 or ringleader_replica_faults{kind="failed"} > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has a failed disk or replica. Restart it. If it fails again, its log names the cause: mend that, or refetch its data."

      - alert: RingleaderReplicasMayDiffer
        expr: ringleader_replicas_may_differ == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has gone on from an older image of its disk, so replicas may differ. `ringleader status` says what to do."

      - alert: RingleaderSnapshotsFail
        expr: increase(ringleader_wal_failed_snapshots_total[2m]) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots, so its log grows. Free space on its disk."

      - alert: RingleaderDiskHangs
        expr: ringleader_disk_silent_seconds > 10
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has a disk that does not answer."

      - alert: RingleaderNoLeader
        expr: ringleader_shards_leaderless > 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has shards without a leader."

      - alert: RingleaderDatabaseNoLeader
        expr: >-
          ringleader_database_leaderless == 1 or ringleader_database_has_majority == 0
          or ringleader_database_open == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} reaches no leader of database {{ $labels.database }}."

      - alert: RingleaderLocksDown
        expr: ringleader_locks_ready == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not serve locks."

      - alert: RingleaderRefusingWrites
        expr: ringleader_refusing_writes == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} lacks memory or disk space for writes."

      - alert: RingleaderDatabaseFull
        expr: ringleader_database_full == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Database {{ $labels.database }} has reached its memory limit, and refuses writes."

      # Queues never reach a memory limit, because pushes are refused at 90 % of it. While workers
      # take jobs, the size goes back and forth across that mark.
      - alert: RingleaderRefusingPushes
        expr: max_over_time(ringleader_data_bytes[2m]) / (ringleader_data_limit_bytes > 0) >= 0.9
        for: 3m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is at 90 % of memory_bytes_max, so its queues refuse jobs."

      - alert: RingleaderDatabaseRefusingPushes
        expr: >-
          max_over_time(ringleader_database_bytes[2m]) / (ringleader_database_limit_bytes > 0) >= 0.9
        for: 3m
        labels: {severity: page}
        annotations:
          summary: "Database {{ $labels.database }} is at 90 % of its memory limit, so its queues refuse jobs."

      - alert: RingleaderNotReady
        expr: ringleader_ready == 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is not ready. Its /ready says why."

      - alert: RingleaderUnhealthy
        expr: ringleader_healthy == 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has a replica that cannot be relied on. Its /health says why."

      - alert: RingleaderReplicaFallsBehind
        expr: ringleader_lag_entries > 1000 and deriv(ringleader_lag_entries[5m]) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} leads a shard whose replica falls behind."

      - alert: RingleaderPeerLost
        expr: ringleader_peer_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach {{ $labels.peer }}."

      - alert: RingleaderDetour
        expr: ringleader_peer_relays > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches {{ $labels.peer }} only through other nodes."

      - alert: RingleaderDiskLow
        expr: ringleader_disk_low == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is running out of disk space."

      - alert: RingleaderMemoryLow
        expr: ringleader_data_bytes / (ringleader_data_limit_bytes > 0) > 0.7
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has data above 70 % of memory_bytes_max. From 90 %, its queues refuse jobs."

      - alert: RingleaderDatabaseMemoryLow
        expr: ringleader_database_bytes / (ringleader_database_limit_bytes > 0) > 0.7
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Database {{ $labels.database }} is above 70 % of its memory limit. From 90 %, its queues refuse jobs."

      - alert: RingleaderProcessMemoryLow
        expr: ringleader_memory_bytes / (ringleader_memory_limit_bytes > 0) > 0.9
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is above 90 % of its cgroup's memory limit, at which the kernel kills it."

      - alert: RingleaderCertificateExpires
        expr: ringleader_certificate_left_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a certificate or authority that expires within 14 days."

      # The three rules on backups are silent unless the nodes have [backup] settings.
      - alert: RingleaderBackupOld
        expr: ringleader_backup_age_seconds > ringleader_backup_interval_seconds + 3600
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is an hour late with its backup, or with its copy."

      # In Kubernetes, clusters in different namespaces can have the same job.
      - alert: RingleaderBackupMissing
        expr: >-
          max by (job, namespace) (ringleader_backup_interval_seconds)
          unless on (job, namespace) ringleader_backup_age_seconds
        for: 20m
        labels: {severity: page}
        annotations:
          summary: "Backups are scheduled, but no running node has one. Check backup.nodes and backup.command."

      - alert: RingleaderBackupFails
        expr: ringleader_backup_failed == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot take or copy its backup. See ringleader status."

      - alert: RingleaderAlarmsOverdue
        expr: ringleader_object_alarms_overdue > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Alarms of shard {{ $labels.shard }} are late or being retried. The log of its leader says why."

      - alert: RingleaderAlarmsFailed
        expr: ringleader_object_alarms_failed > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "Alarms of shard {{ $labels.shard }} have failed 12 times or more. See ringleader status."

      # A command has no series before its first refusal, which increase() alone would miss.
      - alert: RingleaderUnsupportedCommands
        expr: >-
          increase(ringleader_commands_unsupported_total[15m]) > 0
          or (ringleader_commands_unsupported_total > 0 unless ringleader_commands_unsupported_total offset 15m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $labels.command }}. See 'command refused' in its log."

      - alert: RingleaderOverloaded
        expr: max_over_time(ringleader_overloaded[2m]) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "On {{ $labels.instance }}, {{ $labels.group }} is overloaded."

      - alert: RingleaderLongScript
        expr: max_over_time(ringleader_script_running_seconds[2m]) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "On {{ $labels.instance }}, a script has kept the writes of {{ $labels.group }} waiting. SCRIPT KILL stops it."

      - alert: RingleaderLeadersChange
        expr: max without (shard) (changes(ringleader_shard_term[10m])) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps seeing elections. Its log says why."

      - alert: RingleaderTiming
        expr: ringleader_timing_unsuitable == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} warns of its timing. See ringleader status."

      - alert: RingleaderStalls
        expr: rate(ringleader_slow_turns_seconds_total[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stalls a tenth of the time. See 'slow turn' in its log."
