# Each alert of rules/registrator.yaml: when it fires, and that it is silent while all is well.
rule_files: [../rules/registrator.yaml]
evaluation_interval: 1m
tests:
  - name: MusterRegistratorDown fires
    interval: 1m
    input_series:
      - series: 'up{job="muster-registrator", instance="a"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterRegistratorDown
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-registrator", severity: "critical"}
            exp_annotations:
              summary: A registrator is down.
              description: 'Prometheus could not scrape the registrator a for two minutes: its registrations expire with their lease.'
      - eval_time: 0m
        alertname: MusterRegistratorDown
        exp_alerts: []
  - name: MusterRegistratorStoreAway fires
    interval: 1m
    input_series:
      - series: 'muster_registrator_store_up{job="muster-registrator", instance="a"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 2m
        alertname: MusterRegistratorStoreAway
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-registrator", severity: "critical"}
            exp_annotations:
              summary: A registrator cannot reach the store.
              description: 'The registrator a holds no lease; its registrations expire after the TTL.'
      - eval_time: 0m
        alertname: MusterRegistratorStoreAway
        exp_alerts: []
  - name: MusterRegistratorEngineAway fires
    interval: 1m
    input_series:
      - series: 'muster_registrator_engine_up{job="muster-registrator", instance="a"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterRegistratorEngineAway
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-registrator", severity: "warning"}
            exp_annotations:
              summary: A registrator is disconnected from its engine.
              description: 'The registrator a has no event stream: container starts and stops are not detected.'
      - eval_time: 0m
        alertname: MusterRegistratorEngineAway
        exp_alerts: []
  - name: MusterRegistratorNotReady fires
    interval: 1m
    input_series:
      - series: 'muster_registrator_ready{job="muster-registrator", instance="a"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: MusterRegistratorNotReady
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-registrator", severity: "warning"}
            exp_annotations:
              summary: A registry is not in sync.
              description: 'The registrations of a have not matched its running containers for five minutes; `muster agents` shows the cause.'
      - eval_time: 0m
        alertname: MusterRegistratorNotReady
        exp_alerts: []
  - name: MusterRegistratorWaiting fires
    interval: 1m
    input_series:
      - series: 'muster_registrator_pending{job="muster-registrator", instance="a"}'
        values: '3x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: MusterRegistratorWaiting
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-registrator", severity: "warning"}
            exp_annotations:
              summary: Containers are waiting to be registered.
              description: '3 containers of a are waiting for the store.'
      - eval_time: 0m
        alertname: MusterRegistratorWaiting
        exp_alerts: []
  - name: MusterRegistratorFaults fires
    interval: 1m
    input_series:
      - series: 'muster_registrator_faults{job="muster-registrator", instance="a"}'
        values: '2x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: MusterRegistratorFaults
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-registrator", severity: "warning"}
            exp_annotations:
              summary: A registrator reports errors.
              description: '2 faults on a: `muster explain CONTAINER` and /status list them.'
      - eval_time: 0m
        alertname: MusterRegistratorFaults
        exp_alerts: []
  - name: MusterRegistratorWritesFail fires
    interval: 1m
    input_series:
      - series: 'muster_registrator_failures_total{job="muster-registrator", instance="a"}'
        values: '0+1x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: MusterRegistratorWritesFail
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-registrator", severity: "warning"}
            exp_annotations:
              summary: A registrator is failing to write.
              description: '10 transactions of a have failed in ten minutes.'
      - eval_time: 0m
        alertname: MusterRegistratorWritesFail
        exp_alerts: []
  - name: MusterRegistratorSlow fires
    interval: 1m
    input_series:
      - series: 'muster_registrator_start_to_key_seconds_bucket{job="muster-registrator", instance="a", le="8"}'
        values: '0x40'
      - series: 'muster_registrator_start_to_key_seconds_bucket{job="muster-registrator", instance="a", le="16"}'
        values: '0+6x40'
      - series: 'muster_registrator_start_to_key_seconds_bucket{job="muster-registrator", instance="a", le="+Inf"}'
        values: '0+6x40'
    alert_rule_test:
      - eval_time: 30m
        alertname: MusterRegistratorSlow
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-registrator", severity: "warning"}
            exp_annotations:
              summary: Containers are registered slowly.
              description: 'Registration after container start takes 15.92s at the 99th percentile on a.'
      - eval_time: 0m
        alertname: MusterRegistratorSlow
        exp_alerts: []
  - name: all is well
    interval: 1m
    input_series:
      - series: 'up{job="muster-registrator", instance="a"}'
        values: '1x120'
      - series: 'muster_registrator_store_up{job="muster-registrator", instance="a"}'
        values: '1x120'
      - series: 'muster_registrator_engine_up{job="muster-registrator", instance="a"}'
        values: '1x120'
      - series: 'muster_registrator_ready{job="muster-registrator", instance="a"}'
        values: '1x120'
      - series: 'muster_registrator_pending{job="muster-registrator", instance="a"}'
        values: '0x120'
      - series: 'muster_registrator_faults{job="muster-registrator", instance="a"}'
        values: '0x120'
      - series: 'muster_registrator_failures_total{job="muster-registrator", instance="a"}'
        values: '3x120'
      - series: 'muster_registrator_start_to_key_seconds_bucket{job="muster-registrator", instance="a", le="0.005"}'
        values: '0+6x120'
      - series: 'muster_registrator_start_to_key_seconds_bucket{job="muster-registrator", instance="a", le="+Inf"}'
        values: '0+6x120'
    alert_rule_test:
      - {eval_time: 100m, alertname: MusterRegistratorDown, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterRegistratorStoreAway, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterRegistratorEngineAway, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterRegistratorNotReady, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterRegistratorWaiting, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterRegistratorFaults, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterRegistratorWritesFail, exp_alerts: []}
      - {eval_time: 100m, alertname: MusterRegistratorSlow, exp_alerts: []}
