# Settings of muster-store.service, in etcd's format; `muster store --help` lists them. An invalid setting exits with
# status 2. This is a single member that listens on localhost; docs/cluster.md shows several members.
name: default
data-dir: /var/lib/muster-store
listen-client-urls: http://127.0.0.1:2379
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380
initial-advertise-peer-urls: http://127.0.0.1:2380
initial-cluster: default=http://127.0.0.1:2380
