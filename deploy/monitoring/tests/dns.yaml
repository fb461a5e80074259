# Each alert of rules/dns.yaml: when it fires, and that it is silent while all is well.
rule_files: [../rules/dns.yaml]
evaluation_interval: 1m
tests:
  - name: MusterDnsDown fires
    interval: 1m
    input_series:
      - series: 'up{job="muster-dns", instance="a"}'
        values: '0x10'
      - series: 'up{job="muster-dns", instance="well"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterDnsDown
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-dns", severity: "critical"}
            exp_annotations:
              summary: A DNS server is down.
              description: 'Prometheus could not scrape the DNS server a for two minutes.'
  - name: MusterDnsNotReady fires
    interval: 1m
    input_series:
      - series: 'muster_dns_ready{job="muster-dns", instance="a"}'
        values: '0x10'
      - series: 'muster_dns_ready{job="muster-dns", instance="well"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterDnsNotReady
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-dns", severity: "critical"}
            exp_annotations:
              summary: A DNS server does not answer for services.
              description: 'a has not read the registry, or its copy is older than --stale-max.'
  - name: MusterDnsStoreAway fires
    interval: 1m
    input_series:
      - series: 'muster_dns_store_up{job="muster-dns", instance="a"}'
        values: '0x10'
      - series: 'muster_dns_store_up{job="muster-dns", instance="well"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterDnsStoreAway
        exp_alerts:
          - exp_labels: {instance: "a", job: "muster-dns", severity: "warning"}
            exp_annotations:
              summary: A DNS server cannot reach its store.
              description: 'The answers of a are not updated until it reconnects.'
