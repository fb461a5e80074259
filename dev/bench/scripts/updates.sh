#!/usr/bin/env bash
# Counts the failed requests of an update with `muster deploy`, and with `docker compose up -d --wait`. Four clients send GETs
# and POSTs through nginx. The service takes 1 s to start, and has a HEALTHCHECK. Needs the image that `make test` builds.
#
#   dev/bench/scripts/updates.sh target/release/muster
set -euo pipefail

[ $# = 1 ] || { echo "usage: $0 PROGRAM" >&2; exit 2; }
muster=$(realpath "$1")
compose=${MUSTER_TEST_COMPOSE:-${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}/compose/docker-compose}
# Below the ephemeral ports; MUSTER_PORT selects another three.
port=${MUSTER_PORT:-23920}
PATH=$(dirname "$compose"):$PATH:/usr/sbin
export COMPOSE_PROJECT_NAME=updates-$$ ETCDCTL_ENDPOINTS=http://127.0.0.1:$((port + 1))
dir=$(mktemp -d)
cd "$dir"
cat >compose.yaml <<'END'
services:
  web:
    image: muster-demo-web
    environment: [INSTANCE, STATUS, CRASH_MS, "START_MS=${START_MS:-1000}", DRAIN_MS=100]
    labels: {muster.name: updates, muster.route: updates.test}
    volumes: ["/bin/busybox:/busybox:ro"]
    stop_grace_period: 1s
    healthcheck: {test: [CMD, /busybox, wget, -qO-, "http://127.0.0.1:8080/health"], interval: 1s}
END
"$muster" up --proxy nginx --data-dir data --routes updates.test --proxy-listen "127.0.0.1:$port" \
    --listen-client-urls "$ETCDCTL_ENDPOINTS" --fleet-address "127.0.0.1:$((port + 2))" >up.log 2>&1 &
up=$!
stop() {
    rm -f running
    "$compose" down >/dev/null 2>&1 || true
    kill $up || cat up.log >&2
    wait
    rm -rf "$dir"
}
trap stop EXIT

ask() { curl --silent --noproxy '*' --max-time 10 --output /dev/null --header 'Host: updates.test' "$@" "http://127.0.0.1:$port/"; }
client() {
    while [ -e running ]; do
        echo "$EPOCHREALTIME $(ask --request "$1" --write-out '%{http_code}')" >>answers
        sleep 0.03
    done
}
measure() { # measure TITLE VARIABLE=VALUE COMMAND…
    local method clients=() status=0 started seconds
    "$compose" up --detach --wait >/dev/null 2>&1
    ask --fail --retry 30 --retry-delay 1 --retry-all-errors
    : >answers
    : >running
    for method in GET GET POST POST; do
        client $method &
        clients+=($!)
    done
    sleep 1
    started=$SECONDS
    env "${@:2}" >/dev/null 2>&1 || status=$?
    seconds=$((SECONDS - started))
    sleep 2
    rm running
    wait "${clients[@]}"
    sort -n answers | awk -v title="$1" -v status=$status -v seconds=$seconds '
        { code = $2 } code != 200 { if (!failed++) first = $1; last = $1 }
        END { printf "%-24s exit %d after %2d s; %3d of %4d failed within %.1f s; then status %s\n",
            title, status, seconds, failed, NR, last - first, code }'
}

for version in good:INSTANCE=2 crashes:CRASH_MS=500 never-ready:START_MS=999999 answers-500:STATUS=500; do
    measure "${version%:*}, muster" "${version#*:}" "$muster" deploy
    measure "${version%:*}, Compose" "${version#*:}" "$compose" up --detach --wait
done
