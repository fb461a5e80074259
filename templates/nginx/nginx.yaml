# nginx's whole configuration, so that it is checked exactly as it will run.
src: nginx.conf.tera
dest: /etc/nginx/nginx.conf
# Routes may have passwords, and tokens in their headers.
mode: "0600"
keys: [/services/]
vars:
  # One address or several. Remove the second on a host without IPv6.
  listen: [0.0.0.0:80, "[::]:80"]
  # Addresses or networks of proxies in front of this one. Only their X-Forwarded-… headers are passed on.
  trusted_proxies: []
  # Further addresses, at which those proxies connect with the PROXY protocol. For HTTPS: proxy_protocol_tls.
  proxy_protocol: []
  # Maps hosts and paths to services. The host "_" matches every other host.
  # The containers' routes need no entry. For example: [{host: shop.example.com, path: /, service: web}]
  routes: []
  # HTTPS. With `confd --sealing-key`, hosts get the certificates in the store, and private names those of the local CA.
  #   listen_tls: [0.0.0.0:443, "[::]:443"]
  # Files of your own take precedence. Each holds a certificate and its key.
  #   certificates: [{names: [shop.example.com, "*.shop.example.com"], file: /etc/ssl/private/shop.pem}]
  # The ciphers of TLS 1.2, in OpenSSL's notation.
  tls_ciphers: ECDHE+AESGCM:ECDHE+CHACHA20
  # How HTTP/2 is enabled: "listen", or "directive" from nginx 1.25.1, which warns of the former. Empty disables it, and gRPC.
  http2: listen
  # A request or WebSocket ends if the service is silent for this long.
  timeout: 24h
  # Maximum size of a request body; 0 for no limit.
  body_max: "0"
  # Compresses text on every route.
  compress: false
  # An HTML file for routes without an instance, which nginx's workers can read.
  unavailable_page: ""
  # Name servers and certificate authorities for login services that are not in the registry, such as ["10.0.0.2:53"].
  resolvers: []
  ca_file: /etc/ssl/certs/ca-certificates.crt
  # Idle connections kept open to each service, per worker; 0 opens a new connection for each request.
  keepalive: 32
  # How long idle client connections stay usable after a reload. With nginx 1.27.4 or later, set 10s so that clients do not
  # send on a connection that is being closed. Earlier versions lack the directive; see README.md.
  keepalive_min_timeout: ""
  # How long a connection may stay open after a reload.
  shutdown_timeout: 60s
  worker_processes: auto
  # Also the limit of open files of a worker. A request needs two.
  worker_connections: 16384
  pid: /run/nginx.pid
  error_log: /var/log/nginx/error.log
  access_log: /var/log/nginx/access.log
  # For temporary files; empty for nginx's defaults and /run/muster-login.
  temp_dir: ""
  # confd writes the password files of protected routes into this folder next to `dest`. Each resource needs its own.
  auth_folder: muster-auth
  # The same for certificates and their keys.
  certificate_folder: muster-certs
check_cmd: nginx -t -q -c {{src}}
# `nginx -s reload` exits with 0 even if nginx then refuses the configuration, hence the check before.
reload_cmd: nginx -s reload
# Each reload starts new workers and drops open connections to the services. Reload at most twice a second under
# churn, but promptly after a quiet period.
quiet_max: 500ms
