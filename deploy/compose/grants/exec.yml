# confd starts the program with variables from the store, and restarts it when they change. Any image that has muster in it
# will do.
#
#   muster grant add shop --read /shop/
#   muster ctl put /shop/greeting hello
services:
  app:
    image: muster:nginx
    restart: unless-stopped
    command: [confd, --env-from, /shop/, --exec, "echo GREETING=$$greeting && sleep 1d"]
    volumes: ["/var/lib/muster/grants/shop:/muster:ro"]
