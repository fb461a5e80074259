# haproxy with a confd sidecar, in front of the registered services. The comments in nginx.yml also apply here.
#
#   docker-compose -f docker-compose.yml -f web.yml -f haproxy.yml up -d --build
services:
  haproxy-confd:
    image: ${MUSTER_HAPROXY_IMAGE:-muster-haproxy}
    build:
      context: .
      dockerfile: haproxy.Dockerfile
      args:
        muster_image: ${MUSTER_IMAGE:-muster:latest}
        haproxy_image: ${HAPROXY_IMAGE:-haproxy:lts}
    command:
      - confd
      - --confdir=/etc/confd
      - --state-dir=/run/muster/state
      - --status-name=haproxy
      - --listen=127.0.0.1:9102
      - --stale-max=30s
    environment:
      MUSTER_ENDPOINTS: http://store:2379
    pid: host
    volumes:
      - haproxy:/run/muster
      - ./haproxy:/etc/confd/conf.d:ro
      - ../../templates/haproxy:/etc/confd/templates:ro
    networks: [default, store]
    depends_on: [store]
    healthcheck:
      test: [CMD, muster, health]
      interval: 2s
      timeout: 5s
      start_period: 60s
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  haproxy:
    image: ${HAPROXY_IMAGE:-haproxy:lts}
    # Master-worker mode: through its master's socket, haproxy reloads its file and reports the result.
    entrypoint: [haproxy, -W, -S, /run/muster/master.sock, -f, /run/muster/haproxy.cfg, -p, /run/muster/haproxy.pid]
    user: "65532:65532"
    ports:
      # IPv4 only: Docker forwards an IPv6 client from its private gateway address, which private names and allowlists may admit.
      - 0.0.0.0:${HAPROXY_PORT:-8081}:8080
    volumes:
      - haproxy:/run/muster
    depends_on:
      haproxy-confd: {condition: service_healthy}
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  haproxy:
    driver_opts: {type: tmpfs, device: tmpfs, o: "uid=65532,gid=65532,mode=0755"}
