# Targets for Prometheus' file based discovery:
#   scrape_configs: [{job_name: muster, file_sd_configs: [{files: [/etc/prometheus/muster.json]}]}]
# Prometheus reloads the file automatically when it is replaced.
src: targets.json.tera
dest: /etc/prometheus/muster.json
mode: "0644"
keys: [/services/]
vars:
  # Services to scrape; empty for every service.
  only: []
  # The metrics endpoint of each instance.
  metrics_path: /metrics
  scheme: http
output_format: json
quiet_min: 200ms
quiet_max: 5s
