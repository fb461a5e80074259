# Endpoints for Envoy's clusters of type EDS, read from a file:
#   eds_cluster_config: {eds_config: {path_config_source: {path: /etc/envoy/eds.json}}}
# Envoy reloads the file when another one is moved over it, which is how confd replaces it. Keep `dest` a plain file
# in a folder of the container: a bind-mounted single file cannot be moved over.
src: eds.json.tera
dest: /etc/envoy/eds.json
mode: "0644"
keys: [/services/]
vars:
  # Services to list. Each becomes the cluster of the same name.
  clusters: [web]
  # Overprovisioning as in Envoy: 140 keeps a priority until less than 71 % of it is healthy.
  overprovisioning_factor: 140
output_format: json
quiet_max: 2s
