#!/usr/bin/env bash
# Installs packages, as root. It removes none, and their services are neither started nor enabled, except for the engine's.
#
#   dev/scripts/deps/apt.sh PACKAGE…
set -euo pipefail
export DEBIAN_FRONTEND=noninteractive PATH=$PATH:/usr/sbin:/sbin LC_ALL=C

# Keeps services from starting and taking their ports (Debian policy 9.3.3.1).
readonly POLICY=/usr/sbin/policy-rc.d
# Skips the default database cluster (pg_createcluster(8)).
readonly NO_CLUSTER=/etc/postgresql-common/createcluster.d/no-main-cluster.conf
# A new machine often runs its automatic updates just then.
readonly APT=(apt-get -q -o Acquire::Retries=3 -o DPkg::Lock::Timeout=300)
# Debian's packages take about four times their download, which stays on the disk during the installation.
readonly UNPACKED_FACTOR=5

# Prints the links that start a service at boot.
enabled() {
    find /etc/systemd/system/*.wants /etc/rc2.d/S* -type l 2>/dev/null | grep -vE '(/|S[0-9]+)(docker|containerd)(\.[a-z]+)?$' | sort || true
}

clean_up() {
    local link
    rm -f "${temporary[@]}"
    for link in $(comm -13 <(echo "$enabled_before") <(enabled)); do
        case $link in
            /etc/rc2.d/*) update-rc.d "${link#/etc/rc2.d/S??}" disable || true ;;
            *) rm -f "$link" ;;
        esac
    done
}

# A source that fails need not be one of these packages. Otherwise the next step fails.
"${APT[@]}" update || true
# From Debian 13 on, the docker command has a package of its own.
if [[ " $* " == *" docker.io "* ]] && apt-cache show docker-cli 2>/dev/null | grep '^Package:' >/dev/null; then set -- "$@" docker-cli; fi
install=("${APT[@]}" --yes --no-install-recommends --no-remove install "$@")

# dpkg would leave packages half installed on a full disk.
needed=$("${install[@]}" --print-uris | awk -v factor=$UNPACKED_FACTOR "/^'/"' { sum += $3 } END { printf "%d", sum * factor / 1048576 }')
free=$(df --output=avail --block-size=1M /usr | tail -n 1)
[ "$free" -ge "$needed" ] || { echo "No space left: the packages need $needed MiB, and /usr has $((free)) MiB free"; exit 1; }

temporary=() enabled_before=$(enabled)
trap clean_up EXIT
if [ ! -e $POLICY ]; then
    temporary+=("$POLICY")
    printf '#!/bin/sh\n# Temporary, from deps/apt.sh of muster.\nexit 101\n' | install -m 755 /dev/stdin $POLICY
fi
if [[ " $* " == *" postgresql "* ]]; then
    temporary+=("$NO_CLUSTER")
    echo 'create_main_cluster = false' | install -D -m 644 /dev/stdin $NO_CLUSTER
fi
"${install[@]}"
