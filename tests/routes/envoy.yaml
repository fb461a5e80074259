# A listener as templates/envoy-routes/envoy-routes.yaml describes it.
node: {id: test, cluster: test}
dynamic_resources: {cds_config: {path_config_source: {path: FOLDER/cds.yaml}}}
static_resources:
  listeners:
    - address: {socket_address: {address: 127.0.0.1, port_value: PORT}}
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: test
                strip_any_host_port: true
                normalize_path: true
                merge_slashes: true
                path_with_escaped_slashes_action: UNESCAPE_AND_REDIRECT
                use_remote_address: true
                xff_num_trusted_hops: 1 # so that a test can name its client
                rds: {route_config_name: muster, config_source: {path_config_source: {path: FOLDER/rds.yaml}}}
                http_filters:
                  - name: envoy.filters.http.basic_auth
                    disabled: true
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.basic_auth.v3.BasicAuth
                      users: {inline_string: "#"}
                  - name: envoy.filters.http.router
                    typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
