# haproxy's whole configuration, so that it is checked exactly as it will run.
src: haproxy.cfg.tera
dest: /etc/haproxy/haproxy.cfg
mode: "0644"
keys: [/services]
vars:
  listen: "*:80"
  # Which service answers for which host and path, first match wins. The host "_" takes every host.
  routes:
    - {host: _, path: /, service: web}
  # Hosts with a certificate are served over HTTPS, and HTTP leads there. Each file holds a certificate and its key, and
  # haproxy reads all of the folder.
  #   listen_tls: "*:443"
  #   certificates: [{names: [shop.example.com, "*.shop.example.com"], file: /etc/haproxy/certs/shop.pem}]
  #   certificates_folder: /etc/haproxy/certs
  balance: roundrobin
  maxconn: 4096
  # As whom it serves; empty where it is not started as root.
  user: haproxy
  group: haproxy
  timeout: 60s
  # Longest a connection may outlive a reload.
  hard_stop_after: 60s
  # Admin socket, through which servers come and go without a reload; empty for none.
  stats_socket: /run/haproxy/admin.sock
  # With haproxy 2.6 or later, true makes each check and reload some 40 ms faster.
  skip_system_ca: false
check_cmd: haproxy -c -f {{src}}
reload:
  driver: haproxy_runtime
  socket: /run/haproxy/admin.sock
  # For all but servers: where Debian's unit has its master's socket, which hands the listeners over to new workers.
  master: /run/haproxy-master.sock
quiet_max: 2s
