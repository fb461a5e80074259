#!/usr/bin/env bash
# Prints the path of a root folder of a Debian release, with that release's nginx, haproxy and name service modules.
# The first call installs it from this machine's apt mirror, and later calls reuse it. Needs root.
#
#   dev/scripts/debian-root.sh SUITE            such as bullseye or trixie; delete the folder to get newer packages
#   dev/scripts/debian-root.sh SUITE PACKAGE…   with these packages instead
set -euo pipefail
export PATH="$PATH:/usr/sbin:/sbin"

PACKAGES=(nginx libnginx-mod-stream haproxy ca-certificates curl
    libnss-resolve libnss-mdns libnss-myhostname libnss-systemd)

[[ $# -ge 1 && $1 =~ ^[a-z]+$ ]] || { echo "usage: dev/scripts/debian-root.sh SUITE [PACKAGE…]" >&2; exit 2; }
suite=$1
root=${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}/systems/$suite
[ $# = 1 ] || PACKAGES=("${@:2}") root+=-$2
new=$root.new log=$root.log

fail() { printf 'error: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }

if [ "$(cat "$root/.packages" 2>/dev/null)" != "${PACKAGES[*]}" ]; then
    command -v debootstrap >/dev/null || fail "debootstrap not found" "install the package debootstrap"
    # Without a mirror of Debian itself, as on Ubuntu, debootstrap uses its default.
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    echo "installing Debian $suite into $root" >&2
    rm -rf --one-file-system "$new" "$root"
    mkdir -p "$new"
    # The mounts and processes of the installation end with these namespaces. policy-rc.d keeps services from starting.
    nice unshare --mount --pid --fork bash -ec '
        debootstrap --variant=minbase "$1" "$2" ${3:+"$3"}
        printf "#!/bin/sh\nexit 101\n" | install -m 755 /dev/stdin "$2/usr/sbin/policy-rc.d"
        mount -t proc proc "$2/proc"
        chroot "$2" apt-get -q update
        DEBIAN_FRONTEND=noninteractive chroot "$2" apt-get -q -y --no-install-recommends install "${@:4}"
        chroot "$2" apt-get clean
    ' install "$suite" "$new" "$mirror" "${PACKAGES[@]}" >"$log" 2>&1 </dev/null ||
        { tail -n 10 "$log" >&2; fail "Debian $suite could not be installed" "see $log"; }
    echo "${PACKAGES[*]}" >"$new/.packages"
    mv "$new" "$root"
fi
echo "$root"
