# Several hosts and paths, IPv6, a backup by priority, custom file paths.
vars:
  listen: 127.0.0.1:8080
  temp_dir: tmp dir
  pid: nginx.pid
  error_log: stderr
  access_log: "off"
  routes:
    - {host: _, path: /, service: web}
    - {host: example.org, path: /, service: web}
    - {host: example.org, path: /api/, service: api}
services:
  - {name: web, instance: a, address: "::1", port: 80}
  - {name: web, instance: b, address: 10.0.0.2, port: 80, priority: 20}
  - {name: api, instance: a, address: 10.0.0.3, port: 9000}
