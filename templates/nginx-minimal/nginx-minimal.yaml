# A short nginx.conf for the routes that containers claim, to read and to extend. `nginx` has HTTPS and all route options.
src: nginx-minimal.conf.tera
dest: /etc/nginx/nginx.conf
mode: "0644"
keys: [/services/]
vars:
  listen: 0.0.0.0:80
  pid: /run/nginx.pid
check_cmd: nginx -t -q -c {{src}}
reload_cmd: nginx -s reload
quiet_max: 2s
