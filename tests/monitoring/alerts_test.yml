# For `promtool test rules`: every rule fires for some node, and none for the node `well`.
rule_files: [../../dist/monitoring/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{instance="sick",job="peerage"}', values: "0+0x70"}
      - {series: 'up{instance="well",job="peerage"}', values: "1+0x70"}
      - {series: 'peerage_ready{instance="sick"}', values: "0+0x70"}
      - {series: 'peerage_ready{instance="well"}', values: "1+0x70"}
      - {series: 'peerage_peer_reachable{instance="sick",peer="n2"}', values: "0+0x70"}
      - {series: 'peerage_peer_reachable{instance="well",peer="n2"}', values: "1+0x70"}
      - {series: 'peerage_ring_copies{instance="sick"}', values: "2+0x70"}
      - {series: 'peerage_ring_copies{instance="well"}', values: "3+0x70"}
      - {series: 'peerage_ring_replicas{instance="sick"}', values: "3+0x70"}
      - {series: 'peerage_ring_replicas{instance="well"}', values: "3+0x70"}
      - {series: 'peerage_requests_total{instance="sick",command="get",outcome="ok"}', values: "0+1000x70"}
      - {series: 'peerage_requests_total{instance="well",command="get",outcome="ok"}', values: "0+1000x70"}
      - {series: 'peerage_faults_total{instance="sick",code="unavailable"}', values: "0+50x70"}
      - {series: 'peerage_faults_total{instance="well",code="unavailable"}', values: "0+1x70"}
      - {series: 'peerage_faults_total{instance="sick",code="out_of_memory"}', values: "0+1x70"}
      - {series: 'peerage_faults_total{instance="well",code="out_of_memory"}', values: "0+0x70"}
      - {series: 'peerage_request_duration_seconds_bucket{instance="sick",command="get",le="0.1"}', values: "0+50x70"}
      - {series: 'peerage_request_duration_seconds_bucket{instance="well",command="get",le="0.1"}', values: "0+100x70"}
      - {series: 'peerage_request_duration_seconds_bucket{instance="sick",command="get",le="1.0"}', values: "0+100x70"}
      - {series: 'peerage_request_duration_seconds_bucket{instance="well",command="get",le="1.0"}', values: "0+100x70"}
      - {series: 'peerage_request_duration_seconds_bucket{instance="sick",command="get",le="+Inf"}', values: "0+100x70"}
      - {series: 'peerage_request_duration_seconds_bucket{instance="well",command="get",le="+Inf"}', values: "0+100x70"}
      - {series: 'peerage_fsync_duration_seconds_bucket{instance="sick",le="0.01"}', values: "0+50x70"}
      - {series: 'peerage_fsync_duration_seconds_bucket{instance="well",le="0.01"}', values: "0+100x70"}
      - {series: 'peerage_fsync_duration_seconds_bucket{instance="sick",le="1.0"}', values: "0+100x70"}
      - {series: 'peerage_fsync_duration_seconds_bucket{instance="well",le="1.0"}', values: "0+100x70"}
      - {series: 'peerage_fsync_duration_seconds_bucket{instance="sick",le="+Inf"}', values: "0+100x70"}
      - {series: 'peerage_fsync_duration_seconds_bucket{instance="well",le="+Inf"}', values: "0+100x70"}
      - {series: 'peerage_peer_slow{instance="sick",peer="n2"}', values: "1+0x70"}
      - {series: 'peerage_peer_slow{instance="well",peer="n2"}', values: "0+0x70"}
      - {series: 'peerage_disk_filling{instance="sick"}', values: "1+0x70"}
      - {series: 'peerage_disk_filling{instance="well"}', values: "0+0x70"}
      - {series: 'peerage_disk_full{instance="sick"}', values: "1+0x70"}
      - {series: 'peerage_disk_full{instance="well"}', values: "0+0x70"}
      - {series: 'peerage_disk_stalled{instance="sick"}', values: "1+0x70"}
      - {series: 'peerage_disk_stalled{instance="well"}', values: "0+0x70"}
      - {series: 'peerage_shard_stuck{instance="sick"}', values: "1+0x70"}
      - {series: 'peerage_shard_stuck{instance="well"}', values: "0+0x70"}
      - {series: 'peerage_failing{instance="sick"}', values: "1+0x70"}
      - {series: 'peerage_failing{instance="well"}', values: "0+0x70"}
      - {series: 'peerage_log_stalled{instance="sick"}', values: "1+0x70"}
      - {series: 'peerage_log_stalled{instance="well"}', values: "0+0x70"}
      - {series: 'peerage_disk_slow{instance="sick"}', values: "1+0x70"}
      - {series: 'peerage_disk_slow{instance="well"}', values: "0+0x70"}
      - {series: 'peerage_memory_fill_ratio{instance="sick"}', values: "0.9+0x70"}
      - {series: 'peerage_memory_fill_ratio{instance="well"}', values: "0.5+0x70"}
      - {series: 'peerage_storage_corrupt_regions_total{instance="sick"}', values: "0+1x70"}
      - {series: 'peerage_storage_corrupt_regions_total{instance="well"}', values: "0+0x70"}
      - {series: 'peerage_connections{instance="sick",port="client"}', values: "95+0x70"}
      - {series: 'peerage_connections{instance="well",port="client"}', values: "5+0x70"}
      - {series: 'peerage_connections_limit{instance="sick"}', values: "100+0x70"}
      - {series: 'peerage_connections_limit{instance="well"}', values: "100+0x70"}
      - {series: 'peerage_hints_pending{instance="sick"}', values: "7+0x70"}
      - {series: 'peerage_hints_pending{instance="well"}', values: "0+0x70"}
      - {series: 'peerage_anti_entropy_lag_writes{instance="sick"}', values: "20000+0x70"}
      - {series: 'peerage_anti_entropy_lag_writes{instance="well"}', values: "3+0x70"}
      - {series: 'peerage_site_reachable{instance="sick",peer_site="us"}', values: "0+0x70"}
      - {series: 'peerage_site_reachable{instance="well",peer_site="us"}', values: "1+0x63 0 1+0x6"}
      - {series: 'peerage_site_lag_seconds{instance="sick",peer_site="us"}', values: "0+60x70"}
      - {series: 'peerage_site_lag_seconds{instance="well",peer_site="us"}', values: "5+0x70"}
      - {series: 'peerage_ring_change_blocked{instance="sick"}', values: "1+0x70"}
      - {series: 'peerage_ring_change_blocked{instance="well"}', values: "0+0x70"}
      - {series: 'peerage_elections_total{instance="sick"}', values: "0+1x70"}
      - {series: 'peerage_elections_total{instance="well"}', values: "1+0x70"}
      - {series: 'peerage_index_lag_changes{instance="sick"}', values: "20000+0x70"}
      - {series: 'peerage_index_lag_changes{instance="well"}', values: "3+0x70"}
      - {series: 'peerage_clock_skew_seconds{instance="sick"}', values: "-5+0x70"}
      - {series: 'peerage_clock_skew_seconds{instance="well"}', values: "0.01+0x70"}
      - {series: 'peerage_tls_certificate_expiry_timestamp_seconds{instance="sick"}', values: "86400+0x70"}
      - {series: 'peerage_tls_certificate_expiry_timestamp_seconds{instance="well"}', values: "8640000+0x70"}
    promql_expr_test:
      - expr: count by (instance) (count by (instance, alertname) (ALERTS{alertstate="firing"}))
        eval_time: 65m
        exp_samples: [{labels: '{instance="sick"}', value: 27}]
  # A replica that is full fails no request of its own, and corruption found at startup never grows.
  - interval: 1m
    input_series:
      - {series: 'peerage_memory_full{instance="full"}', values: "1+0x70"}
      - {series: 'peerage_failing{instance="full"}', values: "1+0x70"}
      - {series: 'peerage_ready{instance="full"}', values: "1+0x70"}
      - {series: 'peerage_storage_corrupt_regions_total{instance="rotten"}', values: "1+0x70"}
      - {series: 'process_start_time_seconds{instance="rotten"}', values: "0+0x70"}
    promql_expr_test:
      - expr: count by (instance, alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{instance="full",alertname="PeerageOutOfMemory"}', value: 1}
          - {labels: '{instance="full",alertname="PeeragePartlyUnavailable"}', value: 1}
          - {labels: '{instance="rotten",alertname="PeerageCorruption"}', value: 1}
  # A backup is stale by its own interval.
  - interval: 1m
    input_series:
      - {series: 'peerage_backup_timestamp_seconds{instance="stopped"}', values: "0+0x30"}
      - {series: 'peerage_backup_interval_seconds{instance="stopped"}', values: "10+0x30"}
      - {series: 'peerage_backup_timestamp_seconds{instance="hourly"}', values: "0+0x30"}
      - {series: 'peerage_backup_interval_seconds{instance="hourly"}', values: "3600+0x30"}
      - {series: 'peerage_backup_timestamp_seconds{instance="running"}', values: "0+60x30"}
      - {series: 'peerage_backup_interval_seconds{instance="running"}', values: "10+0x30"}
      - {series: 'peerage_backup_damaged_collections{instance="running"}', values: "1+0x30"}
    promql_expr_test:
      - expr: count by (instance, alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{instance="stopped",alertname="PeerageBackupStale"}', value: 1}
          - {labels: '{instance="running",alertname="PeerageBackupIncomplete"}', value: 1}
  # A full backup is no alarm while it advances, unless it never ends. Vanished metrics are one.
  - interval: 1m
    input_series:
      - series: 'peerage_backup_timestamp_seconds{instance="copying"}'
        values: "0+0x400"
      - series: 'peerage_backup_interval_seconds{instance="copying"}'
        values: "10+0x400"
      - series: 'peerage_backup_progress_timestamp_seconds{instance="copying"}'
        values: "0+60x400"
      - series: 'peerage_backup_timestamp_seconds{instance="stuck"}'
        values: "0+0x400"
      - series: 'peerage_backup_interval_seconds{instance="stuck"}'
        values: "10+0x400"
      - series: 'peerage_backup_progress_timestamp_seconds{instance="stuck"}'
        values: "60+0x400"
      - series: 'peerage_backup_timestamp_seconds{instance="gone"}'
        values: "0+60x5 stale"
    promql_expr_test:
      - expr: count by (instance, alertname) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{instance="stuck",alertname="PeerageBackupStale"}', value: 1}
          - {labels: '{instance="gone",alertname="PeerageBackupMetricsMissing"}', value: 1}
      - expr: count by (instance, alertname) (ALERTS{alertstate="firing"})
        eval_time: 390m
        exp_samples:
          - {labels: '{instance="copying",alertname="PeerageBackupStale"}', value: 1}
          - {labels: '{instance="stuck",alertname="PeerageBackupStale"}', value: 1}
          - {labels: '{instance="gone",alertname="PeerageBackupMetricsMissing"}', value: 1}
