# The alerts of rules/host.yaml: each fires for the series that is wrong, and not for the other.
rule_files: [../rules/host.yaml]
evaluation_interval: 1m
tests:
  - name: MusterHostSilent fires
    interval: 1m
    input_series:
      - series: 'muster_host_silent{job="muster-host", instance="a", host="h2"}'
        values: '1x5'
      - series: 'muster_host_silent{job="muster-host", instance="a", host="h1"}'
        values: '0x5'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterHostSilent
        exp_alerts:
          - exp_labels: {host: "h2", severity: "warning"}
            exp_annotations:
              summary: A host of the fleet is silent.
              description: 'h2 does not answer the leader. `muster hosts` has its last contact.'
  - name: MusterMajorityLost fires
    interval: 1m
    input_series:
      - series: 'muster_host_has_majority{job="muster-host", instance="a"}'
        values: '0x5'
      - series: 'muster_host_has_majority{job="muster-host", instance="b"}'
        values: '1x5'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterMajorityLost
        exp_alerts:
          - exp_labels: {job: "muster-host", instance: "a", severity: "critical"}
            exp_annotations:
              summary: A host reaches no majority of the store.
              description: 'No change takes effect for a. `muster status` there names the silent voters.'
  - name: MusterGrantedServiceMissing fires
    interval: 1m
    input_series:
      - series: 'muster_granted_service_missing{job="muster-host", instance="a", service="db"}'
        values: '1x5'
      - series: 'muster_granted_service_missing{job="muster-host", instance="a", service="cache"}'
        values: '0x5'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterGrantedServiceMissing
        exp_alerts:
          - exp_labels: {service: "db", severity: "critical"}
            exp_annotations:
              summary: A granted service has no instance.
              description: 'Calls of db are refused. `muster explain db` says where it last ran.'
  - name: MusterRelayDown fires
    interval: 1m
    input_series:
      - series: 'muster_relay_down{job="muster-host", instance="a"}'
        values: '1x5'
      - series: 'muster_relay_down{job="muster-host", instance="b"}'
        values: '0x5'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterRelayDown
        exp_alerts:
          - exp_labels: {job: "muster-host", instance: "a", severity: "critical"}
            exp_annotations:
              summary: The relay of a host does not run.
              description: 'a carries no connection between hosts. Its log has the reason.'
