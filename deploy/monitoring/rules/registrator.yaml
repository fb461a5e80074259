# Alerts about registrators. Job names are those of prometheus.yml.
groups:
  - name: muster-registrator
    rules:
      - alert: MusterRegistratorDown
        expr: 'up{job="muster-registrator"} == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A registrator is down.
          description: 'Prometheus could not scrape the registrator {{ $labels.instance }} for two minutes: its registrations expire with their lease.'
      - alert: MusterRegistratorStoreAway
        expr: 'muster_registrator_store_up{job="muster-registrator"} == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A registrator cannot reach the store.
          description: 'The registrator {{ $labels.instance }} holds no lease; its registrations expire after the TTL.'
      - alert: MusterRegistratorEngineAway
        expr: 'muster_registrator_engine_up{job="muster-registrator"} == 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A registrator is disconnected from its engine.
          description: 'The registrator {{ $labels.instance }} has no event stream: container starts and stops are not detected.'
      - alert: MusterRegistratorNotReady
        expr: 'muster_registrator_ready{job="muster-registrator"} == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A registry is not in sync.
          description: 'The registrations of {{ $labels.instance }} have not matched its running containers for five minutes; `muster agents` shows the cause.'
      - alert: MusterRegistratorWaiting
        expr: 'muster_registrator_pending{job="muster-registrator"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Containers are waiting to be registered.
          description: '{{ $value }} containers of {{ $labels.instance }} are waiting for the store.'
      - alert: MusterRegistratorFaults
        expr: 'muster_registrator_faults{job="muster-registrator"} > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A registrator reports errors.
          description: '{{ $value }} faults on {{ $labels.instance }}: `muster explain CONTAINER` and /status list them.'
      - alert: MusterRegistratorWritesFail
        expr: 'increase(muster_registrator_failures_total{job="muster-registrator"}[10m]) > 5'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A registrator is failing to write.
          description: '{{ $value | humanize }} transactions of {{ $labels.instance }} have failed in ten minutes.'
      - alert: MusterRegistratorSlow
        expr: 'histogram_quantile(0.99, rate(muster_registrator_start_to_key_seconds_bucket{job="muster-registrator"}[10m])) > 5'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Containers are registered slowly.
          description: 'Registration after container start takes {{ $value | humanizeDuration }} at the 99th percentile on {{ $labels.instance }}.'
