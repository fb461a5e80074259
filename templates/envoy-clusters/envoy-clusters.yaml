# A cluster for each route of the template `envoy-routes`, for Envoy's CDS:
#   dynamic_resources: {cds_config: {path_config_source: {path: /etc/envoy/cds.yaml}}}
src: cds.yaml.tera
dest: /etc/envoy/cds.yaml
mode: "0644"
keys: [/services/]
output_format: yaml
quiet_max: 2s
