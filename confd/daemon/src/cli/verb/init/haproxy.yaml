# The template, in ../templates.
src: haproxy.cfg.tera
# The file to write. The path is absolute, so change it if you move this folder.
dest: @DEST@
# The template may read the keys below these paths.
keys: [/services/]
vars:
  # As `muster services` lists it. A container sets it with the label muster.name.
  service: web
  # Write 0.0.0.0:8080 to serve other hosts, or in a container.
  listen: 127.0.0.1:8080
# {{src}} is the new file. It replaces the old one only if this command succeeds.
check_cmd: haproxy -c -f {{src}}
# Under --exec, confd reloads haproxy itself. For one that runs as a service, set dest to its file and add:
# reload: {driver: haproxy_master, socket: /run/haproxy-master.sock}
