#!/usr/bin/env bash
# Measures what one new container costs among many routes: the CPU time of muster and its guard, the renders and the reloads.
# Each route has a certificate of the local CA. `nginx -t` on the same file is the yardstick. Needs Docker and a static busybox.
#
#   dev/bench/scripts/change.sh target/release/muster 1000
set -euo pipefail

[ $# = 2 ] || { echo "usage: $0 PROGRAM ROUTES" >&2; exit 2; }
readonly CHANGES=10 PAUSE_SECONDS=2
muster=$(realpath "$1") routes=$2 name=change-$$
# Below the ephemeral ports; MUSTER_PORT selects another four.
port=${MUSTER_PORT:-23930}
PATH=$PATH:/usr/sbin
export ETCDCTL_ENDPOINTS=http://127.0.0.1:$((port + 2))
dir=$(mktemp -d)
cd "$dir"
tar --create --dereference --directory /bin busybox | docker import - $name >/dev/null
"$muster" up --proxy nginx --data-dir data --proxy-listen "127.0.0.1:$port,127.0.0.1:$((port + 1))" \
    --listen-client-urls "$ETCDCTL_ENDPOINTS" --confd-listen "127.0.0.1:$((port + 3))" >up.log 2>&1 &
up=$!
stop() {
    docker ps --all --quiet --filter ancestor=$name | xargs --no-run-if-empty docker rm --force >/dev/null
    docker rmi $name >/dev/null
    kill $up || cat up.log >&2
    wait
    rm -rf "$dir"
}
trap stop EXIT

start() { # start SERVICE: returns once its route answers.
    docker run --detach --expose 80 --label "muster.name=$1" --label "muster.route=$1.test" $name /busybox httpd -f -h /etc >/dev/null
    curl --silent --fail --insecure --noproxy '*' --retry 60 --retry-delay 1 --retry-all-errors --output /dev/null \
        --resolve "$1.test:$((port + 1)):127.0.0.1" "https://$1.test:$((port + 1))/hostname"
}
cpu_ms() {
    local pid
    for pid in $up $(pgrep --parent $up proxy-guard); do cat "/proc/$pid/stat"; done | awk '{ ms += ($14 + $15) * 10 } END { print ms }'
}
count() { curl --silent --noproxy '*' "http://127.0.0.1:$((port + 3))/metrics" | awk "/^$1/ { sum += \$2 } END { print sum }"; }
sample() { echo "$EPOCHREALTIME $(cpu_ms) $(count confd_resource_passes_total) $(count confd_resource_reloads_total)"; }

# The other routes are copies of a real record under another node, so that the registrator leaves them alone.
start first
record=$("$muster" ctl get --prefix /services/first/ --print-value-only | sed 's/"node":"[^"]*"/"node":"other"/; s/"/\\"/g')
for ((from = 1; from < routes; from += 50)); do
    {
        echo
        for ((at = from; at < from + 50 && at < routes; at++)); do
            echo "put /services/s$at/s$at \"${record//first/s$at}\""
            echo "put /muster/routes/services/s$at.test/ \"{\\\"service\\\":\\\"s$at\\\"}\""
        done
        printf '\n\n'
    } | "$muster" ctl txn >/dev/null
done
start ready
sleep 5

idle=$(sample)
sleep 10
before=$(sample)
for ((at = 0; at < CHANGES; at++)); do
    start new$at
    sleep $PAUSE_SECONDS
done
after=$(sample)

file=$(grep --only-matching --max-count 1 '/[^ ]*/nginx.cfg' up.log)
TIMEFORMAT='%U %S'
checks=$({ time for ((at = 0; at < CHANGES; at++)); do nginx -t -q -e /dev/null -p "${file%/*}" -c "$file" 2>/dev/null; done; } 2>&1)
echo "$idle $before $after $checks" | awk -v routes="$routes" -v changes=$CHANGES '{
    own = ($10 - $6 - ($6 - $2) / ($5 - $1) * ($9 - $5)) / changes; check = ($13 + $14) * 1000 / changes
    printf "%d routes, per new container: muster %.0f ms of CPU, nginx -t %.0f ms, ratio %.2f; %.1f renders, %.1f reloads\n",
        routes, own, check, own / check, ($11 - $7) / changes, ($12 - $8) / changes }'
