# A short haproxy.cfg for the routes that containers claim, to read and to extend. `haproxy` has HTTPS and all route options.
src: haproxy-minimal.cfg.tera
dest: /etc/haproxy/haproxy.cfg
mode: "0644"
keys: [/services/]
vars:
  listen: "*:80"
  # The user and group that haproxy switches to. Leave empty if it is not started as root.
  user: haproxy
check_cmd: haproxy -c -f {{src}}
reload:
  driver: haproxy_master
  # This is Debian's path.
  socket: /run/haproxy-master.sock
quiet_max: 2s
