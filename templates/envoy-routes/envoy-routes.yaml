# The routes that containers claim, for Envoy's RDS. The template `envoy-clusters` has their clusters. In the listener's
# HttpConnectionManager:
#   strip_any_host_port: true
#   use_remote_address: true
#   upgrade_configs: [{upgrade_type: websocket}]
#   rds: {route_config_name: muster, config_source: {path_config_source: {path: /etc/envoy/rds.yaml}}}
src: rds.yaml.tera
dest: /etc/envoy/rds.yaml
mode: "0644"
keys: [/services]
vars:
  # Idle timeout of a request, unless its route sets one.
  timeout_seconds: 60
output_format: yaml
quiet_max: 2s
