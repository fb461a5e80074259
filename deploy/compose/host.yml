# One of three hosts: a store member and a registrator. Use this file on each host, and set these variables in the
# environment or in `.env`:
#
#   NODE=a
#   ADDRESS=10.0.0.1
#   CLUSTER=a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,c=https://10.0.0.3:2380
#   ENDPOINTS=https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379
#   DOCKER_GID=999                    (stat -c %g /var/run/docker.sock)
#
#   docker-compose -f host.yml up -d
#
# Clients and members need a certificate. deploy/README.md shows how to create the folder `tls`.
services:
  store:
    image: ${MUSTER_IMAGE:-muster:latest}
    # Members connect to each other at the host addresses.
    network_mode: host
    command:
      - store
      - --name=${NODE:?set it to the name of this host, such as a}
      - --data-dir=/var/lib/muster
      - --listen-client-urls=https://${ADDRESS:?set it to an address that the other hosts can reach}:${CLIENT_PORT:-2379}
      - --advertise-client-urls=https://${ADDRESS}:${CLIENT_PORT:-2379}
      - --listen-peer-urls=https://${ADDRESS}:${PEER_PORT:-2380}
      - --initial-advertise-peer-urls=https://${ADDRESS}:${PEER_PORT:-2380}
      - --initial-cluster=${CLUSTER:?set it to the list of all members, such as a=https://10.0.0.1:2380,b=…,c=…}
      - --initial-cluster-token=muster
      - --cert-file=/tls/store.pem
      - --key-file=/tls/store-key.pem
      - --trusted-ca-file=/tls/ca.pem
      - --client-cert-auth
      - --peer-cert-file=/tls/store.pem
      - --peer-key-file=/tls/store-key.pem
      - --peer-trusted-ca-file=/tls/ca.pem
      - --peer-client-cert-auth
      # Members connect from the address that their certificate lists.
      - --set-member-localaddr
      # Only metrics and health checks, which need no certificate.
      - --listen-metrics-urls=http://${ADDRESS}:${METRICS_PORT:-2381}
      - --auto-compaction-retention=1h
    environment:
      # For commands such as `docker-compose exec store muster services`.
      MUSTER_ENDPOINTS: ${ENDPOINTS}
      MUSTER_TLS_CACERT: /tls/ca.pem
      MUSTER_TLS_CERT: /tls/store.pem
      MUSTER_TLS_KEY: /tls/store-key.pem
    volumes:
      - ${TLS_FOLDER:-./tls}:/tls:ro
      - store:/var/lib/muster
    restart: unless-stopped
    # Time to transfer leadership and drain clients.
    stop_grace_period: 60s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  registrator:
    image: ${MUSTER_IMAGE:-muster:latest}
    # Published ports are those of the host.
    network_mode: host
    command:
      - registrator
      - --node=${NODE}
      - --ip=${ADDRESS}
      - --listen=${ADDRESS}:${REGISTRATOR_PORT:-9101}
    # Each record then names its container's process, so that confd can tell whether the address is still valid.
    pid: host
    # A group of its own: with `pid: host`, processes of the same user and group can debug each other.
    user: "65532:65531"
    # Access to the engine's socket requires its group, whose id varies by host.
    group_add:
      - "${DOCKER_GID:?set it to the group id of the engine's socket: stat -c %g /var/run/docker.sock}"
    environment:
      MUSTER_ENDPOINTS: ${ENDPOINTS:?set it to the client URLs of all members}
      MUSTER_TLS_CACERT: /tls/ca.pem
      MUSTER_TLS_CERT: /tls/store.pem
      MUSTER_TLS_KEY: /tls/store-key.pem
      DOCKER_HOST: unix:///host${DOCKER_SOCKET:-/run/docker.sock}
    volumes:
      - ${TLS_FOLDER:-./tls}:/tls:ro
      # Mount the socket's folder, as both /run and /var/run. A socket mounted as a file goes stale when a restarting
      # engine recreates it. For another location, set DOCKER_SOCKET and DOCKER_FOLDER. The socket alone is already
      # equivalent to root on this host, so the folder adds no privilege.
      - ${DOCKER_FOLDER:-/run}:/host${DOCKER_FOLDER:-/run}:ro
      - ${DOCKER_FOLDER:-/run}:/host/var/run:ro
    restart: unless-stopped
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  store:
