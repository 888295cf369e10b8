# Run with: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s

tests:
  - name: A healthy cluster causes no alert
    interval: 1m
    input_series:
      - { series: 'up{job="raftnode", instance="a"}', values: "1x120" }
      - { series: 'up{job="raftnode", instance="b"}', values: "1x120" }
      - { series: 'raftnode_has_leader{job="raftnode", instance="a"}', values: "1x120" }
      # One member may lose contact.
      - { series: 'raftnode_has_leader{job="raftnode", instance="b"}', values: "0x120" }
      - { series: 'raftnode_failures_tolerated{job="raftnode", instance="a"}', values: "1x120" }
      - { series: 'raftnode_members{job="raftnode", instance="a", kind="voter"}', values: "3x120" }
      - { series: 'raftnode_elections_total{job="raftnode", instance="a", cause="failure"}', values: "0x115 2x5" }
      # A rolling restart.
      - { series: 'raftnode_elections_total{job="raftnode", instance="a", cause="transfer"}', values: "0x115 5x5" }
      - { series: 'raftnode_certificate_expiry_timestamp_seconds{job="raftnode", instance="a"}', values: "1300000x120" }
      - { series: 'raftnode_read_only{job="raftnode", instance="a"}', values: "0x120" }
      - { series: 'raftnode_memory_used_bytes{job="raftnode", instance="a"}', values: "79x120" }
      - { series: 'raftnode_memory_max_bytes{job="raftnode", instance="a"}', values: "100x120" }
      - { series: 'raftnode_quotas_near_limit{job="raftnode", instance="a"}', values: "0x120" }
      - { series: 'raftnode_alarms{job="raftnode", instance="a"}', values: "0x120" }
      - { series: 'raftnode_peer_lag_seconds{job="raftnode", instance="a", peer="b"}', values: "1x120" }
      - { series: 'raftnode_disk_free_bytes{job="raftnode", instance="a"}', values: "1000000-1x120" }
      - { series: 'raftnode_build_info{job="raftnode", instance="a", version="1"}', values: "1x120" }
      - { series: 'raftnode_request_errors_total{job="raftnode", code="condition_failed"}', values: "0+60x120" }
      - { series: 'raftnode_request_errors_total{job="raftnode", code="no_leader"}', values: "0+1x120" }
      - { series: 'raftnode_request_duration_seconds_count{job="raftnode"}', values: "0+6000x120" }
      - { series: 'raftnode_request_duration_seconds_bucket{job="raftnode", operation="put", le="0.262144"}', values: "0+1000x120" }
      - { series: 'raftnode_request_duration_seconds_bucket{job="raftnode", operation="put", le="+Inf"}', values: "0+1001x120" }
      - { series: 'raftnode_log_sync_duration_seconds_bucket{job="raftnode", le="0.065536"}', values: "0+1000x120" }
      - { series: 'raftnode_log_sync_duration_seconds_bucket{job="raftnode", le="+Inf"}', values: "0+1001x120" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 2h, exp_samples: [] }

  - name: A cluster in trouble causes the alert for each problem
    interval: 1m
    input_series:
      - { series: 'up{job="raftnode", instance="a"}', values: "1x1600" }
      - { series: 'up{job="raftnode", instance="b"}', values: "0x1600" }
      - { series: 'raftnode_has_leader{job="raftnode", instance="a"}', values: "0x1600" }
      - { series: 'raftnode_failures_tolerated{job="raftnode", instance="a"}', values: "0x1600" }
      - { series: 'raftnode_members{job="raftnode", instance="a", kind="voter"}', values: "3x1600" }
      - { series: 'raftnode_elections_total{job="raftnode", instance="a", cause="failure"}', values: "1+1x1600" }
      - { series: 'raftnode_certificate_expiry_timestamp_seconds{job="raftnode", instance="a"}', values: "1300000x1600" }
      - { series: 'raftnode_read_only{job="raftnode", instance="a"}', values: "1x1600" }
      - { series: 'raftnode_memory_used_bytes{job="raftnode", instance="a"}', values: "81x1600" }
      - { series: 'raftnode_memory_max_bytes{job="raftnode", instance="a"}', values: "100x1600" }
      - { series: 'raftnode_quotas_near_limit{job="raftnode", instance="a"}', values: "1x1600" }
      - { series: 'raftnode_alarms{job="raftnode", instance="a"}', values: "2x1600" }
      - { series: 'raftnode_backup_failed{job="raftnode", instance="a", schedule="s"}', values: "1x1600" }
      - { series: 'raftnode_backup_overdue{job="raftnode", instance="a", schedule="s"}', values: "1x1600" }
      - { series: 'raftnode_backup_retention_failed{job="raftnode", instance="a", schedule="s"}', values: "1x1600" }
      - { series: 'raftnode_peer_lag_seconds{job="raftnode", instance="a", peer="b"}', values: "31x1600" }
      - { series: 'raftnode_peer_data_differs{job="raftnode", instance="a", peer="b"}', values: "1x1600" }
      - { series: 'raftnode_disk_free_bytes{job="raftnode", instance="a"}', values: "1000000-600x1600" }
      - { series: 'raftnode_build_info{job="raftnode", instance="a", version="1"}', values: "1x1600" }
      - { series: 'raftnode_build_info{job="raftnode", instance="b", version="2"}', values: "1x1600" }
      - { series: 'raftnode_request_errors_total{job="raftnode", code="no_leader"}', values: "0+2x1600" }
      - { series: 'raftnode_request_duration_seconds_count{job="raftnode"}', values: "0+100x1600" }
      - { series: 'raftnode_request_duration_seconds_bucket{job="raftnode", operation="put", le="0.524288"}', values: "0+90x1600" }
      - { series: 'raftnode_request_duration_seconds_bucket{job="raftnode", operation="put", le="1.048576"}', values: "0+100x1600" }
      - { series: 'raftnode_request_duration_seconds_bucket{job="raftnode", operation="put", le="+Inf"}', values: "0+100x1600" }
      - { series: 'raftnode_log_sync_duration_seconds_bucket{job="raftnode", le="0.131072"}', values: "0+90x1600" }
      - { series: 'raftnode_log_sync_duration_seconds_bucket{job="raftnode", le="0.262144"}', values: "0+100x1600" }
      - { series: 'raftnode_log_sync_duration_seconds_bucket{job="raftnode", le="+Inf"}', values: "0+100x1600" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 26h
        exp_samples:
          - { labels: '{alertname="RaftnodeAlarm"}', value: 1 }
          - { labels: '{alertname="RaftnodeBackupFailed"}', value: 1 }
          - { labels: '{alertname="RaftnodeBackupOverdue"}', value: 1 }
          - { labels: '{alertname="RaftnodeBackupRetentionFailed"}', value: 1 }
          - { labels: '{alertname="RaftnodeCertificateExpiresSoon"}', value: 1 }
          - { labels: '{alertname="RaftnodeDataDiffers"}', value: 1 }
          - { labels: '{alertname="RaftnodeDiskFullSoon"}', value: 1 }
          - { labels: '{alertname="RaftnodeErrors"}', value: 1 }
          - { labels: '{alertname="RaftnodeMemberBehind"}', value: 1 }
          - { labels: '{alertname="RaftnodeMemberDown"}', value: 1 }
          - { labels: '{alertname="RaftnodeMemoryLow"}', value: 1 }
          - { labels: '{alertname="RaftnodeMixedVersions"}', value: 1 }
          - { labels: '{alertname="RaftnodeNoFailureTolerated"}', value: 1 }
          - { labels: '{alertname="RaftnodeNoLeader"}', value: 1 }
          - { labels: '{alertname="RaftnodeQuotaNearLimit"}', value: 1 }
          - { labels: '{alertname="RaftnodeReadOnly"}', value: 1 }
          - { labels: '{alertname="RaftnodeSlowDisk"}', value: 1 }
          - { labels: '{alertname="RaftnodeSlowWrites"}', value: 1 }
          - { labels: '{alertname="RaftnodeUnstableLeader"}', value: 1 }

  - name: A cluster without any member that responds has no leader
    interval: 1m
    input_series:
      - { series: 'up{job="raftnode", instance="a"}', values: "0x10" }
      - { series: 'up{job="raftnode", instance="b"}', values: "0x10" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="RaftnodeNoLeader"}', value: 1 }

  - name: a problem has its code, and the released alarm keeps its labels
    interval: 1m
    input_series:
      - { series: 'raftnode_alarms{job="raftnode", instance="a"}', values: "1x10" }
      - { series: 'raftnode_problems{job="raftnode", instance="a", code="clock_skew", severity="problem"}', values: "1x10" }
      - { series: 'raftnode_problems{job="raftnode", instance="a", code="erasing", severity="notice"}', values: "1x10" }
    promql_expr_test:
      - expr: 'count by (alertname, code) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="RaftnodeAlarm"}', value: 1 }
          - { labels: '{alertname="RaftnodeProblem", code="clock_skew"}', value: 1 }

  - name: repairs, ignored settings, and paused or missing backups have alerts
    interval: 1m
    input_series:
      - { series: 'raftnode_backup_paused{job="raftnode", instance="a", schedule="daily"}', values: "1x70" }
      - { series: 'raftnode_problems{job="raftnode", instance="a", code="backup_missing"}', values: "1x70" }
      - { series: 'raftnode_problems{job="raftnode", instance="a", code="repaired"}', values: "1x70" }
      - { series: 'raftnode_problems{job="raftnode", instance="a", code="setting_ignored"}', values: "1x70" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 70m
        exp_samples:
          - { labels: '{alertname="RaftnodeBackupMissing"}', value: 1 }
          - { labels: '{alertname="RaftnodeBackupPaused"}', value: 1 }
          - { labels: '{alertname="RaftnodeMemberRepaired"}', value: 1 }
          - { labels: '{alertname="RaftnodeSettingIgnored"}', value: 1 }

  - name: A removed member causes no alert, although it remains a discovered target
    interval: 1m
    input_series:
      - { series: 'up{job="raftnode", instance="a", member="a"}', values: "1x10 0x10" }
      - { series: 'up{job="raftnode", instance="down", member="down"}', values: "0x20" }
      - { series: 'up{job="raftnode", instance="removed", member="removed"}', values: "0x20" }
      - { series: 'up{job="raftnode", instance="static"}', values: "0x20" }
      - { series: 'raftnode_member_info{job="raftnode", instance="a", member="a", address="a"}', values: "1x10 stale" }
      - { series: 'raftnode_member_info{job="raftnode", instance="a", member="a", address="down"}', values: "1x10 stale" }
    promql_expr_test:
      - expr: 'count by (instance) (ALERTS{alertname="RaftnodeMemberDown", alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{instance="down"}', value: 1 }
          - { labels: '{instance="static"}', value: 1 }
      # No member responds, so nothing tells which ones were removed.
      - expr: 'count(ALERTS{alertname="RaftnodeMemberDown", alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - { labels: '{}', value: 4 }

  - name: A takeover leaves no spare until the old voter returns, and a cluster needs none
    interval: 1m
    input_series:
      - { series: 'raftnode_spares{job="raftnode", instance="a"}', values: "1x30 0x10" }
      - { series: 'raftnode_spares_ready{job="raftnode", instance="a"}', values: "1x9 0x10 1x9 0x10" }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="RaftnodeNoSpareLeft"}', value: 1 }
      - { expr: ALERTS, eval_time: 25m, exp_samples: [] }
      - { expr: ALERTS, eval_time: 40m, exp_samples: [] }
