# PgBouncer's database list. In its main configuration, add
#   %include /etc/pgbouncer/databases.ini
# before the section [pgbouncer]. Several hosts of one database are used round-robin (PgBouncer 1.17 or later).
src: databases.ini.tera
dest: /etc/pgbouncer/databases.ini
mode: "0644"
keys: [/services/]
vars:
  # The name that clients use, the service, and the database name on it. A service "x-primary" that only the leader
  # registers (a check of Patroni's /primary does that) makes writes follow a failover.
  databases:
    - {name: app, service: postgres, dbname: app}
reload_cmd: systemctl reload pgbouncer
quiet_max: 2s
