# The template, in ../templates.
src: nginx.conf.tera
# The file to write. The path is absolute, so change it if you move this folder.
dest: @DEST@
# The template may read the keys below these paths.
keys: [/services/]
vars:
  # As `muster services` lists it. A container sets it with the label muster.name.
  service: web
  # Write 0.0.0.0:8080 to serve other hosts, or in a container.
  listen: 127.0.0.1:8080
  # The folder for nginx.pid and temporary files. A service needs /run.
  run: @OUT@
# {{src}} is the new file. It replaces the old one only if this command succeeds.
check_cmd: nginx -t -q -c {{src}}
# Under --exec, confd reloads nginx itself. For one that runs as a service, set dest to its file and add:
# reload: {driver: nginx}
