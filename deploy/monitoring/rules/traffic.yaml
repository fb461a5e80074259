# Alerts about the requests that `--proxy` counts. Job names are those of prometheus.yml.
groups:
  - name: muster-traffic
    rules:
      # The share must exceed 5 % by four standard deviations. verdict.yaml judges a route that has no instance.
      - alert: MusterRouteFailing
        expr: >-
          sum by (route) (increase(muster_route_requests_total{job="muster-confd", class="5xx"}[5m]))
          / sum by (route) (increase(muster_route_requests_total{job="muster-confd"}[5m]))
          > 0.05 + 4 * sqrt(0.05 * 0.95 / sum by (route) (increase(muster_route_requests_total{job="muster-confd"}[5m])))
          and sum by (route) (increase(muster_route_requests_total{job="muster-confd", class="5xx", route!="(no route)"}[5m])) >= 3
          unless on (route) min_over_time(muster_route_serving{job="muster-host"}[6m]) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The requests of a route fail.
          description: '{{ $value | humanizePercentage }} of the requests for {{ $labels.route }} get 5xx. `muster traffic` names the instance.'
