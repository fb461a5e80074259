# Puts a haproxy between the registrator and the engine. The engine's socket is equivalent to root on this host; the
# proxy's socket allows only the read requests that the registrator needs.
#
#   docker-compose -f docker-compose.yml -f socket-proxy.yml up -d
services:
  docker-proxy:
    image: ${HAPROXY_IMAGE:-haproxy:lts}
    entrypoint: [haproxy, -db, -f, /etc/docker-proxy.cfg]
    user: "65532:65532"
    group_add:
      - "${DOCKER_GID:?set it to the group id of the engine's socket: stat -c %g /var/run/docker.sock}"
    # The proxy uses only Unix sockets.
    network_mode: none
    environment:
      ENGINE: /host${DOCKER_SOCKET:-/run/docker.sock}
    volumes:
      - ${DOCKER_FOLDER:-/run}:/host${DOCKER_FOLDER:-/run}:ro
      - ${DOCKER_FOLDER:-/run}:/host/var/run:ro
      - docker-proxy:/run/docker-proxy
      - ./docker-proxy/haproxy.cfg:/etc/docker-proxy.cfg:ro
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  registrator:
    environment:
      DOCKER_HOST: unix:///run/docker-proxy/docker.sock
    volumes:
      # These replace the mounts of the engine's folder.
      - docker-proxy:/host${DOCKER_FOLDER:-/run}
      - docker-proxy:/host/var/run
      - docker-proxy:/run/docker-proxy
    depends_on: [docker-proxy]

volumes:
  docker-proxy:
    driver_opts: {type: tmpfs, device: tmpfs, o: "uid=65532,gid=65532,mode=0700"}
