#!/usr/bin/env bash
# Runs a command with the engine that MUSTER_TEST_ENGINE names. dev/scripts/run-built.sh starts the tests through it.
#
#   machine   the engine that runs on this machine; the default
#   current   the Docker that `make deps` has unpacked, with containerd's image store and no API before 1.44, like a new
#             Docker 29. The engines that tests start themselves are of that kind too, and `docker-compose` is a current one
#   podman    the machine's Podman, as root. The engines that tests start themselves remain the machine's Docker
#
#   MUSTER_TEST_ENGINE=current dev/scripts/engine.sh COMMAND…
#
# The last two need root or sudo. They start empty, in namespaces of their own (mounts, network, processes), in which they have
# the usual socket and program names. So a test needs no setting, the machine's engine is left alone, and everything ends with
# the command. No packet leaves these namespaces.
set -euo pipefail

readonly CACHE=${MUSTER_CACHE:-${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/muster}
readonly SOCKET=/run/docker.sock
# Set aside for documentation (RFC 5737). The gateway does not exist.
readonly ADDRESS=203.0.113.201/29 GATEWAY=203.0.113.206
# A start takes seconds. The rest is for a busy machine.
readonly WAIT_SECONDS=120

fail() { printf 'error: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }

isolate() {
    # The file may be a link into /run.
    local resolver
    resolver=$(realpath --canonicalize-missing /etc/resolv.conf)
    [ ! -f "$resolver" ] || cp "$resolver" "$work/resolv.conf"
    mount -t tmpfs -o mode=755 run /run
    [[ $resolver != /run/* ]] || install -D -m 644 "$work/resolv.conf" "$resolver"
    # A new /sys shows this network's interfaces, but lacks the control groups.
    mkdir /run/cgroup
    mount --rbind /sys/fs/cgroup /run/cgroup
    mount -t sysfs sysfs /sys
    mount --move /run/cgroup /sys/fs/cgroup
    ip -batch - <<END
link set lo up
link add eth0 type veth peer name gateway
link set gateway up
link set eth0 up
address add $ADDRESS dev eth0
route add default via $GATEWAY
END
}

# replace NAME FILE: puts the file in the place of each program of that name.
replace() {
    local program
    for program in $(type -ap "$1" | xargs realpath | sort -u); do mount --bind "$2" "$program"; done
}

start_current() {
    local programs=$CACHE/docker-current name
    [ -x "$programs/dockerd" ] || fail "$programs/dockerd is missing" "\`make deps\` installs it"
    for name in docker-proxy containerd containerd-shim-runc-v2; do replace $name "$programs/$name"; done
    # The unpacked client needs four times as much CPU to start as Docker's own build.
    [[ $(docker --version) =~ ^Docker\ version\ ([0-9]+) && ${BASH_REMATCH[1]} -ge 28 ]] || replace docker "$programs/docker"
    # Compose builds with BuildKit in the tests of `muster deploy`.
    export MUSTER_TEST_BUILDERS=$CACHE/builders
    [ -d "$MUSTER_TEST_BUILDERS" ] || fail "$MUSTER_TEST_BUILDERS is missing" "\`make deps\` installs it"
    replace docker-compose "${MUSTER_TEST_COMPOSE:-$CACHE/compose/docker-compose}"
    printf '#!/bin/bash\nDOCKER_MIN_API_VERSION=1.44 exec %q --feature containerd-snapshotter=true "$@"\n' "$programs/dockerd" |
        install -m 755 /dev/stdin "$work/dockerd"
    replace dockerd "$work/dockerd"
    echo '{}' >"$work/daemon.json"
    dockerd --config-file "$work/daemon.json" --data-root "$work/data" >"$work/log" 2>&1 </dev/null &
}

start_podman() {
    # As in tests/harness/src/podman.rs: these work without systemd, and where limits may not be raised.
    cat >"$work/containers.conf" <<END
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1000:1000"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_config_dir = "$work/networks"
# The guides show Docker's addresses.
default_subnet = "172.17.0.0/16"
END
    for folder in /dev/shm /var/lib/cni /var/lib/containers; do
        mkdir -p $folder
        mount -t tmpfs podman $folder
    done
    CONTAINERS_CONF=$work/containers.conf podman --root "$work/data" system service --time 0 unix://$SOCKET \
        >"$work/log" 2>&1 </dev/null &
}

# The end of the namespaces would kill the containers too, but leave their control groups.
remove_containers() { docker ps --quiet | xargs --no-run-if-empty docker rm --force; }

# inside ENGINE FOLDER USER GROUP PATH COMMAND…: the first process of the namespaces.
inside() {
    work=$2
    PATH=$5:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    isolate
    "start_$1"
    until docker version >/dev/null 2>&1; do
        kill -0 $! 2>/dev/null && [ $SECONDS -lt $WAIT_SECONDS ] ||
            { tail -n 20 "$work/log" >&2; fail "the engine \"$1\" does not start" "see the end of its log above"; }
        sleep 0.1
    done
    trap 'remove_containers >/dev/null 2>&1 || true' EXIT
    chown "$3" $SOCKET
    docker info --format "engine: $1, version {{.ServerVersion}}, storage {{.Driver}}" >&2
    setpriv --reuid "$3" --regid "$4" --init-groups env "PATH=$5" "${@:6}"
}

if [ "${1-}" = --inside ]; then
    inside "${@:2}"
    exit
fi

[ $# -gt 0 ] || { echo "usage: MUSTER_TEST_ENGINE=current dev/scripts/engine.sh COMMAND…" >&2; exit 2; }
engine=${MUSTER_TEST_ENGINE:-machine}
case $engine in
    machine) exec "$@" ;;
    current | podman) ;;
    *) fail "MUSTER_TEST_ENGINE=$engine is not an engine" "use machine, current or podman" ;;
esac
unset MUSTER_TEST_ENGINE DOCKER_HOST DOCKER_CONTEXT CONTAINER_HOST
as_root=()
[ "$(id -u)" = 0 ] || as_root=(sudo --non-interactive --preserve-env "HOME=$HOME")
[ "$(stat --file-system --format %T "${TMPDIR:-/tmp}")" != overlayfs ] ||
    fail "${TMPDIR:-/tmp} is on an overlay, where an engine starts no container" "mount a volume there, or set TMPDIR"
work=$(mktemp -d)
trap '"${as_root[@]}" rm -rf --one-file-system "$work"' EXIT
"${as_root[@]}" unshare --mount --net --pid --mount-proc --kill-child \
    "$(realpath "$0")" --inside "$engine" "$work" "$(id -u)" "$(id -g)" "$PATH" "$@"
