# nginx with a confd sidecar, in front of the registered services. They share a folder and the host's PID namespace,
# and confd reloads nginx and verifies the result. For any other program that reloads on a signal, replace nginx and its
# template, and use the driver `signal`.
#
#   docker-compose -f docker-compose.yml -f web.yml -f nginx.yml up -d
services:
  nginx-confd:
    # It has an nginx, which checks each file. Build it on the image that the service nginx runs.
    image: ${MUSTER_NGINX_IMAGE:-muster:nginx}
    command:
      - confd
      - --confdir=/etc/confd
      - --state-dir=/run/muster/state
      - --status-name=nginx
      - --listen=127.0.0.1:9102
      - --stale-max=30s
    environment:
      MUSTER_ENDPOINTS: http://store:2379
    # confd sees which containers have ended, so it writes no address that another service may have got.
    pid: host
    # With `pid: host`, a process can signal and debug all others of its user. No other container should have this user.
    user: "65533:65533"
    volumes:
      - nginx-files:/run/muster
      # Folders, because confd does not notice edits of a file that is mounted alone.
      - ./nginx:/etc/confd/conf.d:ro
      - ../../templates/nginx:/etc/confd/templates:ro
    networks: [default, store]
    depends_on: [store]
    # Healthy once the first configuration is written; nginx waits for that. Unhealthy while nginx rejects a new one.
    healthcheck:
      test: [CMD, muster, health]
      interval: 2s
      timeout: 5s
      start_period: 60s
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  nginx:
    image: ${NGINX_IMAGE:-nginx:stable}
    entrypoint: [nginx, -e, stderr, -c, /run/muster/nginx.conf, -g, daemon off;]
    # The same user and PID namespace as confd, so that confd can signal nginx.
    user: "65533:65533"
    pid: host
    ports:
      # IPv4 only: Docker forwards an IPv6 client from its private gateway address, which private names and allowlists may admit.
      - 0.0.0.0:${HTTP_PORT:-80}:8080
    volumes:
      - nginx-files:/run/muster
    depends_on:
      nginx-confd: {condition: service_healthy}
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  # In memory, so that nginx never starts with the addresses from before a restart of the engine.
  nginx-files:
    driver_opts: {type: tmpfs, device: tmpfs, o: "uid=65533,gid=65533,mode=0755"}
