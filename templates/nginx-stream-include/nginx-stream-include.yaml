# TCP and UDP for an nginx that keeps its own configuration, such as its HTTP sites. nginx needs its stream module (Debian:
# libnginx-mod-stream). Add this line to nginx.conf, outside `http`, or put the `include` into the `stream` block that you have:
#
#     stream { include /etc/nginx/stream.d/*.conf; }
#
# Open connections keep old workers alive after a reload; `worker_shutdown_timeout 1h;` in nginx.conf limits that.
src: nginx-stream-include.conf.tera
dest: /etc/nginx/stream.d/muster.conf
mode: "0644"
keys: [/services/]
vars:
  # Maps listen addresses to services; `proto` is tcp or udp.
  listeners:
    - {listen: "0.0.0.0:5432", service: postgres, proto: tcp}
  # Idle timeouts of TCP connections and UDP sessions.
  timeout: 10m
  udp_timeout: 10s
# The driver checks the whole configuration, and restores the previous file if nginx rejects the new one.
reload: {driver: nginx}
# Batching changes limits the number of old workers.
quiet_min: 200ms
quiet_max: 5s
