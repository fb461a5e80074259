# The routes that containers claim, for Envoy's RDS. The template `envoy-clusters` has their clusters. In the listener's
# HttpConnectionManager:
#   strip_any_host_port: true
#   normalize_path: true
#   merge_slashes: true
#   path_with_escaped_slashes_action: UNESCAPE_AND_REDIRECT
#   use_remote_address: true
#   upgrade_configs: [{upgrade_type: websocket}]
#   rds: {route_config_name: muster, config_source: {path_config_source: {path: /etc/envoy/rds.yaml}}}
src: rds.yaml.tera
dest: /etc/envoy/rds.yaml
# Routes may have passwords, and tokens in their headers. Set `owner` if Envoy runs neither as root nor as confd's user,
# such as `owner: 101` for Envoy's image.
mode: "0600"
keys: [/services/]
vars:
  # Idle timeout of a request, unless its route sets one.
  timeout_seconds: 60
  # Routes with a password return 403 until this is true. Set it only if every listener has this entry in `http_filters`, before
  # the router: without the filter, Envoy ignores the passwords.
  #   - name: envoy.filters.http.basic_auth
  #     disabled: true
  #     typed_config:
  #       "@type": type.googleapis.com/envoy.extensions.filters.http.basic_auth.v3.BasicAuth
  #       users: {inline_string: "#"}
  basic_auth_filter: false
output_format: yaml
quiet_max: 2s
