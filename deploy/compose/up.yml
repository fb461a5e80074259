# muster with nginx on ports 80 and 443, in place of a Traefik service. Containers keep their labels and networks.
# It needs a Docker engine that runs as root on Linux, and a firewall that admits both ports.
#
#   docker compose -f up.yml up -d
#   docker compose -f up.yml exec muster muster routes
services:
  muster:
    image: ${MUSTER_NGINX_IMAGE:-muster:nginx}
    command: up --proxy --proxy-listen :80,:443 --require-traefik-enable --labels traefik
    network_mode: host # reaches containers on every network, and other hosts
    pid: host # sees which containers still run while the store or the engine is away
    environment:
      - DOCKER_HOST=unix:///engine/docker.sock
      - MUSTER_JOIN # this and the following ones come from .env
      - MUSTER_ACME
      - MUSTER_ACME_DIRECTORY
      - MUSTER_ACME_CA
      - MUSTER_ACME_DOMAINS
      - MUSTER_ACME_EAB
      - MUSTER_ACME_PROFILE
      - MUSTER_ACME_DNS
      - MUSTER_ACME_DNS_WAIT
      - CF_DNS_API_TOKEN
      - CF_ZONE_API_TOKEN
      - CF_API_EMAIL
      - CF_API_KEY
      - HTTPS_PROXY
      - NO_PROXY
    volumes:
      - muster:/var/lib/muster
      - ${GRANTS_FOLDER:-/var/lib/muster/grants}:/var/lib/muster/grants # other containers mount their grants from here
      - ${SOCKET_FOLDER:-/run/muster-up}:/run/muster-up # the store's socket, for `muster` on the host
      - ${DOCKER_FOLDER:-/run}:/engine:ro
      - ${PROXY_FOLDER:-/etc/muster/proxy}:/etc/muster/proxy:ro
    restart: unless-stopped
volumes:
  muster:
