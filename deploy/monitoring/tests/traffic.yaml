# The alert of rules/traffic.yaml: when it fires, and that it is silent for rare errors, for chance and for a stopped site.
rule_files: [../rules/traffic.yaml]
evaluation_interval: 1m
tests:
  - name: MusterRouteFailing fires
    interval: 1m
    input_series:
      - series: 'muster_route_requests_total{job="muster-confd", instance="a", route="shop", class="5xx"}'
        values: '0+60x10'
      - series: 'muster_route_requests_total{job="muster-confd", instance="b", route="shop", class="2xx"}'
        values: '0+60x10'
      - series: 'muster_route_requests_total{job="muster-confd", instance="a", route="busy", class="5xx"}'
        values: '0+6x10'
      - series: 'muster_route_requests_total{job="muster-confd", instance="a", route="busy", class="2xx"}'
        values: '0+600x10'
      - series: 'muster_route_requests_total{job="muster-confd", instance="a", route="quiet", class="5xx"}'
        values: '0 0 0 1x7'
      - series: 'muster_route_requests_total{job="muster-confd", instance="a", route="unlucky", class="5xx"}'
        values: '0+1x10'
      - series: 'muster_route_requests_total{job="muster-confd", instance="a", route="unlucky", class="2xx"}'
        values: '0+15x10'
      - series: 'muster_route_requests_total{job="muster-confd", instance="a", route="stopped", class="5xx"}'
        values: '0+60x10'
      - series: 'muster_route_serving{job="muster-host", instance="a", route="stopped"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: MusterRouteFailing
        exp_alerts:
          - exp_labels: {route: "shop", severity: "critical"}
            exp_annotations:
              summary: The requests of a route fail.
              description: '50% of the requests for shop get 5xx. `muster traffic` names the instance.'
