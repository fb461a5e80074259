# nginx's whole configuration, so that it is checked exactly as it will run.
src: nginx.conf.tera
dest: /etc/nginx/nginx.conf
mode: "0644"
keys: [/services]
vars:
  listen: 0.0.0.0:80
  # Addresses or networks of proxies in front of this one. Only their X-Forwarded-… headers are passed on.
  trusted_proxies: []
  # Maps hosts and paths to services. The host "_" matches every other host.
  routes:
    - {host: _, path: /, service: web}
  # Hosts with a certificate are served over HTTPS, and HTTP redirects to it. Each file holds a certificate and its key.
  #   listen_tls: 0.0.0.0:443
  #   certificates: [{names: [shop.example.com, "*.shop.example.com"], file: /etc/ssl/private/shop.pem}]
  # A request fails if the service is silent for this long. This also applies to WebSockets: send pings more often than
  # this, or raise the timeout.
  timeout: 60s
  # Maximum size of a request body; 0 for no limit.
  body_max: 64m
  # Idle connections kept open to each service, per worker. A request on such a connection to a vanished host waits for
  # `timeout`; 0 avoids that with a new connection for each request.
  keepalive: 32
  # How long idle client connections stay usable after a reload. With nginx 1.27.4 or later, set 10s so that clients do not
  # send on a connection that is being closed. Earlier versions lack the directive; see README.md.
  keepalive_min_timeout: ""
  # How long a connection may stay open after a reload.
  shutdown_timeout: 60s
  worker_processes: auto
  worker_connections: 4096
  pid: /run/nginx.pid
  error_log: /var/log/nginx/error.log
  access_log: /var/log/nginx/access.log
  # Where bodies are buffered; empty for nginx's defaults.
  temp_dir: ""
  # confd writes the password files of protected routes into this folder next to `dest`. Each resource needs its own.
  auth_folder: muster-auth
check_cmd: nginx -t -q -c {{src}}
# `nginx -s reload` exits with 0 even if nginx then refuses the configuration, hence the check before.
reload_cmd: nginx -s reload
# Each reload starts new workers and drops open connections to the services. Reload at most every two seconds under
# churn, but promptly after a quiet period.
quiet_max: 2s
