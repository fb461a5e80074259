# Names of services as a hosts file, for dnsmasq (`addn-hosts=/etc/muster/hosts`, or the folder by `hostsdir`) or any
# program that reads one. The file has no ports, so it suits services on well-known ports.
src: hosts.tera
dest: /etc/muster/hosts
mode: "0644"
keys: [/services/]
vars:
  # Domain appended to service names; may be empty.
  domain: service.muster
check_cmd: ""
# dnsmasq rereads its hosts files on SIGHUP. Leave this empty with `hostsdir`, which dnsmasq watches itself.
reload_cmd: pkill -HUP -x dnsmasq
quiet_max: 2s
