# templates/nginx adapted to a container: all files are in the folder shared with nginx.
src: nginx.conf.tera
dest: /run/muster/nginx.conf
mode: "0644"
keys: [/services/]
vars:
  listen: 0.0.0.0:8080
  # Maps hosts and paths to services. The host "_" matches all other hosts.
  routes:
    - {host: _, path: /, service: web}
  keepalive: 32
  shutdown_timeout: 60s
  worker_processes: auto
  worker_connections: 4096
  pid: /run/muster/nginx.pid
  error_log: stderr
  access_log: "off"
  temp_dir: /run/muster
# On HUP nginx reloads its configuration. If that is invalid, it logs the error and keeps the old one.
reload:
  driver: signal
  signal: HUP
  pid_file: /run/muster/nginx.pid
  # The first configuration is written before nginx starts.
  absent: fine
quiet_max: 2s
