# templates/haproxy adapted to a container: all files are in the folder shared with haproxy.
src: haproxy.cfg.tera
dest: /run/muster/haproxy.cfg
# Routes may have passwords, and tokens in their headers.
mode: "0600"
keys: [/services/]
vars:
  listen: "*:8080"
  # Maps hosts and paths to services; the first match wins. The host "_" matches every host.
  # The containers' routes need no entry. For example: [{host: shop.example.com, path: /, service: web}]
  routes: []
  balance: roundrobin
  maxconn: 4096
  timeout: 24h
  hard_stop_after: 60s
  stats_socket: ""
# A stopped haproxy rejects nothing, so only this check keeps a file on which it can start.
check_cmd: haproxy -c -f {{src}}
reload:
  driver: haproxy_master
  socket: /run/muster/master.sock
  # The first configuration is written before haproxy starts.
  absent: fine
quiet_max: 2s
