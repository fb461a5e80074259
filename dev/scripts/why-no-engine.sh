#!/usr/bin/env bash
# Prints why the demo and the tests cannot use a Docker engine, or nothing if they can. An engine that answers is not enough:
# in a development container, it may start no container, or belong to another machine. In CI, a reason is a failure.
set -uo pipefail
# shellcheck source=dev/scripts/deps/docker.sh
. "$(dirname "$0")/deps/docker.sh"
readonly PROBE=/usr/bin/test

reason() {
    local answer
    if lacks_privileges && ! docker version >/dev/null 2>&1; then echo "$NO_PRIVILEGES" && return; fi
    command -v docker >/dev/null || { echo "Docker is not installed"; return; }
    answer=$(docker version 2>&1 >/dev/null) || { echo "no engine answers (${answer%%$'\n'*})"; return; }
    if [[ $(docker info --format '{{.SecurityOptions}} {{.OperatingSystem}}' 2>&1) =~ rootless|Docker\ Desktop ]]; then
        echo "the engine is ${BASH_REMATCH[0]}, so the addresses of its containers cannot be reached"
        return
    fi
    folder=$(mktemp -d) image=muster-probe:$$
    trap 'docker rmi "$image" >/dev/null 2>&1; rmdir "$folder"' EXIT
    answer=$({
        { echo $PROBE; ldd $PROBE | grep -o '/[^ ]*'; } | tar --create --dereference --files-from - 2>/dev/null | docker import - "$image" &&
            docker run --rm --mount "type=bind,source=$folder,target=/probe" "$image" $PROBE -d /probe
    } 2>&1 >/dev/null) || echo "the engine starts no container with a folder of this machine (${answer%%$'\n'*})"
}

why=$(reason)
if [ -n "$why" ] && [[ ${CI:-false} != @(false|0) ]]; then
    printf 'error: CI is set, and %s\nhint: give the job a Docker engine, or unset CI to go on without one\n' "$why" >&2
    exit 1
fi
printf %s "$why"
