# Alerts for a raftnode cluster. The scrape job must have the name raftnode.
groups:
  - name: raftnode
    rules:
      - alert: RaftnodeNoLeader
        expr: max by (job) (raftnode_has_leader) == 0 or sum by (job) (up{job="raftnode"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The cluster has no leader, so writes fail
          description: Start the members that are down. `raftctl status` shows them.

      - alert: RaftnodeReadOnly
        expr: raftnode_read_only == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Disks or memory are full, so the cluster rejects writes
          description: Delete keys, or add space. `raftctl status` says what is full.

      - alert: RaftnodeDataDiffers
        expr: max by (job, peer) (raftnode_peer_data_differs) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.peer }} holds other data than other members"
          description: >
            Keep its data directory, which may have writes that the others lack. `raftctl health` names the remedy.

      # Prometheus keeps the last targets of a discovery URL that fails, so a removed member can remain a target. The
      # second part omits a discovered target if members respond, and none of them knows it.
      - alert: RaftnodeMemberDown
        expr: >
          up{job="raftnode"} == 0
          unless (
            up{job="raftnode", member!=""} and on (job) raftnode_member_info
            unless on (job, member) label_replace(raftnode_member_info, "member", "$1", "address", "(.*)")
          )
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: Start it. If it is lost, `raftctl health` prints the command that replaces it.

      - alert: RaftnodeNoFailureTolerated
        expr: >
          max by (job) (raftnode_failures_tolerated) == 0
          and max by (job) (raftnode_members{kind="voter"}) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The next failure of a member stops all writes
          description: Start the members that are down, or add members.

      # After a takeover, the lost voter is the spare.
      - alert: RaftnodeNoSpareLeft
        expr: max by (job) (raftnode_spares_ready) == 0 and max by (job) (raftnode_spares) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: No spare is left to take over from a voter
          description: A spare has taken over, or is down. Start the member that `raftctl health` names, or replace it.

      - alert: RaftnodeUnstableLeader
        expr: max by (job) (increase(raftnode_elections_total{cause="failure"}[15m])) >= 3
        labels: { severity: warning }
        annotations:
          summary: Leaders have failed three times within 15 minutes
          description: >
            Check the network and the disks. The dashboard of `raftctl tui` shows the cause of each election.

      - alert: RaftnodeSlowDisk
        expr: >
          histogram_quantile(0.99, rate(raftnode_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} takes more than 100 ms for a sync
          description: Each write waits for the disks of a majority. Use a faster disk for the data directory.

      - alert: RaftnodeSlowWrites
        expr: >
          histogram_quantile(0.99, sum by (job, le)
          (rate(raftnode_request_duration_seconds_bucket{operation=~"put|delete|txn|other_write"}[5m]))) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: One of 100 writes takes more than 500 ms
          description: Check disks, CPU and network of the members.

      - alert: RaftnodeMemberBehind
        expr: raftnode_peer_lag_seconds > 30
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.peer }} is more than 30 s behind the leader"
          description: Check whether it runs, and its disk and network.

      - alert: RaftnodeErrors
        expr: >
          sum by (job) (rate(raftnode_request_errors_total{code=~"internal|no_leader|outcome_unknown|overloaded"}[5m]))
          / sum by (job) (rate(raftnode_request_duration_seconds_count[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: More than 1 % of the requests fail
          description: The dashboard shows the errors by code.

      - alert: RaftnodeDiskFullSoon
        expr: predict_linear(raftnode_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a day
          description: Use a larger disk, or set quotas with `raftctl ns set`.

      - alert: RaftnodeMemoryLow
        expr: raftnode_memory_used_bytes / raftnode_memory_max_bytes >= 0.8
        labels: { severity: warning }
        annotations:
          summary: The data of {{ $labels.instance }} takes more than 80 % of its memory limit
          description: Delete keys, add memory, or move to `--store rocksdb`.

      - alert: RaftnodeBackupFailed
        expr: raftnode_backup_failed > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The backup {{ $labels.schedule }} failed"
          description: "`raftctl backup schedule ls` shows the errors."

      - alert: RaftnodeBackupRetentionFailed
        expr: raftnode_backup_retention_failed > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Old backups of {{ $labels.schedule }} were not deleted"
          description: "`raftctl backup schedule ls` shows the error."

      - alert: RaftnodeBackupOverdue
        expr: raftnode_backup_overdue > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The backup {{ $labels.schedule }} is overdue"
          description: "`raftctl backup schedule ls` shows the errors."

      - alert: RaftnodeBackupPaused
        expr: max by (job, schedule) (raftnode_backup_paused) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The backup schedule {{ $labels.schedule }} is paused"
          description: A restore or a recovery pauses all schedules. `raftctl backup schedule resume` continues one.

      - alert: RaftnodeBackupMissing
        expr: max by (job) (raftnode_problems{code="backup_missing"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The last backup of a schedule is gone from its storage
          description: "`raftctl health` names it, and `raftctl backup run` makes a new one."

      - alert: RaftnodeMemberRepaired
        expr: max by (job, instance) (raftnode_problems{code="repaired"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has repaired damaged files"
          description: Check its disk and its memory. Replace the machine if that repeats.

      - alert: RaftnodeSettingIgnored
        expr: max by (job, instance) (raftnode_problems{code="setting_ignored"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} ignores a security setting"
          description: "`raftctl health` names it."

      - alert: RaftnodeCertificateExpiresSoon
        expr: raftnode_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: The certificate of {{ $labels.instance }} expires within 14 days
          description: Replace the files of `--tls-cert` and `--tls-key`. The member needs no restart.

      - alert: RaftnodeAlarm
        expr: raftnode_alarms > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports a problem"
          description: "`raftctl status` explains it."

      # RaftnodeAlarm also fires while problems alternate, and for members before 0.5.
      - alert: RaftnodeProblem
        expr: raftnode_problems{severity="problem"} > 0
        for: 5m
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}"
          description: "`raftctl health` explains it."

      - alert: RaftnodeQuotaNearLimit
        expr: max by (job) (raftnode_quotas_near_limit) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A namespace uses more than 80 % of its quota
          description: "`raftctl status` names it. Delete keys, or raise the quota with `raftctl ns set`."

      - alert: RaftnodeMixedVersions
        expr: count by (job) (count by (job, version) (raftnode_build_info)) > 1
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: The members have had different versions for a day
          description: Upgrade the others, too.
