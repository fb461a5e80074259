#!/usr/bin/env bash
# Measures the counting of requests, against a second `muster up` with --proxy-no-count. Needs h2load, socat, curl and both proxies.
#
#   dev/bench/scripts/counting.sh MUSTER cpu               CPU per request of muster and its proxy; requests sent and counted
#   dev/bench/scripts/counting.sh MUSTER memory [SECONDS]  muster's memory at 2,000 routes; the history is full after 900 s
#   dev/bench/scripts/counting.sh MUSTER names             series and memory after a million different hosts and paths
set -euo pipefail
muster=$(realpath "${1:?usage: dev/bench/scripts/counting.sh MUSTER cpu|memory|names}")
readonly ROUNDS=7 REQUESTS=80000 BACKEND=${BASE_PORT:-25400}
# Each has its proxy at this port, its store at the next and its metrics at the one after.
readonly OFF=$((BACKEND + 10)) ON=$((BACKEND + 20))
declare -A pids

work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
cd "$work"
echo "pid pid; daemon off; events {} http { access_log off; keepalive_requests 10000000;
    server { listen 127.0.0.1:$BACKEND; listen 127.0.0.1:$((BACKEND + 1)); return 200 'ok\n'; } }" >backend.conf
nginx -e stderr -p "$work" -c backend.conf &

await() { curl -fs -o /dev/null --retry 60 --retry-delay 1 --retry-all-errors "$@" || { tail log >&2; exit 1; }; }

start() { # start <proxy> <routes> : each route is a path, and has two instances
    local port first routes at
    for port in $OFF $ON; do
        MUSTER_PROXY_NO_COUNT=$((port == OFF)) "$muster" up --without registrator --data-dir "$1-$port" --proxy "$1" \
            --proxy-listen "127.0.0.1:$port" --listen-client-urls "http://127.0.0.1:$((port + 1))" \
            --confd-listen "127.0.0.1:$((port + 2))" >>log 2>&1 &
        pids[$port]=$!
        await "127.0.0.1:$((port + 1))/health"
        for first in $(seq 1 20 "$2"); do
            routes=$(seq -s, -f '{"host":"shop.test","path":"/%g/"}' "$first" $((first + 19 < $2 ? first + 19 : $2)))
            for at in 0 1; do
                "$muster" ctl --endpoints "127.0.0.1:$((port + 1))" put "/services/s$first/i$at" >/dev/null <<RECORD
{"version":1,"id":"i$at","instance":"i$at","name":"s$first","node":"n","address":"127.0.0.1","port":$((BACKEND + at)),
"addresses":[{"address":"127.0.0.1","family":"ipv4"}],"proto":"tcp","port_name":"80","weight":100,"priority":10,"state":"up",
"container":{"id":"$(printf %064d "$first$at")","name":"shop-web-$at","image":"example/shop:1.2.3","port":80,"started_at":""},
"tags":[],"meta":{},"routes":[$routes],"updated_at":""}
RECORD
            done
        done
        await -H 'Host: shop.test' "127.0.0.1:$port/$2/"
    done
    # The last reload ends.
    sleep 3
}

stop() { kill "${pids[@]}"; wait "${pids[@]}"; }
load() { h2load --h1 -H ':authority: shop.test' "$@" | awk '/^status codes/ { print $3 }'; }
metrics() { sleep 1; curl -fs "127.0.0.1:$((ON + 2))/metrics" | grep ^muster_route; }
counted() { metrics | awk '/^muster_route_requests_total/ { sum += $NF } END { printf "%d", sum }'; }
mebibytes() { awk '/^RssAnon/ { printf "%.1f MiB", $2 / 1024 }' "/proc/${pids[$1]}/status"; }
family() { local child; echo "$1"; for child in $(pgrep -P "$1"); do family "$child"; done; }
ticks() { family "${pids[$1]}" | sed 's|.*|/proc/&/stat|' | xargs awk '{ sum += $14 + $15 } END { print sum }'; }
median() { sort -n | awk '{ all[NR] = $1 } END { printf "%.2f (%.2f to %.2f)", all[int((NR + 1) / 2)], all[1], all[NR] }'; }

cpu() {
    printf '| proxy | µs without counting | µs with counting | ratio | answered | counted |\n|---|--:|--:|--:|--:|--:|\n'
    for proxy in nginx haproxy; do
        start $proxy 1
        earlier=$(counted) sent=0
        for ((round = 0; round < ROUNDS; round++)); do
            for port in $OFF $ON; do
                before=$(ticks $port)
                answered=$(load -c 32 -n $REQUESTS "http://127.0.0.1:$port/1/")
                awk "BEGIN { print ($(ticks $port) - $before) * 10000 / $answered }" >>$proxy.$port
            done
            sent=$((sent + answered))
        done
        ratio=$(paste $proxy.$ON $proxy.$OFF | awk '{ print $1 / $2 }' | median)
        echo "| $proxy | $(median <$proxy.$OFF) | $(median <$proxy.$ON) | $ratio | $sent | $(($(counted) - earlier)) |"
        stop
    done
}

memory() {
    start nginx 2000
    echo "2,000 idle routes: $(mebibytes $OFF) without counting, $(mebibytes $ON) with it"
    seq -f "http://127.0.0.1:$ON/%g/" 2000 >urls
    answered=0
    # h2load does not connect again when nginx closes a connection after a minute.
    for ((part = 0; part < ${1:-60} / 20; part++)); do answered=$((answered + $(load -c 2 --rps 500 -D 20 -i urls))); done
    echo "after $answered requests to all of them in ${1:-60} s: $(mebibytes $ON)"
}

names() {
    for proxy in nginx haproxy; do
        start $proxy 1
        for ((part = 0; part < 20; part++)); do
            seq 50000 | awk -v part=$part '{ printf "HEAD /%d/%d HTTP/1.1\r\nHost: h%d-%d.test\r\n%s\r\n", part, $1, part, $1,
                NR == 50000 ? "Connection: close\r\n" : "" }' | socat -t 60 - "TCP:127.0.0.1:$ON,shut-none" >/dev/null
            if ((part % 19 == 0)); then echo "$proxy: $(counted) requests, $(metrics | wc -l) series, $(mebibytes $ON)"; fi
        done
        stop
    done
}

case ${2:-cpu} in
    cpu) cpu ;;
    memory) memory "${3:-}" ;;
    names) names ;;
    *) echo "error: unknown case $2" >&2; exit 2 ;;
esac
