# Alerts about the requests that `--proxy` counts. Job names are those of prometheus.yml.
groups:
  - name: muster-traffic
    rules:
      - alert: MusterRouteFailing
        expr: >-
          sum by (route) (increase(muster_route_requests_total{job="muster-confd", class="5xx"}[5m]))
          / sum by (route) (increase(muster_route_requests_total{job="muster-confd"}[5m])) >= 0.05
          and sum by (route) (increase(muster_route_requests_total{job="muster-confd", class="5xx"}[5m])) >= 3
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The requests of a route fail.
          description: '{{ $value | humanizePercentage }} of the requests for {{ $labels.route }} get 5xx. `muster traffic` names the instance.'
