# etcd's own client writes a key while it holds a lock. Use any image that has etcdctl.
#
#   muster grant add jobs --write /jobs/
services:
  job:
    image: ${ETCD_IMAGE:-etcd}
    command: etcdctl lock /jobs/lock -- etcdctl put /jobs/etcdctl done
    environment: ["ETCDCTL_ENDPOINTS=unix:///muster/store.sock"]
    volumes: ["/var/lib/muster/grants/jobs:/muster:ro"]
