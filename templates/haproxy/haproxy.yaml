# The whole configuration of haproxy 2.4 or later, so that it is checked exactly as it will run.
src: haproxy.cfg.tera
dest: /etc/haproxy/haproxy.cfg
# Routes may have passwords, and tokens in their headers.
mode: "0600"
keys: [/services/]
vars:
  # One address or several. Remove the second on a host without IPv6.
  listen: ["*:80", "[::]:80"]
  # Addresses or networks of proxies in front of this one. Only their X-Forwarded-… headers are passed on.
  trusted_proxies: []
  # Further addresses, at which those proxies connect with the PROXY protocol. For HTTPS: proxy_protocol_tls.
  proxy_protocol: []
  # Maps hosts and paths to services; the first match wins. The host "_" matches every host; with the path / it gets
  # only the requests that no other route takes.
  # The containers' routes need no entry. For example: [{host: shop.example.com, path: /, service: web}]
  routes: []
  # HTTPS. With `confd --sealing-key`, hosts get the certificates in the store, and private names those of the local CA.
  #   listen_tls: ["*:443", "[::]:443"]
  # Files of your own take precedence. Each holds a certificate and its key, and haproxy loads every file in the folder.
  #   certificates: [{names: [shop.example.com, "*.shop.example.com"], file: /etc/haproxy/certs/shop.pem}]
  #   certificates_folder: /etc/haproxy/certs
  # The ciphers of TLS 1.2, in OpenSSL's notation.
  tls_ciphers: ECDHE+AESGCM:ECDHE+CHACHA20
  balance: roundrobin
  # 0 takes as many connections as the hard limit of open files allows.
  maxconn: 16384
  # The account that haproxy switches to. Leave empty if it is not started as root.
  user: haproxy
  group: haproxy
  # A request or WebSocket ends if both sides are silent for this long.
  timeout: 24h
  # Compresses text on every route.
  compress: false
  # An HTML file for routes without an instance, up to 32 KiB.
  unavailable_page: ""
  # Where a line for each request goes, as in haproxy's `log`: stdout, /dev/log, an address. Empty for nowhere.
  access_log: ""
  # confd writes the map of the claimed routes into this folder next to `dest`. Each resource needs its own.
  map_folder: muster-maps
  # The same for the certificates that confd provides, and their keys.
  certificate_folder: muster-certs
  # How long a connection may stay open after a reload.
  hard_stop_after: 60s
  # Admin socket, used to add and remove servers without a reload. Empty disables it.
  stats_socket: /run/haproxy/admin.sock
  # With haproxy 2.6 or later, true makes each check and reload some 40 ms faster.
  skip_system_ca: false
  # Reuses connections to the services; false opens a new one for each request.
  keepalive: true
  # Ends a connection to a service 30 s after its host has vanished.
  tcp_probes: true
  # The password hashes that this system's crypt(3) checks.
  auth_hashes: bcrypt,sha-crypt
check_cmd: haproxy -c -f {{src}}
reload:
  driver: haproxy_runtime
  socket: /run/haproxy/admin.sock
  # Other changes reload through the master socket, which passes the listeners to new workers. This is Debian's path.
  master: /run/haproxy-master.sock
quiet_max: 2s
