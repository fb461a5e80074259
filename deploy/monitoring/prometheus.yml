# Prometheus configuration: the alert rules, and five jobs with the names that the alerts and dashboards expect.
# Replace the addresses. Agents serve /metrics on `--listen` (dns: `--status-listen`), the store on its client port or
# `--listen-metrics-urls`, and `muster up` on `--metrics-listen`.
global:
  scrape_interval: 15s
rule_files:
  - rules/*.yaml
scrape_configs:
  - job_name: muster-store
    static_configs:
      - targets: [10.0.0.1:2379, 10.0.0.2:2379, 10.0.0.3:2379]
  - job_name: muster-registrator
    static_configs:
      - targets: [10.0.0.1:9101, 10.0.0.2:9101]
  - job_name: muster-confd
    static_configs:
      - targets: [10.0.0.1:9102, 10.0.0.2:9102]
  - job_name: muster-dns
    static_configs:
      - targets: [10.0.0.1:9105, 10.0.0.2:9105]
  - job_name: muster-host
    static_configs:
      - targets: [10.0.0.1:9104, 10.0.0.2:9104, 10.0.0.3:9104]
