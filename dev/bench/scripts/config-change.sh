#!/usr/bin/env bash
# Measures `muster config` with many agents that each restart an --exec program: the time of a good change, the time until
# the one agent that got a fatal value is back, and the agents' work for plain writes and at rest.
#
#   config-change.sh PROGRAM [AGENTS [PROGRAM_OF_THE_AGENTS]]    the last one measures only the work, of an earlier version
set -euo pipefail
muster=$(realpath "$1") count=${2:-100} agent=$(realpath "${3:-$1}") work=$(mktemp -d) agents=()
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
cd "$work"
export MUSTER_ENDPOINTS=http://127.39.0.1:2379
"$muster" store --data-dir data --listen-client-urls $MUSTER_ENDPOINTS --advertise-client-urls $MUSTER_ENDPOINTS \
    --listen-peer-urls http://127.39.0.1:2380 >log 2>&1 &
until "$muster" ctl put /shop/workers 0 >/dev/null 2>&1; do kill -0 $!; done

for number in $(seq "$count"); do
    mkdir -p "$number"/{conf.d,templates}
    echo "{{ getv(key='/shop/workers') }}" >"$number/templates/app.tera"
    echo "{src: app.tera, dest: $work/$number.conf, keys: [/shop/], check_cmd: 'test -s {{src}}'}" >"$number/conf.d/app.yaml"
    "$agent" confd --confdir "$work/$number" --state-dir "$work/$number.state" --exec-signal restart \
        --exec "sh -c 'grep -qv ten $number.conf && exec sleep 1d'" >>log 2>&1 &
    agents+=($!)
done
until [ "$("$muster" ctl get --prefix /muster/status/ | grep -c '"current"')" = "$count" ]; do sleep 1; kill -0 $!; done

# per_agent TITLE DIVISOR COMMAND…: the agents' own CPU time while the command runs.
per_agent() {
    local before
    before=$(nanoseconds)
    "${@:3}"
    echo "$1: $((($(nanoseconds) - before) / count / $2 / 1000)) µs of CPU per agent"
}
nanoseconds() { for pid in "${agents[@]}"; do cat "/proc/$pid"/task/*/schedstat; done | awk '{ sum += $1 } END { printf "%.0f", sum }'; }
puts() { for value in $(seq 200); do "$muster" ctl put /shop/other "$value" >/dev/null; sleep 0.06; done; }
# The threads of the first render end after 10 s, and take their times with them.
sleep 12
per_agent "30 s at rest" 1 sleep 30
per_agent "a plain write that changes no file" 200 puts
[ $# -lt 3 ] || exit 0

TIMEFORMAT='a good change: %R s'
for value in 1 2 3 4 5; do time "$muster" config set /shop/workers=$value --watch 0 >good; done
echo "$(grep -c ^applied good) agents applied it"
TIMEFORMAT='a fatal change, with the checks and the return: %R s'
time "$muster" config set /shop/workers=ten >fatal 2>&1 && exit 1
grep -v ^checked fatal
