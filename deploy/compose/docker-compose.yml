# muster on one host: a store, and a registrator for this host's containers.
#
#   export DOCKER_GID=$(stat -c %g /var/run/docker.sock)
#   docker-compose up -d
#   docker-compose exec store muster services
#
# Optional add-ons (see deploy/README.md): socket-proxy.yml, web.yml, nginx.yml, haproxy.yml.
services:
  store:
    image: ${MUSTER_IMAGE:-muster:latest}
    command:
      - store
      - --name=store
      - --data-dir=/var/lib/muster
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://store:2379
      - --auto-compaction-retention=1h
    # Every container on this network can read and write all keys, so keep applications off it.
    networks: [store]
    volumes:
      - store:/var/lib/muster
    restart: unless-stopped
    # Clients are drained first.
    stop_grace_period: 60s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  registrator:
    image: ${MUSTER_IMAGE:-muster:latest}
    command:
      - registrator
      # Register container addresses, which are reachable on shared networks.
      - --internal
      # Of a container's networks, prefer the one that the proxies of nginx.yml and haproxy.yml are on.
      - --network=${COMPOSE_PROJECT_NAME:-compose}_default
      # Selects containers by an expression; see docs/reference/labels.md.
      - --filter=${FILTER:-true}
      - --listen=127.0.0.1:9101
    # Each record then names its container's process, so that confd can tell whether the address is still valid.
    pid: host
    # A group of its own: with `pid: host`, processes of the same user and group can debug each other.
    user: "65532:65531"
    # Access to the engine's socket requires its group, whose id varies by host.
    group_add:
      - "${DOCKER_GID:?set it to the group id of the engine's socket: stat -c %g /var/run/docker.sock}"
    environment:
      # A variable, so that `docker-compose exec registrator muster explain NAME` finds the store too.
      MUSTER_ENDPOINTS: http://store:2379
      DOCKER_HOST: unix:///host${DOCKER_SOCKET:-/run/docker.sock}
    volumes:
      # Mount the socket's folder, as both /run and /var/run. A socket mounted as a file goes stale when a restarting
      # engine recreates it. For another location, set DOCKER_SOCKET and DOCKER_FOLDER. The socket alone is already
      # equivalent to root on this host, so the folder adds no privilege.
      - ${DOCKER_FOLDER:-/run}:/host${DOCKER_FOLDER:-/run}:ro
      - ${DOCKER_FOLDER:-/run}:/host/var/run:ro
    networks: [default, store]
    depends_on: [store]
    restart: unless-stopped
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

networks:
  store:
    internal: true

volumes:
  store:
