# The alerts of rules/verdict.yaml: each fires once for a problem that lasts, and not for a brief one.
rule_files: [../rules/verdict.yaml]
evaluation_interval: 1m
tests:
  - name: MusterRouteDown fires
    interval: 1m
    input_series:
      - series: 'muster_problem{job="muster-host", instance="a", kind="route", subject="shop.test"}'
        values: '1x5'
      - series: 'muster_problem{job="muster-host", instance="b", kind="route", subject="shop.test"}'
        values: '1x5'
      - series: 'muster_problem{job="muster-host", instance="a", kind="route", subject="brief"}'
        values: '_ _ 1 stale'
    alert_rule_test:
      - eval_time: 2m
        alertname: MusterRouteDown
        exp_alerts:
          - exp_labels: {kind: "route", subject: "shop.test", severity: "critical"}
            exp_annotations:
              summary: A route is not served.
              description: '`muster explain shop.test` has the cause.'
  - name: MusterContainerFailed fires
    interval: 1m
    input_series:
      - series: 'muster_problem{job="muster-host", instance="a", kind="container", subject="h1/worker"}'
        values: '1x5'
      - series: 'muster_problem{job="muster-host", instance="b", kind="container", subject="h1/worker"}'
        values: '1x5'
      - series: 'muster_problem{job="muster-host", instance="a", kind="container", subject="brief"}'
        values: '_ _ 1 stale'
    alert_rule_test:
      - eval_time: 2m
        alertname: MusterContainerFailed
        exp_alerts:
          - exp_labels: {kind: "container", subject: "h1/worker", severity: "warning"}
            exp_annotations:
              summary: A container has died or keeps crashing.
              description: 'Repair or remove h1/worker. `muster doctor` says how it has ended.'
  - name: MusterEngineDown fires
    interval: 1m
    input_series:
      - series: 'muster_problem{job="muster-host", instance="a", kind="engine", subject="h1"}'
        values: '1x5'
      - series: 'muster_problem{job="muster-host", instance="b", kind="engine", subject="h1"}'
        values: '1x5'
      - series: 'muster_problem{job="muster-host", instance="a", kind="engine", subject="brief"}'
        values: '_ _ 1 stale'
    alert_rule_test:
      - eval_time: 2m
        alertname: MusterEngineDown
        exp_alerts:
          - exp_labels: {kind: "engine", subject: "h1", severity: "critical"}
            exp_annotations:
              summary: A container engine does not answer.
              description: 'Start the engine on h1.'
  - name: MusterProblem fires
    interval: 1m
    input_series:
      - series: 'muster_problem{job="muster-host", instance="a", kind="single", subject="db"}'
        values: '1x5'
      - series: 'muster_problem{job="muster-host", instance="b", kind="single", subject="db"}'
        values: '1x5'
      - series: 'muster_problem{job="muster-host", instance="a", kind="single", subject="brief"}'
        values: '_ _ 1 stale'
    alert_rule_test:
      - eval_time: 2m
        alertname: MusterProblem
        exp_alerts:
          - exp_labels: {kind: "single", subject: "db", severity: "warning"}
            exp_annotations:
              summary: A service or a front end has a problem.
              description: '`muster doctor` says what is wrong with db.'
