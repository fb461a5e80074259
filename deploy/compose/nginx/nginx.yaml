# templates/nginx adapted to a container: all files are in the folder shared with nginx.
src: nginx.conf.tera
dest: /run/muster/nginx.conf
# Routes may have passwords, and tokens in their headers.
mode: "0600"
keys: [/services/]
vars:
  listen: 0.0.0.0:8080
  # Maps hosts and paths to services. The host "_" matches all other hosts.
  # The containers' routes need no entry. For example: [{host: shop.example.com, path: /, service: web}]
  routes: []
  keepalive: 32
  shutdown_timeout: 60s
  worker_processes: auto
  worker_connections: 4096
  pid: /run/muster/nginx.pid
  error_log: stderr
  access_log: "off"
  temp_dir: /run/muster
# A stopped nginx rejects nothing, so only this check keeps a file on which it can start.
check_cmd: nginx -t -q -e stderr -c {{src}}
# New workers prove that nginx has accepted the file. Otherwise confd restores the previous one and reports the failure.
reload:
  driver: nginx
  # check_cmd has run `nginx -t` already.
  command: ""
  pid_file: /run/muster/nginx.pid
  # The first configuration is written before nginx starts.
  absent: fine
quiet_max: 2s
