# haproxy's whole configuration, so that it is checked exactly as it will run.
src: haproxy.cfg.tera
dest: /etc/haproxy/haproxy.cfg
mode: "0644"
keys: [/services]
vars:
  listen: "*:80"
  # Addresses or networks of proxies in front of this one. Only their X-Forwarded-… headers are passed on.
  trusted_proxies: []
  # Maps hosts and paths to services; the first match wins. The host "_" matches every host; with the path / it gets
  # only the requests that no other route takes.
  routes:
    - {host: _, path: /, service: web}
  # Hosts with a certificate are served over HTTPS, and HTTP redirects to it. Each file holds a certificate and its key, and
  # haproxy loads every file in the folder.
  #   listen_tls: "*:443"
  #   certificates: [{names: [shop.example.com, "*.shop.example.com"], file: /etc/haproxy/certs/shop.pem}]
  #   certificates_folder: /etc/haproxy/certs
  balance: roundrobin
  maxconn: 4096
  # The account that haproxy switches to. Leave empty if it is not started as root.
  user: haproxy
  group: haproxy
  timeout: 60s
  # How long a connection may stay open after a reload.
  hard_stop_after: 60s
  # Admin socket, used to add and remove servers without a reload. Empty disables it.
  stats_socket: /run/haproxy/admin.sock
  # With haproxy 2.6 or later, true makes each check and reload some 40 ms faster.
  skip_system_ca: false
  # Reuses connections to the services. A request on such a connection to a vanished host waits for `timeout`; false avoids
  # that with a new connection for each request.
  keepalive: true
  # With haproxy 2.3 or later, true retries a GET within 5 s if its host vanishes before the response.
  tcp_probes: false
  # The password hashes that this system's crypt(3) checks.
  auth_hashes: bcrypt,sha-crypt
check_cmd: haproxy -c -f {{src}}
reload:
  driver: haproxy_runtime
  socket: /run/haproxy/admin.sock
  # Other changes reload through the master socket, which passes the listeners to new workers. This is Debian's path.
  master: /run/haproxy-master.sock
quiet_max: 2s
