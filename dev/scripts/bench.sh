#!/usr/bin/env bash
# Runs a set of benchmarks, and updates dev/bench/benchmarks.json and the manual's tables. It measures the binary of
# `make package`, unless MUSTER names another.
#
#   dev/scripts/bench.sh store       the store beside etcd (ETCD=PROGRAM)
#   dev/scripts/bench.sh failover    the write outage after a leader's failure, beside etcd's
#   dev/scripts/bench.sh proxies     `up --proxy` beside Traefik and Caddy
#   dev/scripts/bench.sh templates   confd beside consul-template (CONSUL_TEMPLATE=PROGRAM)
#   dev/scripts/bench.sh fleet       a join beside Docker Swarm's, a fleet of 50 hosts, and growth
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="${HOME:-/root}/.cargo/bin:$PATH:/usr/local/sbin:/usr/sbin:/sbin"
readonly CACHE=${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}
readonly PAGE=docs/reference/benchmarks.md

bench() {
    local program=${MUSTER-}
    [ -n "$program" ] || program=$(dev/scripts/dist.sh --quick)
    cargo run --profile profiling -p bench -- --muster "$program" --etcd "${ETCD:-$CACHE/etcd-3.5.1/etcd}" \
        --json dev/bench/benchmarks.json "$@"
}

case ${1-} in
    store)
        dev/scripts/deps.sh end-to-end
        bench --document $PAGE
        ;;
    failover)
        dev/scripts/deps.sh build etcd
        bench --rounds 7 --case=failover{,-five,-tls,-load,-silent,-agents} --case=handover --document $PAGE
        ;;
    proxies)
        dev/scripts/deps.sh end-to-end pebble pip h2load socat
        dev/scripts/peers.sh
        bench --rounds 3 --seconds 2 \
            --case=proxy-{http,https,post,large,handshake,hop,hop-post,hop-large,hop-closing,hop-far,hop-far-large,routes,change-100,change-1k,change-10k,certificate}
        bench --rounds 1 --case=proxy-{hop-memory,names,sockets-9k,sockets-10k} --document $PAGE
        ;;
    templates)
        dev/scripts/deps.sh end-to-end consul
        bench --rounds 3 --consul-template "${CONSUL_TEMPLATE:-consul-template}" --case=template-{200,2k,20k,haproxy} --document $PAGE
        ;;
    fleet)
        dev/scripts/deps.sh end-to-end
        bench --rounds 3 --case=fleet-join
        bench --rounds 1 --case=fleet-{member,3}
        bench --rounds 1 --case=growth-{2,200,2k,20k} --document docs/reference/scale.md
        ;;
    *) echo "usage: dev/scripts/bench.sh store|failover|proxies|templates|fleet" >&2; exit 2 ;;
esac
