# Each alert of rules/store.yaml: when it fires, and that it is silent while all is well.
rule_files: [../rules/store.yaml]
evaluation_interval: 1m
tests:
  - name: MusterStoreDown fires
    interval: 1m
    input_series:
      - series: 'up{job="muster-store", instance="a"}'
        values: '0x10'
      - series: 'up{job="muster-store", instance="b"}'
        values: '1x10'
      - series: 'up{job="muster-store", instance="c"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterStoreDown
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-store", severity: "warning"}
            exp_annotations:
              summary: A member of the store is down.
              description: 'Member a has not been scraped for two minutes.'
      - eval_time: 0m
        alertname: MusterStoreDown
        exp_alerts: []
  - name: MusterStoreMajorityLost fires
    interval: 1m
    input_series:
      - series: 'up{job="muster-store", instance="a"}'
        values: '0x10'
      - series: 'up{job="muster-store", instance="b"}'
        values: '0x10'
      - series: 'up{job="muster-store", instance="c"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 2m
        alertname: MusterStoreMajorityLost
        exp_alerts:
          - exp_labels: {job: "muster-store", severity: "critical"}
            exp_annotations:
              summary: The store has no majority.
              description: 'Only 1 members are up; writes are unavailable (docs/store/cluster.md, "Recover from quorum loss").'
      - eval_time: 0m
        alertname: MusterStoreMajorityLost
        exp_alerts: []
  - name: MusterStoreNoLeader fires
    interval: 1m
    input_series:
      - series: 'etcd_server_has_leader{job="muster-store", instance="a"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 2m
        alertname: MusterStoreNoLeader
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-store", severity: "critical"}
            exp_annotations:
              summary: A member of the store has no leader.
              description: 'Member a has had no leader for a minute; it can neither write nor read linearizably.'
      - eval_time: 0m
        alertname: MusterStoreNoLeader
        exp_alerts: []
  - name: MusterStoreLeaderChanges fires
    interval: 1m
    input_series:
      - series: 'etcd_server_leader_changes_seen_total{job="muster-store", instance="a"}'
        values: '0+1x40'
    alert_rule_test:
      - eval_time: 30m
        alertname: MusterStoreLeaderChanges
        exp_alerts:
          - exp_labels: {job: "muster-store", severity: "warning"}
            exp_annotations:
              summary: The store changes its leader often.
              description: '15 changes in 15 minutes: a slow disk, a slow network, or members without enough CPU.'
      - eval_time: 0m
        alertname: MusterStoreLeaderChanges
        exp_alerts: []
  - name: MusterStoreLeaderChanges does not fire when a member with a high count restarts
    interval: 1m
    input_series:
      - series: 'etcd_server_leader_changes_seen_total{job="muster-store", instance="a"}'
        values: '30x9 0x30'
      - series: 'etcd_server_leader_changes_seen_total{job="muster-store", instance="b"}'
        values: '12x9 13x30'
    alert_rule_test:
      - {eval_time: 15m, alertname: MusterStoreLeaderChanges, exp_alerts: []}
      - {eval_time: 20m, alertname: MusterStoreLeaderChanges, exp_alerts: []}
  - name: MusterStoreDiskSlow fires
    interval: 1m
    input_series:
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-store", instance="a", le="1"}'
        values: '0x40'
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-store", instance="a", le="2"}'
        values: '0+60x40'
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-store", instance="a", le="+Inf"}'
        values: '0+60x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: MusterStoreDiskSlow
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-store", severity: "warning"}
            exp_annotations:
              summary: The disk of a member is slow.
              description: 'Syncs of the log of a take 1.99s at the 99th percentile.'
      - eval_time: 0m
        alertname: MusterStoreDiskSlow
        exp_alerts: []
  - name: MusterStoreDiskFull fires
    interval: 1m
    input_series:
      - series: 'muster_disk_full{job="muster-store", instance="a"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 2m
        alertname: MusterStoreDiskFull
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-store", severity: "critical"}
            exp_annotations:
              summary: The disk of a member is full.
              description: 'Member a has no disk space for its log: it refuses puts and new leases (docs/store/operations.md, "Disks").'
      - eval_time: 0m
        alertname: MusterStoreDiskFull
        exp_alerts: []
  - name: MusterStoreQuotaLow fires
    interval: 1m
    input_series:
      - series: 'etcd_mvcc_db_total_size_in_bytes{job="muster-store", instance="a"}'
        values: '90x30'
      - series: 'etcd_server_quota_backend_bytes{job="muster-store", instance="a"}'
        values: '100x30'
    alert_rule_test:
      - eval_time: 15m
        alertname: MusterStoreQuotaLow
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-store", severity: "warning"}
            exp_annotations:
              summary: The quota of the store is nearly used up.
              description: '90% of the quota is used on a: delete, compact, or raise --quota-backend-bytes.'
      - eval_time: 0m
        alertname: MusterStoreQuotaLow
        exp_alerts: []
  - name: MusterStoreNoSpace fires
    interval: 1m
    input_series:
      - series: 'etcd_debugging_server_alarms{job="muster-store", instance="a", server_id="8e9e", alarm_type="NOSPACE"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 1m
        alertname: MusterStoreNoSpace
        exp_alerts:
          - exp_labels: {instance: "a", server_id: "8e9e", alarm_type: "NOSPACE", job: "muster-store", severity: "critical"}
            exp_annotations:
              summary: 'The store refuses writes: its quota is used up.'
              description: 'Member 8e9e has raised NOSPACE (docs/store/operations.md, "Alarms").'
  - name: MusterStoreCorrupt fires
    interval: 1m
    input_series:
      - series: 'etcd_debugging_server_alarms{job="muster-store", instance="a", server_id="8e9e", alarm_type="CORRUPT"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 1m
        alertname: MusterStoreCorrupt
        exp_alerts:
          - exp_labels: {instance: "a", server_id: "8e9e", alarm_type: "CORRUPT", job: "muster-store", severity: "critical"}
            exp_annotations:
              summary: A member of the store has corrupt data.
              description: 'Member 8e9e refuses clients until it is replaced (docs/store/operations.md, "Corruption checks").'
  - name: MusterStorePeerUnreachable fires
    interval: 1m
    input_series:
      - series: 'etcd_network_active_peers{job="muster-store", instance="a", Local="8e9e", Remote="91bc"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: MusterStorePeerUnreachable
        exp_alerts:
          - exp_labels: {instance: "a", Local: "8e9e", Remote: "91bc", job: "muster-store", severity: "warning"}
            exp_annotations:
              summary: A member cannot reach a peer.
              description: 'Member 8e9e has had no stream to member 91bc for five minutes.'
      - eval_time: 0m
        alertname: MusterStorePeerUnreachable
        exp_alerts: []
  - name: MusterStoreCertificateEnds fires
    interval: 1m
    input_series:
      - series: 'muster_tls_days_to_expiry{job="muster-store", instance="a", ports="client", part="certificate"}'
        values: '10x120'
    alert_rule_test:
      - eval_time: 90m
        alertname: MusterStoreCertificateEnds
        exp_alerts:
          - exp_labels: {instance: "a", ports: "client", part: "certificate", job: "muster-store", severity: "warning"}
            exp_annotations:
              summary: A certificate of the store expires soon.
              description: 'The certificate of client on a expires in 10 days; a replaced file is loaded without a restart.'
      - eval_time: 0m
        alertname: MusterStoreCertificateEnds
        exp_alerts: []
  - name: MusterStoreRequestsRefused fires
    interval: 1m
    input_series:
      - series: 'muster_requests_refused_total{job="muster-store", instance="a"}'
        values: '0+60x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: MusterStoreRequestsRefused
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-store", severity: "warning"}
            exp_annotations:
              summary: The store refuses requests because too many are pending.
              description: 'Member a refuses 1 requests a second.'
      - eval_time: 0m
        alertname: MusterStoreRequestsRefused
        exp_alerts: []
  - name: MusterStoreFilesLow fires
    interval: 1m
    input_series:
      - series: 'os_fd_used{job="muster-store", instance="a"}'
        values: '90x30'
      - series: 'os_fd_limit{job="muster-store", instance="a"}'
        values: '100x30'
    alert_rule_test:
      - eval_time: 15m
        alertname: MusterStoreFilesLow
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-store", severity: "warning"}
            exp_annotations:
              summary: A member is close to its open-file limit.
              description: '90% of the file descriptors of a are used: raise the limit (LimitNOFILE).'
      - eval_time: 0m
        alertname: MusterStoreFilesLow
        exp_alerts: []
  - name: all is well
    interval: 1m
    input_series:
      - series: 'up{job="muster-store", instance="a"}'
        values: '1x120'
      - series: 'up{job="muster-store", instance="b"}'
        values: '1x120'
      - series: 'up{job="muster-store", instance="c"}'
        values: '1x120'
      - series: 'etcd_server_has_leader{job="muster-store", instance="a"}'
        values: '1x120'
      - series: 'etcd_server_leader_changes_seen_total{job="muster-store", instance="a"}'
        values: '1x120'
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-store", instance="a", le="0.001"}'
        values: '0+60x120'
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-store", instance="a", le="+Inf"}'
        values: '0+60x120'
      - series: 'muster_disk_full{job="muster-store", instance="a"}'
        values: '0x120'
      - series: 'etcd_mvcc_db_total_size_in_bytes{job="muster-store", instance="a"}'
        values: '10x120'
      - series: 'etcd_server_quota_backend_bytes{job="muster-store", instance="a"}'
        values: '100x120'
      - series: 'etcd_network_active_peers{job="muster-store", instance="a", Local="8e9e", Remote="91bc"}'
        values: '1x120'
      - series: 'muster_tls_days_to_expiry{job="muster-store", instance="a", ports="client", part="certificate"}'
        values: '300x120'
      - series: 'muster_requests_refused_total{job="muster-store", instance="a"}'
        values: '5x120'
      - series: 'os_fd_used{job="muster-store", instance="a"}'
        values: '10x120'
      - series: 'os_fd_limit{job="muster-store", instance="a"}'
        values: '100x120'
    alert_rule_test:
      - {eval_time: 100m, alertname: MusterStoreDown, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreMajorityLost, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreNoLeader, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreLeaderChanges, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreDiskSlow, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreDiskFull, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreQuotaLow, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreNoSpace, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreCorrupt, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStorePeerUnreachable, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreCertificateEnds, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreRequestsRefused, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterStoreFilesLow, exp_alerts: []}
