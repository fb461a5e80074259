# haproxy's whole configuration, with instances from `muster dns`: instance changes need neither confd nor a reload.
# Only a service's first and last instance do. Weights and priorities have limits here; see docs/guides/dns.md.
src: haproxy-dns.cfg.tera
dest: /etc/haproxy/haproxy.cfg
mode: "0644"
keys: [/services/]
vars:
  # One address or several. Remove the second on a host without IPv6.
  listen: ["*:80", "[::]:80"]
  # Addresses or networks of proxies in front of this one. Only their X-Forwarded-… headers are passed on.
  trusted_proxies: []
  # Address and domain of `muster dns`.
  dns: 127.0.0.1:53
  domain: muster.internal
  # Every service is reached as NAME.localhost. `routes` adds hosts and paths; the first match wins. The host "_" matches every host.
  suffix: localhost
  routes: []
  balance: roundrobin
  # Maximum instances per service; further ones get no traffic.
  instances_max: 50
  maxconn: 16384
  # The account that haproxy switches to. Leave empty if it is not started as root.
  user: haproxy
  group: haproxy
  # A request or WebSocket ends if both sides are silent for this long.
  timeout: 24h
  # How long a connection may stay open after a reload.
  hard_stop_after: 60s
check_cmd: haproxy -c -f {{src}}
reload_cmd: systemctl reload haproxy
quiet_min: 50ms
quiet_max: 2s
