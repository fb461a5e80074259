# The whole configuration of nginx 1.27.3 or later, with instances from `muster dns`: instance changes need neither confd nor
# a reload. Only a new service does.
src: nginx-dns.conf.tera
dest: /etc/nginx/nginx.conf
mode: "0644"
keys: [/services/]
vars:
  # One address or several. Remove the second on a host without IPv6.
  listen: [0.0.0.0:80, "[::]:80"]
  # Addresses or networks of proxies in front of this one. Only their X-Forwarded-… headers are passed on.
  trusted_proxies: []
  # Address and domain of `muster dns`.
  dns: 127.0.0.1:53
  domain: muster.internal
  # Every service is reached as NAME.localhost.
  suffix: localhost
  # A request or WebSocket ends if the service is silent for this long.
  timeout: 24h
  # Maximum size of a request body; 0 for no limit.
  body_max: "0"
  pid: /run/nginx.pid
  error_log: /var/log/nginx/error.log
  access_log: /var/log/nginx/access.log
  # For temporary files; empty for nginx's defaults.
  temp_dir: ""
check_cmd: nginx -t -q -c {{src}}
reload_cmd: nginx -s reload
quiet_max: 2s
