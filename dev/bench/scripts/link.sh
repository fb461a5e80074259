#!/usr/bin/env bash
# PostgreSQL through a link and two relays, beside its published port: time per query, new connections, bulk throughput,
# and the memory of the idle link. The two hosts are two `muster up` on loopback. Needs root, Docker and PostgreSQL.
#
#   link.sh PROGRAM [SECONDS]
set -euo pipefail
muster=$(realpath "$1") seconds=${2:-3} work=$(mktemp -d) name=muster-link-bench-$$
programs=$(dirname "$(compgen -G '/usr/lib/postgresql/*/bin/postgres' | tail -n 1)")
finish() {
    docker rm --force "$name-db" "$name-link" >/dev/null
    docker rmi "$name" >/dev/null
    jobs -p | xargs -r kill
    wait
    # The relays end with their folders.
    rm -rf "$work"
}
trap finish EXIT
cd "$work"

# retry COMMAND…: repeats it for up to a minute.
retry() {
    for _ in $(seq 300); do "$@" >/dev/null 2>&1 && return || sleep 0.2; done
    "$@"
}
up() { exec "$muster" up --node "h$1" --data-dir "h$1" --fleet-address "127.38.0.$1" --listen-client-urls "http://127.38.0.$1:2379" "${@:2}" >"h$1.log" 2>&1; }
up 1 --without registrator,confd &
retry "$muster" invite --data-dir h1
up 2 --internal --without confd --join "$("$muster" invite --quiet --data-dir h1)" &

# The image has no programs; its containers mount this machine's.
mkdir -p root/etc root/tmp && chmod 777 root/tmp
echo postgres:x:999:999::/tmp: >root/etc/passwd
for folder in bin lib lib64; do ln -s "usr/$folder" "root/$folder"; done
tar -C root -c . | docker import - "$name" >/dev/null
run() { docker run --detach --user postgres --volume /usr:/usr:ro --name "$@" >/dev/null; }
# A new engine does not report its gateway.
gateway=$(ip -4 -brief address show docker0 | grep -oE '([0-9]+\.){3}[0-9]+')
run "$name-db" --label "muster.name=$name-db" --publish "$gateway:25432:5432" "$name" sh -c \
    "$programs/initdb -N -D /tmp/data && echo host all all all trust >>/tmp/data/pg_hba.conf && exec $programs/postgres -D /tmp/data -h 0.0.0.0 -k /tmp"
"$muster" grant add bench --connect "$name-db" --endpoints 127.38.0.1:2379 >/dev/null
run "$name-link" --volume "$muster:/program:ro" --volume "$work/h1/grants/bench:/muster:ro" "$name" /program link "$name-db" --listen :25432
link=$(docker inspect --format '{{.NetworkSettings.Networks.bridge.IPAddress}}' "$name-link")

export PGUSER=postgres PGPORT=25432 PATH=$programs:$PATH
retry pg_isready --host "$link"
memory() { awk '/RssAnon/ { printf "%.1f", $2 / 1024 }' "/proc/$(docker inspect --format '{{.State.Pid}}' "$name-link")/status"; }
echo "idle link: $(memory) MiB allocated"
pgbench --initialize --quiet --host "$gateway" 2>init.log || { cat init.log >&2; exit 1; }

rate() { pgbench --select-only --no-vacuum --time "$seconds" "$@" | awk '/^tps/ { print $3; exit }'; }
query() { rate | awk '{ print 1000 / $1 }'; }
connections() { rate --connect; }
bulk() {
    local start=$EPOCHREALTIME
    psql --command "copy (select repeat('x', 100000) from generate_series(1, 5000)) to stdout" >/dev/null
    awk "BEGIN { print 500 / ($EPOCHREALTIME - $start) }"
}
for case in "query, ms" "connections per second" "bulk, MB per second"; do
    for _ in 1 2 3; do
        for host in "$gateway" "$link"; do PGHOST=$host "${case%%[, ]*}" >>"$case $host"; done
    done
    printf '%s: published %.3f, link %.3f\n' "$case" "$(sort -g "$case $gateway" | sed -n 2p)" "$(sort -g "$case $link" | sed -n 2p)"
done
echo "idle link afterwards: $(memory) MiB allocated"
