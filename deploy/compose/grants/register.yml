# A sidecar registers the application whose network it shares, once its port is open.
#
#   muster grant add api --register shop-api --route api.localhost
services:
  app:
    image: busybox
    restart: unless-stopped
    command: httpd -f -p 8080 -h /var/www
  register:
    image: muster
    command: ctl service register shop-api --port 8080 --route api.localhost --ready
    network_mode: service:app
    restart: always # it exits when the application restarts, and then joins the new network
    volumes: ["/var/lib/muster/grants/api:/muster:ro"]
    healthcheck: {disable: true}
