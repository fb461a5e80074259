# An example service. Any container with a port is registered under its image name or SERVICE_NAME.
#
#   docker-compose -f docker-compose.yml -f web.yml -f nginx.yml up -d --scale web=2
#
# For a rolling update, start the new containers before stopping the old ones; see deploy/README.md.
services:
  web:
    image: ${WEB_IMAGE:-traefik/whoami}
    labels:
      SERVICE_NAME: web
      # Every host name.
      muster.route: "*"
      SERVICE_VERSION: "${WEB_VERSION:-1}"
    restart: unless-stopped
