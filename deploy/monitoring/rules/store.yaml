# Alerts about the store. What each means and what to do: docs/store/operations.md. Job names are those of prometheus.yml.
groups:
  - name: muster-store
    rules:
      - alert: MusterStoreDown
        expr: 'up{job="muster-store"} == 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A member of the store is down.
          description: 'Member {{ $labels.instance }} has not been scraped for two minutes.'
      - alert: MusterStoreMajorityLost
        expr: 'sum by (job) (up{job="muster-store"}) < (count by (job) (up{job="muster-store"}) + 1) / 2'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The store has no majority.
          description: 'Only {{ $value }} members are up; writes are unavailable (docs/store/cluster.md, "Recover from quorum loss").'
      - alert: MusterStoreNoLeader
        expr: 'etcd_server_has_leader{job="muster-store"} == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A member of the store has no leader.
          description: 'Member {{ $labels.instance }} has had no leader for a minute; it can neither write nor read linearizably.'
      - alert: MusterStoreLeaderChanges
        expr: 'max by (job) (increase(etcd_server_leader_changes_seen_total{job="muster-store"}[15m])) >= 4'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The store changes its leader often.
          description: '{{ $value | humanize }} changes in 15 minutes: a slow disk, a slow network, or members without enough CPU.'
      - alert: MusterStoreDiskSlow
        expr: 'histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-store"}[5m])) > 0.5'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of a member is slow.
          description: 'Syncs of the log of {{ $labels.instance }} take {{ $value | humanizeDuration }} at the 99th percentile.'
      - alert: MusterStoreDiskFull
        expr: 'muster_disk_full{job="muster-store"} == 1'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of a member is full.
          description: 'Member {{ $labels.instance }} has no disk space for its log: it refuses puts and new leases (docs/store/operations.md, "Disks").'
      - alert: MusterStoreQuotaLow
        expr: 'etcd_mvcc_db_total_size_in_bytes{job="muster-store"} / etcd_server_quota_backend_bytes{job="muster-store"} > 0.8'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The quota of the store is nearly used up.
          description: '{{ $value | humanizePercentage }} of the quota is used on {{ $labels.instance }}: delete, compact, or raise --quota-backend-bytes.'
      - alert: MusterStoreNoSpace
        expr: 'etcd_debugging_server_alarms{job="muster-store", alarm_type="NOSPACE"} == 1'
        labels: {severity: critical}
        annotations:
          summary: 'The store refuses writes: its quota is used up.'
          description: 'Member {{ $labels.server_id }} has raised NOSPACE (docs/store/operations.md, "Alarms").'
      - alert: MusterStoreCorrupt
        expr: 'etcd_debugging_server_alarms{job="muster-store", alarm_type="CORRUPT"} == 1'
        labels: {severity: critical}
        annotations:
          summary: A member of the store has corrupt data.
          description: 'Member {{ $labels.server_id }} refuses clients until it is replaced (docs/store/operations.md, "Corruption checks").'
      - alert: MusterStorePeerUnreachable
        expr: 'etcd_network_active_peers{job="muster-store"} == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member cannot reach a peer.
          description: 'Member {{ $labels.Local }} has had no stream to member {{ $labels.Remote }} for five minutes.'
      - alert: MusterStoreCertificateEnds
        expr: 'muster_tls_days_to_expiry{job="muster-store"} < 14'
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A certificate of the store expires soon.
          description: 'The {{ $labels.part }} of {{ $labels.ports }} on {{ $labels.instance }} expires in {{ $value | humanize }} days; a replaced file is loaded without a restart.'
      - alert: MusterStoreRequestsRefused
        expr: 'rate(muster_requests_refused_total{job="muster-store"}[5m]) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The store refuses requests because too many are pending.
          description: 'Member {{ $labels.instance }} refuses {{ $value | humanize }} requests a second.'
      - alert: MusterStoreFilesLow
        expr: 'os_fd_used{job="muster-store"} / os_fd_limit{job="muster-store"} > 0.8'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A member is close to its open-file limit.
          description: '{{ $value | humanizePercentage }} of the file descriptors of {{ $labels.instance }} are used: raise the limit (LimitNOFILE).'
