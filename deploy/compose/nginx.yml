# nginx with a confd sidecar, in front of the registered services. They share a folder and a PID namespace, and confd
# reloads nginx and verifies the result. For any other program that reloads on a signal, replace nginx and its template,
# and use the driver `signal`.
#
#   docker-compose -f docker-compose.yml -f web.yml -f nginx.yml up -d
services:
  # Owns the shared PID namespace, so that nginx and confd can restart independently. It also keeps nginx from being PID
  # 1, which confd refuses to signal.
  nginx-pod:
    image: ${MUSTER_IMAGE:-muster:latest}
    command: [pause]
    network_mode: none
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  nginx-confd:
    image: ${MUSTER_IMAGE:-muster:latest}
    command:
      - confd
      - --confdir=/etc/confd
      - --state-dir=/run/muster/state
      - --status-name=nginx
      - --listen=127.0.0.1:9102
      - --stale-max=30s
    environment:
      MUSTER_ENDPOINTS: http://store:2379
    pid: service:nginx-pod
    volumes:
      - nginx:/run/muster
      # Folders, because confd does not notice edits of a file that is mounted alone.
      - ./nginx:/etc/confd/conf.d:ro
      - ../../templates/nginx:/etc/confd/templates:ro
    depends_on: [nginx-pod, store]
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
    # Same user as confd, so that confd may signal nginx.
    user: "65532:65532"
    pid: service:nginx-pod
    ports:
      - ${HTTP_PORT:-80}:8080
    volumes:
      - nginx:/run/muster
    depends_on:
      nginx-confd: {condition: service_healthy}
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  nginx:
    driver_opts: {type: tmpfs, device: tmpfs, o: "uid=65532,gid=65532,mode=0755"}
