# muster with nginx on ports 80 and 443, in place of a Traefik service. Containers keep their labels and networks.
#
#   docker compose -f up.yml up -d
#   docker compose -f up.yml exec muster muster routes
services:
  muster:
    image: ${MUSTER_NGINX_IMAGE:-muster:nginx}
    command: up --proxy --proxy-listen :80,:443 --require-traefik-enable --labels traefik
    network_mode: host # reaches containers on every network, and other hosts
    pid: host # sees which containers still run while the store or the engine is away
    environment: [MUSTER_ACME, MUSTER_JOIN, "DOCKER_HOST=unix:///engine/docker.sock"]
    volumes: ["muster:/var/lib/muster", "${DOCKER_FOLDER:-/run}:/engine:ro"]
    restart: unless-stopped
volumes:
  muster:
