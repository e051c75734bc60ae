# Prometheus alert rules for Peerage. They assume that the scrape job is named `peerage`.
groups:
  - name: peerage
    rules:
      - alert: PeerageNodeDown
        expr: up{job="peerage"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."
          description: "Start it, or replace it if it is gone for good."

      - alert: PeerageNotReady
        expr: peerage_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready for requests."
          description: "`peerage status --check` says why."

      - alert: PeeragePartlyUnavailable
        expr: peerage_failing == 1 unless peerage_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is ready, but cannot serve some requests."
          description: "`peerage status --check` says which, and why."

      - alert: PeerageLogStalled
        expr: peerage_log_stalled == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A consensus log does not answer {{ $labels.instance }}."
          description: "Check the disks of the replicas, and the links between them."

      - alert: PeeragePeerUnreachable
        expr: peerage_peer_reachable == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.peer }}."
          description: "Check that node, the network between the two, and their certificates."

      - alert: PeeragePeerSlow
        expr: peerage_peer_slow == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} answers {{ $labels.instance }} slowly."
          description: "`peerage status` says whether the node or the link is slow."

      - alert: PeerageUnderReplicated
        expr: peerage_ring_copies < peerage_ring_replicas
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Some keys have too few copies, as {{ $labels.instance }} sees it."
          description: "Restore, replace or remove the missing node."

      - alert: PeerageRequestsFailing
        expr: |
          sum without (code) (rate(peerage_faults_total{code=~"unavailable|timed_out|outcome_unknown|overloaded"}[5m]))
            > 0.01 * sum without (command, outcome) (rate(peerage_requests_total[5m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 1 % of the requests at {{ $labels.instance }} fail."
          description: "Look at peerage_faults_total by code."

      - alert: PeerageSlowRequests
        expr: |
          histogram_quantile(0.99, sum without (command)
            (rate(peerage_request_duration_seconds_bucket{command=~"get|set"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One GET or SET in a hundred takes over 250 ms at {{ $labels.instance }}."
          description: "Compare with the fsync durations of all nodes."

      - alert: PeerageSlowFsync
        expr: histogram_quantile(0.99, rate(peerage_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One fsync in a hundred takes over 100 ms on {{ $labels.instance }}."
          description: "The disk is overloaded or failing."

      - alert: PeerageDiskFilling
        expr: peerage_disk_filling == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is over 85 % full."
          description: "Enlarge it, delete keys or add a node."

      - alert: PeerageDiskFull
        expr: peerage_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses new values because its disk is full."
          description: "Free some space; writes then resume."

      - alert: PeerageDiskSlow
        expr: peerage_disk_slow == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Every fsync on {{ $labels.instance }} takes 200 ms or more."
          description: "The disk is overloaded or failing."

      - alert: PeerageDiskStalled
        expr: peerage_disk_stalled == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} does not respond."
          description: "Check the disk. Writes at this node may time out meanwhile."

      - alert: PeerageShardStuck
        expr: peerage_shard_stuck == 1
        labels: {severity: critical}
        annotations:
          summary: "A shard of {{ $labels.instance }} is stuck."
          description: "Restart the node."

      - alert: PeerageMemoryFilling
        expr: peerage_memory_fill_ratio > 0.85
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 85 % of its memory for keys."
          description: "It refuses new values at 100 %. Raise memory_bytes or add a node."

      - alert: PeerageOutOfMemory
        expr: |
          peerage_memory_full == 1
            or sum without (code) (increase(peerage_faults_total{code="out_of_memory"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses new values for lack of memory."
          description: "Raise memory_bytes or delete keys."

      - alert: PeerageCorruption
        # What a node finds at startup is there at the first scrape, so it shows no increase.
        expr: |
          increase(peerage_storage_corrupt_regions_total[1h]) > 0
            or (peerage_storage_corrupt_regions_total > 0 and time() - process_start_time_seconds < 3600)
            or increase(peerage_storage_corrupt_records_total[1h]) > 0
            or increase(peerage_anti_entropy_content_repairs_total[1h]) > 0
            or increase(peerage_faults_total{code="damaged"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found corrupt data."
          description: "Check the disks, and run `peerage verify --keys`."

      - alert: PeerageConnectionsRunningOut
        expr: peerage_connections{port="client"} > ignoring (port) 0.9 * peerage_connections_limit
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has over 90 % of its connections in use."
          description: "Look for a client that leaks them, or raise connections_max."

      - alert: PeerageHintsPending
        expr: peerage_hints_pending > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has held hints for an hour."
          description: "The nodes that they are for are down or cannot keep up."

      - alert: PeerageReplicasBehind
        expr: peerage_anti_entropy_lag_writes > 10000
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Other replicas lack many writes of {{ $labels.instance }}."
          description: "`peerage verify` shows which; sync_bytes_per_s may be too low."

      - alert: PeerageSiteUnreachable
        expr: peerage_site_reachable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach site {{ $labels.peer_site }}."
          description: "Requests at the level local go on. `peerage status` says what has stopped."

      - alert: PeerageSiteLagging
        expr: peerage_site_lag_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Site {{ $labels.peer_site }} is over a minute behind {{ $labels.instance }}."
          description: "Losing this site now would lose writes. Check the link and sync_bytes_per_s."

      - alert: PeerageRingChangeBlocked
        expr: peerage_ring_change_blocked == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A ring change is stuck, as {{ $labels.instance }} sees it."
          description: "`peerage status` says what it waits for."

      - alert: PeerageFrequentElections
        expr: increase(peerage_elections_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen repeated elections."
          description: "The primary is overloaded, or the network is unstable."

      - alert: PeerageIndexBehind
        expr: |
          peerage_index_lag_changes > 10000 or peerage_index_lag_partitions > 0 or peerage_index_failed > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The search index of {{ $labels.instance }} is behind."
          description: "`peerage index status` shows its progress."

      - alert: PeerageLateRollback
        expr: peerage_rollback_partitions_at_risk > 0
        labels: {severity: critical}
        annotations:
          summary: "A node has served from a restored or copied disk, so writes may be lost."
          description: "`peerage status` names the node and the partitions at risk."

      - alert: PeerageClockSkew
        expr: abs(peerage_clock_skew_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is over a second off."
          description: "Check its time synchronisation; TTLs need most clocks to be right."

      - alert: PeerageCertificateExpiring
        expr: peerage_tls_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate chain of {{ $labels.instance }} expires within three weeks."
          description: "Run `peerage certs create NAME --renew`, or renew the CA that expires."

  # These need the --metrics-file of `peerage backup follow`, in node_exporter's textfile collector.
  - name: peerage-backup
    rules:
      # Restore points pause during a full backup. One that advances may take six hours.
      - alert: PeerageBackupStale
        expr: >
          time() - peerage_backup_timestamp_seconds > 2 * peerage_backup_interval_seconds + 300
          unless (
            time() - peerage_backup_progress_timestamp_seconds < 300
            unless (
              peerage_backup_progress_timestamp_seconds offset 6h > 0
              and peerage_backup_timestamp_seconds == peerage_backup_timestamp_seconds offset 6h
            )
          )
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The continuous backup on {{ $labels.instance }} has no recent restore point."
          description: "`journalctl -u peerage-backup` says why."

      - alert: PeerageBackupMetricsMissing
        expr: >
          count by (job, instance) (last_over_time(peerage_backup_timestamp_seconds[7d]))
          unless on (job, instance) peerage_backup_timestamp_seconds
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The continuous backup on {{ $labels.instance }} no longer reports."
          description: "Check its host and metrics file. If it was retired, silence this alert."

      - alert: PeerageBackupIncomplete
        expr: peerage_backup_damaged_collections > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup on {{ $labels.instance }} lacks a damaged collection."
          description: "Its log names the key. Restore that from an earlier time, or salvage it."
