#!/usr/bin/env bash
# Cross-checks `bench` with etcd's own load generator (`go build ./tools/benchmark` in etcd's source tree).
# The server runs on one core and the generator on another. Prints the medians of alternating rounds.
#
#   [SHARE=PERCENT] [CASES=put] [ROUNDS=5] dev/bench/scripts/foreign-load.sh BENCHMARK ETCD [MUSTER]
#
# On one core, the generator cannot saturate a fast server. SHARE limits both servers to that part of their core, so that
# the rates are those of the servers. It needs root, to create a control group.
set -euo pipefail

readonly ROUNDS=${ROUNDS:-5} SHARE=${SHARE:-100} PERIOD_US=20000 PORT=23790 CLIENTS=1000 CONNECTIONS=100 REQUESTS=50000
tool=${1-} etcd=${2-} muster=${3-target/release/muster}
for program in "$tool" "$etcd" "$muster"; do
    [ -x "$program" ] || { echo "error: '$program' is not a program; usage: $0 BENCHMARK ETCD [MUSTER]" >&2; exit 2; }
done
[[ $SHARE =~ ^([5-9]|[1-9][0-9]|100)$ ]] || { echo "error: SHARE must be a number from 5 to 100, not '$SHARE'" >&2; exit 2; }

work=$(mktemp -d)
server='' group=''
stop_server() { [ -z "$server" ] || { kill "$server" && wait "$server"; } 2>/dev/null || true; server=''; }
trap 'stop_server; rm -rf "$work"; [ ! -d "$group" ] || rmdir "$group"' EXIT

if ((SHARE < 100)); then
    quota=$((PERIOD_US * SHARE / 100))
    if [ -e /sys/fs/cgroup/cpu/cpu.cfs_quota_us ]; then
        group=$(mktemp -d /sys/fs/cgroup/cpu/foreign-load.XXXX)
        echo $PERIOD_US >"$group/cpu.cfs_period_us"
        echo $quota >"$group/cpu.cfs_quota_us"
    else
        group=$(mktemp -d /sys/fs/cgroup/foreign-load.XXXX)
        echo "$quota $PERIOD_US" >"$group/cpu.max"
    fi
fi

# Clock ticks (10 ms) that the server has used.
ticks() { awk '{ print $14 + $15 }' "/proc/$server/stat"; }

# measure SERVER...: runs the load in $arguments; prints requests per second, microseconds of CPU per request, and the
# generator's load on its core in percent.
measure() {
    local clients=http://127.0.0.1:$PORT peers=http://127.0.0.1:$((PORT + 1)) before TIMEFORMAT=%P
    rm -rf "$work/data"
    : >"$work/log"
    taskset -c 0 "$@" --data-dir "$work/data" --snapshot-count 100000 \
        --listen-client-urls "$clients" --advertise-client-urls "$clients" \
        --listen-peer-urls "$peers" --initial-advertise-peer-urls "$peers" --initial-cluster "default=$peers" >"$work/log" 2>&1 &
    server=$!
    until grep -q "ready to serve client requests" "$work/log"; do
        kill -0 "$server" 2>/dev/null || { cat "$work/log" >&2; exit 1; }
        sleep 0.05
    done
    [ -z "$group" ] || echo "$server" >"$group/cgroup.procs"
    before=$(ticks)
    if ! { time taskset -c 1 "$tool" --endpoints "$clients" --clients $CLIENTS --conns $CONNECTIONS "${arguments[@]}" \
        >"$work/report" 2>&1; } 2>"$work/load" || grep -q "Error distribution" "$work/report"; then
        cat "$work/report" >&2
        exit 1
    fi
    awk -v used=$(($(ticks) - before)) -v total=$REQUESTS -v generator="$(<"$work/load")" \
        '/Requests\/sec/ { print $2, used * 10000 / total, generator; exit }' "$work/report"
    stop_server
}

# median STORE COLUMN
median() { cut -d' ' -f"$2" "$work/$1" | sort -n | sed -n "$(((ROUNDS + 1) / 2))p"; }

echo "| case | etcd per second | muster | ratio | etcd CPU each | muster | ratio | generator's core with muster |"
echo "|---|--:|--:|--:|--:|--:|--:|--:|"
for name in ${CASES:-put range txn-put lease-keepalive watch}; do
    case $name in
        put | txn-put) arguments=("$name" --total "$REQUESTS" --val-size 256 --key-space-size 100000) ;;
        range) arguments=(range k --total "$REQUESTS") ;;
        lease-keepalive) arguments=("$name" --total "$REQUESTS") ;;
        watch) arguments=(watch --streams "$CLIENTS" --watch-per-stream $((REQUESTS / CLIENTS)) --put-total 1
            --watched-key-total "$REQUESTS" --key-space-size "$REQUESTS" --sequential-keys) ;;
    esac
    rm -f "$work/etcd" "$work/muster"
    for ((round = 0; round < ROUNDS; round++)); do
        measure "$etcd" >>"$work/etcd"
        measure "$muster" store >>"$work/muster"
    done
    echo "$name $(median etcd 1) $(median muster 1) $(median etcd 2) $(median muster 2) $(median muster 3)" |
        awk '{ printf "| %s | %d | %d | %.2f | %.1f µs | %.1f µs | %.2f | %d %% |\n", $1, $2, $3, $3 / $2, $4, $5, $5 / $4, $6 }'
done
