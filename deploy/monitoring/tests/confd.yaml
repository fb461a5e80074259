# Each alert of rules/confd.yaml: when it fires, and that it is silent while all is well.
rule_files: [../rules/confd.yaml]
evaluation_interval: 1m
tests:
  - name: MusterConfdDown fires
    interval: 1m
    input_series:
      - series: 'up{job="muster-confd", instance="a"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterConfdDown
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-confd", severity: "warning"}
            exp_annotations:
              summary: A confd is down.
              description: 'Prometheus could not scrape the confd a for two minutes: its files are not being updated.'
      - eval_time: 0m
        alertname: MusterConfdDown
        exp_alerts: []
  - name: MusterConfdSourceAway fires
    interval: 1m
    input_series:
      - series: 'confd_source_connected{job="muster-confd", instance="a"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterConfdSourceAway
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-confd", severity: "warning"}
            exp_annotations:
              summary: A confd cannot reach its store.
              description: 'The files of a are not updated until it reconnects.'
      - eval_time: 0m
        alertname: MusterConfdSourceAway
        exp_alerts: []
  - name: MusterConfdKeysWithheld fires
    interval: 1m
    input_series:
      - series: 'confd_source_trouble{job="muster-confd", instance="a", reason="unconfirmed"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: MusterConfdKeysWithheld
        exp_alerts:
          - exp_labels: {instance: "a", reason: "unconfirmed", job: "muster-confd", severity: "warning"}
            exp_annotations:
              summary: A confd cannot read all of its keys.
              description: 'Files of a are not being updated (unconfirmed); see source.hint in its /status.'
      - eval_time: 0m
        alertname: MusterConfdKeysWithheld
        exp_alerts: []
  - name: MusterConfdFileStale fires
    interval: 1m
    input_series:
      - series: 'confd_resource_stale{job="muster-confd", instance="a", resource="lb"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: MusterConfdFileStale
        exp_alerts:
          - exp_labels: {instance: "a", resource: "lb", job: "muster-confd", severity: "critical"}
            exp_annotations:
              summary: A rendered file is stale.
              description: 'Updating lb on a keeps failing; `muster agents` shows the failing step.'
      - eval_time: 0m
        alertname: MusterConfdFileStale
        exp_alerts: []
  - name: MusterConfdResourceBroken fires
    interval: 1m
    input_series:
      - series: 'confd_resource_load_fault{job="muster-confd", instance="a", resource="lb"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: MusterConfdResourceBroken
        exp_alerts:
          - exp_labels: {instance: "a", resource: "lb", job: "muster-confd", severity: "warning"}
            exp_annotations:
              summary: A resource or template cannot be used.
              description: 'The resource file or template of lb on a is invalid, so the previous version stays active; `muster confd lint` shows the cause.'
      - eval_time: 0m
        alertname: MusterConfdResourceBroken
        exp_alerts: []
  - name: MusterConfdNotReady fires
    interval: 1m
    input_series:
      - series: 'confd_ready{job="muster-confd", instance="a"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: MusterConfdNotReady
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-confd", severity: "warning"}
            exp_annotations:
              summary: A confd has not applied all of its files.
              description: 'The confd a has run for five minutes without applying every file.'
      - eval_time: 0m
        alertname: MusterConfdNotReady
        exp_alerts: []
  - name: MusterConfdRolledBack fires
    interval: 1m
    input_series:
      - series: 'confd_resource_rolled_back_total{job="muster-confd", instance="a", resource="lb"}'
        values: '0 0 0 1 1 1 1 1 1 1'
    alert_rule_test:
      - eval_time: 8m
        alertname: MusterConfdRolledBack
        exp_alerts:
          - exp_labels: {instance: "a", resource: "lb", job: "muster-confd", severity: "warning"}
            exp_annotations:
              summary: A service refused its new file.
              description: 'The last good content of lb was restored on a.'
  - name: MusterConfdReloadsOften fires
    interval: 1m
    input_series:
      - series: 'confd_resource_reloads_total{job="muster-confd", instance="a", resource="lb"}'
        values: '0+60x60'
    alert_rule_test:
      - eval_time: 45m
        alertname: MusterConfdReloadsOften
        exp_alerts:
          - exp_labels: {instance: "a", resource: "lb", job: "muster-confd", severity: "warning"}
            exp_annotations:
              summary: A service is reloaded too often.
              description: 'lb on a is reloaded 1 times a second: raise quiet_min or min_reload_interval.'
      - eval_time: 0m
        alertname: MusterConfdReloadsOften
        exp_alerts: []
  - name: all is well
    interval: 1m
    input_series:
      - series: 'up{job="muster-confd", instance="a"}'
        values: '1x120'
      - series: 'confd_source_connected{job="muster-confd", instance="a"}'
        values: '1x120'
      - series: 'confd_source_trouble{job="muster-confd", instance="a", reason="refused"}'
        values: '0x120'
      - series: 'confd_resource_stale{job="muster-confd", instance="a", resource="lb"}'
        values: '0x120'
      - series: 'confd_resource_load_fault{job="muster-confd", instance="a", resource="lb"}'
        values: '0x120'
      - series: 'confd_ready{job="muster-confd", instance="a"}'
        values: '1x120'
      - series: 'confd_resource_rolled_back_total{job="muster-confd", instance="a", resource="lb"}'
        values: '2x120'
      - series: 'confd_resource_reloads_total{job="muster-confd", instance="a", resource="lb"}'
        values: '0+1x120'
    alert_rule_test:
      - {eval_time: 100m, alertname: MusterConfdDown, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterConfdSourceAway, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterConfdKeysWithheld, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterConfdFileStale, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterConfdResourceBroken, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterConfdNotReady, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterConfdRolledBack, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterConfdReloadsOften, exp_alerts: []}
  - name: MusterCertificateEndsSoon fires
    interval: 1m
    input_series:
      - series: 'confd_certificate_lifetime_left_ratio{job="muster-confd", instance="a", host="90-days"}'
        values: '0.24x20'
      - series: 'confd_certificate_expiry_timestamp_seconds{job="muster-confd", instance="a", host="90-days"}'
        values: '1866240x20'
      - series: 'confd_certificate_lifetime_left_ratio{job="muster-confd", instance="a", host="160-hours"}'
        values: '0.24x20'
      - series: 'confd_certificate_expiry_timestamp_seconds{job="muster-confd", instance="a", host="160-hours"}'
        values: '138240x20'
      - series: 'confd_certificate_lifetime_left_ratio{job="muster-confd", instance="a", host="due"}'
        values: '0.33x20'
      - series: 'confd_certificate_expiry_timestamp_seconds{job="muster-confd", instance="a", host="due"}'
        values: '190080x20'
      - series: 'confd_certificate_lifetime_left_ratio{job="muster-confd", instance="a", host="a-year"}'
        values: '0.24x20'
      - series: 'confd_certificate_expiry_timestamp_seconds{job="muster-confd", instance="a", host="a-year"}'
        values: '7568640x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: MusterCertificateEndsSoon
        exp_alerts:
          - exp_labels: {instance: "a", host: "90-days", job: "muster-confd", severity: "warning"}
            exp_annotations:
              summary: A served certificate has not been renewed.
              description: 'The certificate of 90-days on a has 24% of its lifetime left.'
          - exp_labels: {instance: "a", host: "160-hours", job: "muster-confd", severity: "warning"}
            exp_annotations:
              summary: A served certificate has not been renewed.
              description: 'The certificate of 160-hours on a has 24% of its lifetime left.'
      - eval_time: 0m
        alertname: MusterCertificateEndsSoon
        exp_alerts: []
