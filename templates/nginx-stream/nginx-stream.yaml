# A whole configuration of nginx for TCP and UDP, so that it is checked exactly as it will run. nginx needs its stream
# module (Debian: libnginx-mod-stream).
src: nginx-stream.conf.tera
dest: /etc/nginx/nginx.conf
mode: "0644"
keys: [/services/]
vars:
  # Modules to load; empty if the stream module is built in.
  modules: [/usr/lib/nginx/modules/ngx_stream_module.so]
  # Maps listen addresses to services; `proto` is tcp or udp.
  listeners:
    - {listen: "0.0.0.0:5432", service: postgres, proto: tcp}
  # Idle timeouts of TCP connections and UDP sessions.
  timeout: 10m
  udp_timeout: 10s
  # How long a connection may stay open after a reload.
  shutdown_timeout: 1h
  worker_processes: auto
  worker_connections: 4096
  pid: /run/nginx.pid
  error_log: /var/log/nginx/error.log
check_cmd: nginx -t -q -c {{src}}
# `nginx -s reload` exits with 0 even if nginx then refuses the configuration, hence the check before.
reload_cmd: nginx -s reload
# Open connections keep old workers alive after a reload. Batching changes limits the number of such workers.
quiet_min: 200ms
quiet_max: 5s
