# Dynamic configuration for Traefik's file provider:
#   providers: {file: {directory: /etc/traefik/dynamic, watch: true}}
# Traefik reloads the file automatically when it is replaced.
src: traefik.yaml.tera
dest: /etc/traefik/dynamic/muster.yaml
# Routes may have passwords, and tokens in their headers. Set `owner` if Traefik runs neither as root nor as confd's user.
mode: "0600"
keys: [/services/]
vars:
  # Maps Traefik rules to services; `entry_points` is optional.
  # The containers' routes need no entry. For example: [{name: web, rule: "PathPrefix(`/`)", service: web, entry_points: [web]}]
  routes: []
  scheme: http
  # A path that returns 200 on every instance. Empty disables Traefik's health check.
  health_path: ""
  pass_host_header: true
output_format: yaml
# Traefik batches changes for two seconds itself, so more frequent updates gain nothing.
quiet_max: 2s
