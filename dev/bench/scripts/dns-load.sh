#!/usr/bin/env bash
# Runs dnsperf against muster, CoreDNS and dnsmasq in turn, with 1,000 names of three addresses each. The server has one
# core; dnsperf and the store share another. Prints the median, minimum and maximum of the rounds.
#
#   dev/bench/scripts/dns-load.sh COREDNS [MUSTER]     needs dnsperf, dnsmasq and dig; the default is target/release/muster
set -euo pipefail
coredns=$(realpath "${1:?usage: dev/bench/scripts/dns-load.sh COREDNS [MUSTER]}")
muster=$(realpath "${2:-$(dirname "$0")/../../../target/release/muster}")
readonly NAMES=1000 ROUNDS=5 ROUND_SECONDS=3 PORT=25353 STORE=http://127.0.0.1:25379
readonly SERVERS=(muster coredns coredns-cached dnsmasq)

work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
cd "$work"

echo services: >services.yaml
for ((name = 0; name < NAMES; name++)); do
    echo "s$name.muster.internal A" >>queries
    for instance in 1 2 3; do
        address=10.$instance.$((name / 250)).$((name % 250 + 1))
        echo "- {name: s$name, id: s$name-$instance, address: $address, port: 80}" >>services.yaml
        echo "$address s$name.muster.internal" >>hosts
    done
done
corefile() { printf 'muster.internal:%s {\nbind 127.0.0.1\n%s\netcd {\nendpoint %s\n}\n}\n' $PORT "$1" $STORE; }
corefile '' >coredns
# One second, as muster's TTL.
corefile 'cache 1' >coredns-cached

taskset -c 1 "$muster" store --data-dir data --listen-client-urls $STORE --listen-peer-urls '' >log 2>&1 &
taskset -c 1 "$muster" registrator --endpoints $STORE --docker-host none --node n1 --services services.yaml \
    --layout native,skydns=muster.internal >>log 2>&1 &

await() { # await <lines> <command>... : retries for up to a minute until it prints that many lines
    local end=$((SECONDS + 60))
    until [ "$("${@:2}" 2>/dev/null | grep -c '^[0-9/]')" = "$1" ]; do
        [ $SECONDS -lt $end ] || { tail log >&2; echo "error: no answer to ${*:2}" >&2; exit 1; }
        sleep 0.2
    done
}
await $((3 * NAMES)) "$muster" ctl --endpoints $STORE get --prefix --keys-only /services/

ticks() { awk '{ print $14 + $15 }' "/proc/$1/stat"; }
for ((round = 0; round < ROUNDS; round++)); do
    for server in "${SERVERS[@]}"; do
        case $server in
            muster) words=("$muster" dns --endpoints "$STORE" --listen "127.0.0.1:$PORT" --forward off) ;;
            dnsmasq) words=(dnsmasq -d -C /dev/null --no-resolv --no-hosts -H hosts -z -a 127.0.0.1 -p "$PORT") ;;
            *) words=("$coredns" -conf "$server") ;;
        esac
        taskset -c 0 "${words[@]}" >>log 2>&1 &
        pid=$!
        await 3 dig -r +short -p $PORT @127.0.0.1 s0.muster.internal
        before=$(ticks $pid)
        taskset -c 1 dnsperf -s 127.0.0.1 -p $PORT -d queries -l $ROUND_SECONDS >result
        grep -q 'NOERROR .*(100.00%)' result || { cat result >&2; exit 1; }
        awk '/Queries per second/ { printf "%d\n", $4 }' result >>"$server.rate"
        awk -v used=$(($(ticks $pid) - before)) '/Queries completed/ { printf "%.1f\n", used * 10000 / $3 }' result >>"$server.cpu"
        kill $pid
        wait $pid || true
    done
done

spread() { sort -n "$1" | awk '{ all[NR] = $1 } END { printf "%s (%s to %s)", all[int((NR + 1) / 2)], all[1], all[NR] }'; }
printf '| server | queries per second | server CPU per query, µs |\n|---|--:|--:|\n'
for server in "${SERVERS[@]}"; do echo "| $server | $(spread "$server.rate") | $(spread "$server.cpu") |"; done
