#!/usr/bin/env bash
# Installs what a target needs, and says so first. Takes about a second if nothing is missing.
#
#   dev/scripts/deps.sh NAME…           NAME is a target such as demo, test or test-all, or a program; see deps/needs.sh
#   dev/scripts/deps.sh --check NAME…   only lists what is missing, and exits with 1 if anything is
#
# Packages need apt-get, and root or sudo. Without them, the script lists what is missing and exits with 1. It does not
# install Rust.
set -euo pipefail
: "${HOME:=$(getent passwd "$(id -u)" | cut -d: -f6)}"
cd "$(dirname "$0")/../.."
# dockerd, nginx and haproxy live in sbin, which may not be on PATH.
export PATH="$HOME/.cargo/bin:$PATH:/usr/local/sbin:/usr/sbin:/sbin"

. dev/scripts/deps/needs.sh
. dev/scripts/deps/docker.sh
. dev/scripts/deps/downloads.sh

# The size of each target's clean build, with a margin.
declare -rA BUILD_GIB=([demo]=3 [test]=5 [test-all]=8)

log_info() { printf 'deps: %s\n' "$*"; }
fail() { printf 'error: %s\n' "$1" >&2; shift; for hint; do printf 'hint: %s\n' "$hint" >&2; done; exit 1; }
as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }
can_become_root() {
    [ "$(id -u)" = 0 ] || { have sudo && { sudo -n true 2>/dev/null || { [ -t 0 ] && sudo true; }; }; }
}

need_rust() {
    have cargo || [ -z "${SUDO_USER-}" ] || fail "no Rust toolchain: root has no cargo" "run the command without sudo; it asks for root where it needs that"
    have cargo || fail "no Rust toolchain: cargo is neither on PATH nor in ~/.cargo/bin" \
        "install it with rustup: curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y" \
        "then run the same command again; rust-toolchain.toml picks the version"
    # rustup fetches that version when it is first used.
    local answer
    answer=$(cargo --version 2>&1) ||
        fail "cargo does not run: $(head -n 1 <<<"$answer" | sed 's/^error: //')" "\`rustup toolchain install\` installs the version that rust-toolchain.toml names"
}

# check_disk GIB: what is built already counts as free.
check_disk() {
    local target=${CARGO_TARGET_DIR:-target} free used
    mkdir -p "$target" && [ -w "$target" ] || fail "cannot write to $target" "check the free space and the folder's permissions"
    free=$(df --output=avail --block-size=1M "$target" | tail -n 1)
    ((free < $1 * 1024)) || return 0
    used=$(du --summarize --block-size=1M "$target" 2>/dev/null | cut -f 1) || true
    ((free + used >= $1 * 1024)) || fail "the disk of $target has $((free)) MiB free, and the build takes $1 GiB" \
        "free some space, or set CARGO_TARGET_DIR to a folder on another disk"
}

# package WHAT PACKAGE…: records a missing package.
package() {
    [[ " ${packages[*]} " != *" $2 "* ]] || return 0
    missing+=("$1 (Debian: ${*:2})")
    packages+=("${@:2}")
}

# download NAME WHAT NEED…: records a program for the cache, and what its download needs, unless it is there.
download() {
    [[ " ${downloads[*]} " != *" $1 "* ]] && ! "$1_installed" || return 0
    missing+=("$2")
    downloads+=("$1")
    sources+=("$2")
    need "${@:3}"
}

need_engine() { [ "$engine" = required ] || engine=$1; }

no_engine() {
    [ "$engine" = optional ] || fail "no Docker engine can run here: $1" "\`make demo\` and \`make test\` also work without one"
    [[ ${CI:-false} == @(false|0) ]] || fail "CI is set, and $1" "give the job a Docker engine, or unset CI to go on without one"
    log_info "going on without a Docker engine: $1"
    engine=unused
}

# Leaves $engine unused unless there is work to do.
plan_engine() {
    local state obstacle
    state=$(engine_state)
    [ "$state" != silent ] || fail "the Docker engine does not answer within $ENGINE_RESPONSE_SECONDS s" \
        "restart it, for example with sudo systemctl restart docker"
    if [ "$state" = up ] || { [ "$state" = denied ] && is_in_docker_group; }; then engine=unused && return; fi
    [ -z "${DOCKER_HOST-}" ] || ! have docker || [ "$state" = denied ] || fail "no Docker engine answers at DOCKER_HOST=$DOCKER_HOST" \
        "start it, or unset DOCKER_HOST to use the local engine"
    obstacle=$(engine_obstacle "$state")
    if [ -n "$obstacle" ]; then
        no_engine "$obstacle"
    elif [ "$state" = absent ] || ! have docker; then
        package "a Docker engine" docker.io
    else
        missing+=("access to a running Docker engine")
    fi
}

find_missing() {
    missing=() packages=() downloads=() sources=() engine=unused
    need "$@"
}

# fail_missing REASON [HINT]
fail_missing() {
    printf 'error: %s; missing here:\n' "$1" >&2
    printf '  - %s\n' "${missing[@]}" >&2
    echo "hint: ${2:-install them by hand}, then run the same command again" >&2
    exit 1
}

install_packages() {
    ! as_root dev/scripts/deps/apt.sh "${packages[@]}" >"$log" 2>&1 </dev/null || return 0
    tail -n 10 "$log" >&2
    case $(<"$log") in
        *'No space left'* | *'enough free space'*) fail_missing "the disk is too full for the packages" "free some space" ;;
        *'remove is disabled'*) fail_missing "the packages conflict with installed ones, so none was installed" ;;
        *'dpkg was interrupted'*) fail_missing "an earlier installation was interrupted" "run \`sudo dpkg --configure -a\`" ;;
        *'Failed to fetch'*) fail_missing "apt-get cannot reach its archive" "check the network" ;;
        *) fail_missing "apt-get failed, as shown above" ;;
    esac
}

check_only=false
if [ "${1-}" = --check ]; then check_only=true && shift; fi
[ $# -gt 0 ] || { echo "usage: dev/scripts/deps.sh [--check] NAME…" >&2; exit 2; }

need_rust
# Only SIGKILL or a crash keeps apt.sh from cleaning up.
! grep -qs deps/apt.sh /usr/sbin/policy-rc.d 2>/dev/null ||
    log_info "an installation runs or was killed; if killed, remove /usr/sbin/policy-rc.d, which blocks services, and disable those it has added"
for name; do [ -z "${BUILD_GIB[$name]-}" ] || check_disk "${BUILD_GIB[$name]}"; done
find_missing "$@"
[ "$engine" = unused ] || plan_engine
[ ${#missing[@]} -gt 0 ] || exit 0
! $check_only || fail_missing "dependency check failed"

if [ ${#packages[@]} -gt 0 ]; then
    have apt-get || fail_missing "apt-get not found (automatic installation needs Debian or Ubuntu)"
    can_become_root || fail_missing "installing needs root, and sudo is unavailable or was denied" \
        "let an administrator run \`dev/scripts/deps/apt.sh ${packages[*]}\`"
    log_info "will install with apt-get: ${packages[*]/%docker.io/docker.io (with docker-cli from Debian 13 on)}"
fi
for source in "${sources[@]}"; do log_info "will fetch into $CACHE: $source"; done
log=$(mktemp)
trap 'rm -f "$log"' EXIT
# dpkg ignores Ctrl-C, and the shell would then go on.
trap 'exit 130' INT
[ ${#packages[@]} = 0 ] || install_packages
[ "$engine" = unused ] || { start_engine; join_docker_group; }
for name in "${downloads[@]}"; do "install_$name"; done

find_missing "$@"
[ ${#missing[@]} = 0 ] || fail_missing "still missing after installing"
log_info "done after $SECONDS s"
