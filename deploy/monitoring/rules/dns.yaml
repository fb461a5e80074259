# Alerts about DNS servers. Job names are those of prometheus.yml.
groups:
  - name: muster-dns
    rules:
      - alert: MusterDnsDown
        expr: 'up{job="muster-dns"} == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A DNS server is down.
          description: 'Prometheus could not scrape the DNS server {{ $labels.instance }} for two minutes.'
      - alert: MusterDnsNotReady
        expr: 'muster_dns_ready{job="muster-dns"} == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A DNS server does not answer for services.
          description: '{{ $labels.instance }} has not read the registry, or its copy is older than --stale-max.'
      - alert: MusterDnsStoreAway
        expr: 'muster_dns_store_up{job="muster-dns"} == 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A DNS server cannot reach its store.
          description: 'The answers of {{ $labels.instance }} are not updated until it reconnects.'
