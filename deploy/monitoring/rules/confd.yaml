# Alerts about confds. Job names are those of prometheus.yml.
groups:
  - name: muster-confd
    rules:
      - alert: MusterConfdDown
        expr: 'up{job="muster-confd"} == 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A confd is down.
          description: 'Prometheus could not scrape the confd {{ $labels.instance }} for two minutes: its files are not being updated.'
      - alert: MusterConfdSourceAway
        expr: 'confd_source_connected{job="muster-confd"} == 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A confd cannot reach its store.
          description: 'The files of {{ $labels.instance }} are not updated until it reconnects.'
      - alert: MusterConfdKeysWithheld
        expr: 'confd_source_trouble{job="muster-confd"} == 1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A confd cannot read all of its keys.
          description: 'Files of {{ $labels.instance }} are not being updated ({{ $labels.reason }}); see source.hint in its /status.'
      - alert: MusterConfdFileStale
        expr: 'confd_resource_stale{job="muster-confd"} == 1'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A rendered file is stale.
          description: 'Updating {{ $labels.resource }} on {{ $labels.instance }} keeps failing; `muster agents` shows the failing step.'
      - alert: MusterConfdResourceBroken
        expr: 'confd_resource_load_fault{job="muster-confd"} == 1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A resource or template cannot be used.
          description: 'The resource file or template of {{ $labels.resource }} on {{ $labels.instance }} is invalid, so the previous version stays active; `muster confd lint` shows the cause.'
      - alert: MusterConfdNotReady
        expr: 'confd_ready{job="muster-confd"} == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A confd has not applied all of its files.
          description: 'The confd {{ $labels.instance }} has run for five minutes without applying every file.'
      - alert: MusterConfdRolledBack
        expr: 'increase(confd_resource_rolled_back_total{job="muster-confd"}[15m]) > 0'
        labels: {severity: warning}
        annotations:
          summary: A service refused its new file.
          description: 'The last good content of {{ $labels.resource }} was restored on {{ $labels.instance }}.'
      - alert: MusterConfdReloadsOften
        expr: 'rate(confd_resource_reloads_total{job="muster-confd"}[15m]) > 0.5'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A service is reloaded too often.
          description: '{{ $labels.resource }} on {{ $labels.instance }} is reloaded {{ $value | humanize }} times a second: raise quiet_min or min_reload_interval.'
      # Clients of ACME renew with a third of the lifetime left, or earlier. A quarter is 22 of 90 days, and 40 of 160 hours.
      - alert: MusterCertificateEndsSoon
        expr: 'confd_certificate_lifetime_left_ratio{job="muster-confd"} < 0.25 and confd_certificate_expiry_timestamp_seconds{job="muster-confd"} - time() < 30 * 86400'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A served certificate has not been renewed.
          description: 'The certificate of {{ $labels.host }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} of its lifetime left.'
