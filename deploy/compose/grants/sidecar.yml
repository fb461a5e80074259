# confd keeps a file up to date in a volume that the application reads.
#
#   muster grant add shop --read /shop/
#   muster ctl put /shop/greeting hello
services:
  confd:
    image: muster
    restart: unless-stopped
    command: confd
    user: "0" # a new volume belongs to root
    volumes: ["/var/lib/muster/grants/shop:/muster:ro", "./confd:/etc/confd:ro", "config:/config"]
  app:
    image: busybox
    restart: unless-stopped
    command: sh -c 'while sleep 1; do cat /config/shop.env; done'
    volumes: ["config:/config:ro"]
volumes:
  config:
