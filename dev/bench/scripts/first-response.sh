#!/usr/bin/env bash
# Measures the time from a container's start, as the engine reports it, to the first 200 response on its new route. Compares
# `muster up --proxy nginx` with Traefik's Docker provider.
# Needs Docker, a static busybox, Python 3.15, and Traefik from dev/scripts/peers.sh.
#
#   dev/bench/scripts/first-response.sh target/release/muster 10
set -euo pipefail

[[ $# = [12] && ${2:-10} =~ ^[1-9][0-9]*$ ]] || { echo "usage: $0 PROGRAM [ROUNDS]" >&2; exit 2; }
# The pause is well above the 2 s for which either proxy batches changes.
readonly OTHERS=30 PAUSE_SECONDS=5
muster=$(realpath "$1") rounds=${2:-10} name=first-response-$$
client=$(dirname "$(realpath "$0")")/first-response.py
traefik=${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}/peers/traefik/bin/traefik
[ -x "$traefik" ] || { echo "error: $traefik is missing; dev/scripts/peers.sh installs it" >&2; exit 1; }
# Below the ephemeral ports; MUSTER_PORT selects another three.
port=${MUSTER_PORT:-23940}
PATH=$PATH:/usr/sbin
versions="$("$muster" --version), nginx $(nginx -v 2>&1 | sed 's|.*nginx/||')"
versions+=", Traefik $("$traefik" version | awk '/^Version/ { print $2 }'), Docker $(docker version --format '{{.Server.Version}}')"
dir=$(mktemp -d) proxy_pid=
cd "$dir"
stop_proxy() {
    [ -z "$proxy_pid" ] || kill "$proxy_pid" || true
    wait
    proxy_pid=
}
stop() {
    [ $? = 0 ] || [ ! -f proxy.log ] || tail -n 20 proxy.log >&2
    set +e
    stop_proxy
    docker ps --all --quiet --filter label=$name | xargs --no-run-if-empty docker rm --force >/dev/null
    docker rmi $name >/dev/null
    rm -rf "$dir"
}
trap stop EXIT
tar --create --dereference --directory /bin busybox | docker import - $name >/dev/null

# Each container has the labels for both proxies, and each proxy serves only its own.
start_muster() {
    rm -rf data
    "$muster" up --proxy nginx --data-dir data --proxy-listen "127.0.0.1:$port" \
        --listen-client-urls "http://127.0.0.1:$((port + 1))" --fleet-address "127.0.0.1:$((port + 2))" >proxy.log 2>&1 &
    proxy_pid=$!
}
start_traefik() {
    # A file, because Traefik would prefer the machine's /etc/traefik to flags.
    cat >traefik.yaml <<END
global: {checkNewVersion: false}
entryPoints: {web: {address: "127.0.0.1:$port"}}
providers: {docker: {endpoint: "${DOCKER_HOST:-unix:///var/run/docker.sock}"}}
END
    "$traefik" --configfile=traefik.yaml >proxy.log 2>&1 &
    proxy_pid=$!
}
create() { # create CONTAINER…: each serves its own name at http://CONTAINER.test/hostname.
    local container
    for container; do
        docker create --name "$container" --hostname "$container" --expose 80 --label $name \
            --label "muster.name=$container" --label "muster.route=$container.test" \
            --label "traefik.http.routers.$container.rule=Host(\`$container.test\`)" $name /busybox httpd -f -h /etc >/dev/null
    done
}
measure() { # measure CASE COUNT: starts COUNT new containers, and records the time of the last.
    local containers ms
    mapfile -t containers < <(seq --format "$name-$1-%g" "$2")
    create "${containers[@]}"
    sleep $PAUSE_SECONDS
    ms=$(python3 "$client" measure "$port" "${containers[@]}")
    echo "$ms" >>"$proxy-$1.ms"
    echo "round $round, $proxy, $1: $ms ms" >&2
    docker rm --force "${containers[@]}" >/dev/null
}
summary() { # summary PROXY CASE
    sort --numeric-sort "$1-$2.ms" | awk '{ ms[NR] = $1 }
        END { printf "%.0f ms (%d to %d)", (ms[int((NR + 1) / 2)] + ms[int(NR / 2) + 1]) / 2, ms[1], ms[NR] }'
}

mapfile -t others < <(seq --format "$name-other-%g" $OTHERS)
create "${others[@]}"
docker start "${others[@]}" >/dev/null
order=(muster traefik)
for ((round = 1; round <= rounds; round++)); do
    for proxy in "${order[@]}"; do
        "start_$proxy"
        python3 "$client" wait "$port" "${others[@]}"
        measure alone 1
        measure last-of-four 4
        stop_proxy
    done
    order=("${order[1]}" "${order[0]}")
done

cat <<END
| from a container's start to its first response | Traefik | muster, nginx |
|---|--:|--:|
| alone, after a pause | $(summary traefik alone) | $(summary muster alone) |
| the last of four in a row | $(summary traefik last-of-four) | $(summary muster last-of-four) |

Median and range, with $OTHERS other routed containers. Measured $(date +%F) on $(nproc) cores; rounds: $rounds; $versions.
END
