#!/usr/bin/env bash
# Runs commands as a newcomer would: in a copy of this tree, on a new minimal Debian that has only make, CA certificates and this
# machine's Rust. Reports each command's time and packages, and fails if it has enabled a service. Needs root.
#
#   dev/scripts/newcomer.sh SUITE root|sudo [COMMAND…]     by default `make demo ONCE=1` and `make test`
#   dev/scripts/newcomer.sh --check                        only checks the rights that a new system needs
#
# With `sudo`, the commands run as a user who has sudo. REUSE_BUILD=1 also copies this tree's build, to save its time.
# The system has its own mounts, processes and network, so its engine leaves this machine's alone.
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH=$PATH:/usr/sbin:/sbin
readonly CARGO_HOME=${CARGO_HOME:-$HOME/.cargo}
# cargo builds again if one of these variables differs from the reused build's.
readonly BUILD_VARIABLES=(CARGO_INCREMENTAL CLIPPY_ARGS RUSTC_WORKSPACE_WRAPPER)

fail() { printf 'error: cannot make a new Debian system: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }

check_rights() {
    local refusal hint="run as root on a machine, or in a container with --privileged"
    [ "$(id -u)" = 0 ] || fail "this needs root, and the user is $(id -un)" "$hint"
    refusal=$(unshare --mount --net --pid --fork true 2>&1) || fail "$refusal" "$hint"
    [ -c /dev/net/tun ] || fail "its network needs /dev/net/tun, which is missing" "$hint"
}

packages() { dpkg-query --show | wc -l; }
services() { find /etc/systemd/system/*.wants /etc/rc2.d/S* -type l 2>/dev/null | sort || true; }

# copy PATH…: keeps paths and times, so that a copied build stays fresh.
copy() (cd / && cp --archive --parents --target-directory "$root" "$@")

prepare() {
    local minimal
    minimal=$(dev/scripts/debian-root.sh "$suite" make ca-certificates)
    cp --archive "$minimal" "$root"
    # A real system starts the services that it installs, and a new one may have no package lists.
    rm -r "$root/usr/sbin/policy-rc.d" "$root"/var/lib/apt/lists/*
    # The system uses this machine's mirror, so it needs the same certificates and settings for that.
    copy /usr/local/share/ca-certificates
    apt-config dump | sed -nE '/^Acquire::(Check-|https?::Proxy)/p' >"$root/etc/apt/apt.conf.d/90mirror"
    mkdir -p "$root$PWD" "$root$CARGO_HOME" "$root$rust"
    tar --create --format=posix --exclude ./target . | tar --extract --no-same-owner --directory "$root$PWD"
    if [ -n "${REUSE_BUILD-}" ]; then copy "$CARGO_HOME/registry" "$PWD/target/debug/build"; fi
    echo "127.0.0.1 localhost $(uname -n)" >"$root/etc/hosts"
    # slirp4netns passes these queries to this machine's resolver.
    echo "nameserver 10.0.2.3" >"$root/etc/resolv.conf"
}

# Changes the root with pivot_root, because an engine does not work under chroot.
enter() {
    local tree=$PWD
    mount --bind "$root" "$root"
    mount --bind -o ro "$rust" "$root$rust"
    mount -t proc proc "$root/proc"
    mount -t sysfs sysfs "$root/sys"
    mount --rbind /sys/fs/cgroup "$root/sys/fs/cgroup"
    mount --rbind /dev "$root/dev"
    until grep -q '^tap0.00000000' /proc/net/route; do
        ((SECONDS < 30)) || fail "slirp4netns has not set up its network" "check that slirp4netns may open /dev/net/tun"
        sleep 0.1
    done
    cd "$root"
    pivot_root . mnt
    hash -r
    umount --lazy /mnt
    cd "$tree"
    update-ca-certificates >/dev/null 2>&1
}

add_user() {
    dev/scripts/deps/apt.sh sudo >/dev/null 2>&1
    useradd --create-home --shell /bin/bash newcomer
    echo 'newcomer ALL=(ALL:ALL) NOPASSWD: ALL' >/etc/sudoers.d/newcomer
    chown --recursive newcomer: . "$CARGO_HOME"
    chmod a+x "$HOME"
}

# run USER COMMAND: the user keeps the groups of the first login.
run() {
    local count enabled start=$SECONDS variable settings=()
    count=$(packages) enabled=$(services)
    for variable in ${REUSE_BUILD:+"${BUILD_VARIABLES[@]}"}; do settings+=(${!variable+"$variable=${!variable}"}); done
    setpriv --reuid "$1" --regid "$1" --clear-groups --reset-env env "PATH=$rust/bin:/usr/local/bin:/usr/bin:/bin" "CARGO_HOME=$CARGO_HOME" \
        NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt CI=true "${settings[@]}" bash -c "$2"
    echo "==== $suite, $user: \`$2\` took $((SECONDS - start)) s and installed $(($(packages) - count)) packages"
    ! comm -13 <(echo "$enabled") <(services) | grep -vE 'docker|containerd' || { echo "error: these services were enabled" >&2; exit 1; }
}

if [ "${1-}" = --inside ]; then
    enter
    name=root
    if [ "$user" = sudo ]; then add_user; name=newcomer; fi
    for command in "${@:2}"; do run $name "$command"; done
    exit
fi

check_rights
[ "${1-}" != --check ] || exit 0
[[ ${2-} == @(root|sudo) ]] || { echo "usage: dev/scripts/newcomer.sh SUITE root|sudo [COMMAND…]" >&2; exit 2; }
work=$(mktemp --directory --tmpdir=/var/tmp) rust=$(realpath "$(rustc --print sysroot)")
export suite=$1 user=$2 root=$work/root rust
shift 2
[ $# -gt 0 ] || set -- 'make demo ONCE=1' 'make test'
trap 'jobs -p | xargs --no-run-if-empty kill; umount "$work/net"; rm -rf --one-file-system "$work"' EXIT
touch "$work/net"
unshare --net="$work/net" true
prepare
slirp4netns --configure --mtu 65520 --disable-host-loopback --netns-type path "$work/net" tap0 >/dev/null 2>&1 &
nsenter --net="$work/net" unshare --mount --pid --kill-child dev/scripts/newcomer.sh --inside "$@"
