# Alerts about the hosts of `muster up --metrics-listen`. Job names are those of prometheus.yml.
groups:
  - name: muster-host
    rules:
      - alert: MusterHostSilent
        expr: max by (host) (muster_host_silent{job="muster-host"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A host of the fleet is silent.
          description: '{{ $labels.host }} does not answer the leader. `muster hosts` has its last contact.'
      - alert: MusterMajorityLost
        expr: muster_host_has_majority{job="muster-host"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A host reaches no majority of the store.
          description: 'No change takes effect for {{ $labels.instance }}. `muster status` there names the silent voters.'
      - alert: MusterGrantedServiceMissing
        expr: max by (service) (muster_granted_service_missing{job="muster-host"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A granted service has no instance.
          description: 'Calls of {{ $labels.service }} are refused. `muster explain {{ $labels.service }}` says where it last ran.'
      - alert: MusterRelayDown
        expr: muster_relay_down{job="muster-host"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The relay of a host does not run.
          description: '{{ $labels.instance }} carries no connection between hosts. Its log has the reason.'
