# Targets for Prometheus' file based discovery: the containers with a label such as muster.meta.metrics_path=/metrics.
#   scrape_configs: [{job_name: muster, file_sd_configs: [{files: [/etc/prometheus/muster.json]}]}]
# Prometheus reloads the file automatically when it is replaced.
src: targets.json.tera
dest: /etc/prometheus/muster.json
mode: "0644"
keys: [/services/]
output_format: json
quiet_min: 200ms
quiet_max: 5s
