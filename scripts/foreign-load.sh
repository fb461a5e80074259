#!/usr/bin/env bash
# Runs etcd's benchmark tool against etcd and muster in turn, to cross-check our ratios with an independent load
# generator. Prints requests per second and server CPU time per request.
#
#   scripts/foreign-load.sh [ETCD]     ETCD defaults to the binary that `make deps` fetched
#
# The tool is built from its Go module (go 1.23 or newer), and target/release/muster must exist.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly TOOL_VERSION=v3.5.21 ROUNDS=3 PORT=23790
# The defaults of `bench`.
readonly CLIENTS=1000 CONNECTIONS=100 KEYS=100000 VALUE_BYTES=256
etcd=${1-${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}/etcd-3.5.1/etcd}
muster=$PWD/target/release/muster
for program in "$etcd" "$muster"; do
    [ -x "$program" ] || { echo "error: $program not found (make deps; cargo build --release)" >&2; exit 1; }
done

folder=$PWD/target/foreign-load
tool=$folder/benchmark-$TOOL_VERSION
if [ ! -x "$tool" ]; then
    mkdir -p "$folder/module"
    (
        cd "$folder/module"
        [ -f go.mod ] || go mod init foreign-load
        go get "go.etcd.io/etcd/v3/tools/benchmark@$TOOL_VERSION"
        go build -o "$tool" go.etcd.io/etcd/v3/tools/benchmark
    ) >&2
fi

work=$(mktemp -d)
server=''
end_server() { [ -z "$server" ] || { kill "$server" && wait "$server"; } 2>/dev/null || true; server=''; }
trap 'end_server; rm -rf "$work"' EXIT

ask() { "$tool" --endpoints "127.0.0.1:$PORT" --clients $CLIENTS --conns $CONNECTIONS "$@"; }

# Clock ticks (10 ms) that the server has used.
ticks() { awk '{ print $14 + $15 }' "/proc/$server/stat"; }

one() { # one <who> <mode> <case> <total> <tool arguments>... : prints "requests per second, microseconds each"
    local who=$1 mode=$2 total=$4 on_server=() on_tool=() program
    shift 4
    [ "$mode" = free ] || { on_server=(taskset -c 0) on_tool=(taskset -c 1); }
    case $who in etcd) program=("$etcd") ;; *) program=("$muster" store) ;; esac
    rm -rf "$work/data"
    "${on_server[@]}" "${program[@]}" --data-dir "$work/data" --snapshot-count 100000 --quota-backend-bytes 8589934592 \
        --listen-client-urls "http://127.0.0.1:$PORT" --advertise-client-urls "http://127.0.0.1:$PORT" \
        --listen-peer-urls "http://127.0.0.1:$((PORT + 1))" --initial-advertise-peer-urls "http://127.0.0.1:$((PORT + 1))" \
        --initial-cluster "default=http://127.0.0.1:$((PORT + 1))" >"$work/log" 2>&1 &
    server=$!
    # Wait until the server responds; this also warms it up.
    until ask put --total 20000 --key-size 8 --val-size $VALUE_BYTES --key-space-size $KEYS >/dev/null 2>&1; do sleep 0.1; done
    local before said
    before=$(ticks)
    said=$("${on_tool[@]}" "$tool" --endpoints "127.0.0.1:$PORT" --clients $CLIENTS --conns $CONNECTIONS "$@" --total "$total" 2>/dev/null)
    awk -v used=$(($(ticks) - before)) -v total="$total" \
        '/Requests\/sec/ { printf "%d %.1f\n", $2, used * 10000 / total }' <<<"$said"
    end_server
}

median() { sort -n | awk '{ all[NR] = $1 } END { print all[int((NR + 1) / 2)] }'; }

echo "| case | cores | etcd per second | muster | ratio | etcd CPU each | muster | ratio |"
echo "|---|---|--:|--:|--:|--:|--:|--:|"
total=150000
for mode in pinned free; do
    for name in put range txn-put; do
        case $name in
            range) words=(range k) ;;
            *) words=("$name" --key-size 8 --val-size "$VALUE_BYTES" --key-space-size "$KEYS") ;;
        esac
        : >"$work/etcd"; : >"$work/muster"
        for ((round = 0; round < ROUNDS; round++)); do
            for who in etcd muster; do one $who $mode $name $total "${words[@]}" >>"$work/$who"; done
        done
        rate() { cut -d' ' -f1 "$work/$1" | median; }
        cpu() { cut -d' ' -f2 "$work/$1" | median; }
        awk -v name=$name -v mode=$mode -v a="$(rate etcd)" -v b="$(rate muster)" -v c="$(cpu etcd)" -v d="$(cpu muster)" \
            'BEGIN { printf "| %s | %s | %d | %d | %.2f× | %.1f µs | %.1f µs | %.2f× |\n", name, mode, a, b, b / a, c, d, d / c }'
    done
done
