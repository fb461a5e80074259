#!/usr/bin/env bash
# Runs the published program on other releases of Debian, and prints a table of the results. It installs the package in
# root folders with each release's name service modules, nginx and haproxy (dev/scripts/debian-root.sh). Two such hosts, each
# with a network namespace and a Docker engine of its own, then look up names, serve routes and order from Pebble.
#
#   dev/scripts/systems.sh [SUITE...]    default: bullseye trixie. Needs root or sudo
#
# MUSTER names a static program to test; the default is that of dev/scripts/dist.sh. The hosts reach only each other and the
# test's own CA and DNS server. The logs stay in target/systems/.
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"

readonly SUITES=(bullseye trixie) PROXIES=(nginx haproxy) HOSTS=(h1 h2)
# Each is a function `check_…` and a column of the table.
readonly CHECKS=(package lookup route order two_hosts)
# The oldest one that templates/haproxy/haproxy.yaml supports. With an older one, only the first two checks run.
readonly HAPROXY_MIN=2.4
# Set aside for tests of networks (RFC 2544). Host N has the address N.
readonly NETWORK=198.18.0
readonly GATEWAY=$NETWORK.254
# Each step takes seconds. The rest is for a busy machine.
readonly WAIT_SECONDS=90
readonly LOGS=$PWD/target/systems

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }
fail() { printf 'error: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }

# Repeats a command until it succeeds, and prints its last output.
await() {
    local deadline=$((SECONDS + WAIT_SECONDS)) output
    until output=$("$@" 2>&1); do
        [ $SECONDS -lt $deadline ] || { printf '%s\n%s\n' "no success in $WAIT_SECONDS s: $*" "$output" >&2; return 1; }
        sleep 0.5
    done
    echo "$output"
}

# ---- the network, the engines and the CA, shared by all systems ---------------------------------------------

address() { echo "$NETWORK.${1#h}"; }
beside() { nsenter --net="/run/$1/net" --uts="/run/$1/uts" "${@:2}"; }
engine() { docker --host "unix:///run/$1/docker.sock" "${@:2}"; }

start_network() {
    ip link set lo up
    ip link add switch up type bridge
    ip address add "$GATEWAY/24" dev switch
    for host in "${HOSTS[@]}"; do
        mkdir "/run/$host"
        touch "/run/$host/net" "/run/$host/uts"
        unshare --net="/run/$host/net" --uts="/run/$host/uts" hostname "$host"
        ip link add "$host" up master switch type veth peer name eth0 netns "/run/$host/net"
        beside "$host" ip -batch - <<END
link set lo up
link set eth0 up
address add $(address "$host")/24 dev eth0
route add default via $GATEWAY
END
    done
}

# The container on host h1 serves its host's name for h1.example.com, and so on.
start_engines() {
    echo '{}' >/run/daemon.json
    for host in "${HOSTS[@]}"; do
        beside "$host" dockerd --config-file /run/daemon.json --host "unix:///run/$host/docker.sock" \
            --data-root "$work/docker-$host" --exec-root "/run/$host/exec" --pidfile "/run/$host/pid" \
            --storage-driver vfs --iptables=false >"$LOGS/dockerd-$host.log" 2>&1 &
    done
    for host in "${HOSTS[@]}"; do
        mkdir -p "$work/image"
        cp /bin/busybox "$work/image/"
        echo "$host" >"$work/image/index.html"
        await engine "$host" version
        tar --create --directory "$work/image" . | engine "$host" import - web
        engine "$host" run --detach --name web --expose 8080 --label "muster.name=web-$host" \
            --label "muster.route=$host.example.com" web /busybox httpd -f -p 8080 -h /
    done
}

stop_engines() {
    for host in "${HOSTS[@]}"; do engine "$host" rm --force web || true; done >/dev/null 2>&1
}

# Pebble validates at h1. The DNS server knows no other names than these.
start_authority() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=api-ca \
        -keyout /run/api-ca.key -out /run/api-ca.pem
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=ca.test \
        -CA /run/api-ca.pem -CAkey /run/api-ca.key -addext basicConstraints=CA:FALSE \
        -addext "subjectAltName=DNS:ca.test,IP:$GATEWAY" -keyout /run/api.key -out /run/api.pem
    cat >/run/pebble.json <<END
{"pebble": {"listenAddress": "$GATEWAY:14000", "managementListenAddress": "$GATEWAY:15000", "httpPort": 80,
    "certificate": "/run/api.pem", "privateKey": "/run/api.key"}}
END
    dnsmasq --keep-in-foreground --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --user=root \
        --host-record="ca.test,$GATEWAY" --host-record="h1.example.com,h2.example.com,store.test,$(address h1)" &
    PEBBLE_VA_NOSLEEP=1 pebble -config /run/pebble.json -dnsserver "$GATEWAY:53" >"$LOGS/pebble.log" 2>&1 &
    await curl -fsS --cacert /run/api-ca.pem "https://$GATEWAY:15000/roots/0" >/run/root.pem
}

# ---- the hosts of one system and proxy ------------------------------------------------------------------------

on() { beside "$1" chroot "$work/$1" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin "${@:2}"; }

# The cached root stays unchanged below an overlay. Its nsswitch.conf is the one that the modules' packages wrote.
mount_host() { # mount_host <host> <root>
    local top=$work/$1
    mkdir -p "$top" "$top.changes"
    mount -t tmpfs changes "$top.changes"
    mkdir -m 755 "$top.changes"/{upper,work}
    mount -t overlay -o "lowerdir=$2,upperdir=$top.changes/upper,workdir=$top.changes/work" root "$top"
    mount -t proc proc "$top/proc"
    beside "$1" mount -t sysfs sysfs "$top/sys"
    mount --rbind /dev "$top/dev"
    touch "$top/run/docker.sock"
    mount --bind "/run/$1/docker.sock" "$top/run/docker.sock"
    rm -f "$top/etc/resolv.conf"
    echo "nameserver $GATEWAY" >"$top/etc/resolv.conf"
    echo "127.0.0.1 localhost" >"$top/etc/hosts"
    cp /run/api-ca.pem /run/root.pem "$top/run/"
    cp "$package" "$top/run/muster.deb"
}

# Ends the processes in the host's root folder, which this script has started.
remove_host() {
    for process in /proc/[0-9]*; do
        [ ! "$process/root" -ef "$work/$1" ] || kill -KILL "${process#/proc/}" 2>/dev/null || true
    done
    umount --lazy "$work/$1" "$work/$1.changes"
}

# The proxy listens as in the package's unit.
start_muster() { # start_muster <host> <flag>...
    on "$1" muster up --proxy "$proxy" --proxy-listen :80,:443 --acme ann@example.com --acme-ca /run/api-ca.pem \
        --acme-directory https://ca.test:14000/dir "${@:2}" >"$LOGS/$suite-$proxy-$1.log" 2>&1 &
}

# The front end of the first host must answer with the page of the second host's container.
serves() { # serves <host> <host> <scheme>
    local page
    page=$(on "$1" curl -fsS --max-time 10 --cacert /run/root.pem --connect-to "::$(address "$1"):" --location \
        "$3://$2.example.com/") && echo "$page" && [ "$page" = "$2" ]
}

check_package() {
    for host in "${HOSTS[@]}"; do on "$host" dpkg --install /run/muster.deb; done
    on h1 muster version
}

# DNS knows store.test, and only the module myhostname knows h1.
check_lookup() {
    for module in resolve mdns4_minimal myhostname; do grep "^hosts:.* $module" "$work/h1/etc/nsswitch.conf"; done
    grep '^passwd:.* systemd' "$work/h1/etc/nsswitch.conf"
    on h1 muster store --data-dir /run/store --listen-client-urls http://0.0.0.0:12379 \
        --advertise-client-urls http://127.0.0.1:12379 --listen-peer-urls http://127.0.0.1:12380 &
    await on h1 muster ctl --endpoints http://127.0.0.1:12379 put greeting hello
    for name in store.test h1; do on h1 muster ctl --endpoints "http://$name:12379" get greeting | grep hello; done
}

check_route() {
    start_muster h1
    await serves h1 h1 http
}

check_order() { await serves h1 h1 https; }

check_two_hosts() {
    local token
    token=$(on h1 muster invite --quiet)
    start_muster h2 --join "$token"
    for scheme in http https; do
        await serves h1 h2 $scheme
        await serves h2 h1 $scheme
    done
}

version_of() { on h1 dpkg-query --show --showformat '${source:Upstream-Version}' "$1"; }

# Prints one row of the table. The checks build on each other, so the first failure ends them.
test_system() { # test_system <root>
    local log=$LOGS/$suite-$proxy.log row result=ok
    for host in "${HOSTS[@]}"; do mount_host "$host" "$1"; done
    row="| Debian $(cat "$1/etc/debian_version") ($suite) | $(version_of libc6) | $proxy $(version_of "$proxy") |"
    for check in "${CHECKS[@]}"; do
        if [ "$result $check $proxy" = "ok route haproxy" ] && dpkg --compare-versions "$(version_of haproxy)" lt $HAPROXY_MIN; then
            result="needs $HAPROXY_MIN"
        elif [ "$result" = ok ]; then
            # Not in a condition, where the shell would ignore the failures of the check's commands.
            "check_$check" >>"$log" 2>&1 &
            wait $! || { result=FAILED; tail -n 5 "$log" >&2; }
        else
            result=-
        fi
        row+=" $result |"
    done
    for host in "${HOSTS[@]}"; do remove_host "$host"; done
    echo "$row"
}

test_systems() { # test_systems <work> <package> <root>...
    work=$1 package=$2
    mount -t tmpfs run /run
    trap stop_engines EXIT
    start_network
    start_engines >"$LOGS/engines.log"
    start_authority >"$LOGS/authority.log" 2>&1 &
    wait $! || fail "Pebble did not start" "see $LOGS/authority.log"
    {
        echo "| system | glibc | proxy | package | name lookup | route | order | two hosts |"
        echo "|---|---|---|---|---|---|---|---|"
    } | tee "$LOGS/table.md"
    for root in "${@:3}"; do
        suite=${root##*/}
        for proxy in "${PROXIES[@]}"; do
            test_system "$root" >>"$LOGS/table.md"
            tail -n 1 "$LOGS/table.md"
        done
    done
    echo "Docker $(engine h1 version --format '{{.Server.Version}}'), Linux $(uname -r), $(uname -m)"
    ! grep -q FAILED "$LOGS/table.md" || fail "a check failed" "see the logs in $LOGS"
}

# ---- main ---------------------------------------------------------------------------------------------------

if [ "${1-}" = --inside ]; then
    test_systems "${@:2}"
    exit
fi

[ $# -gt 0 ] || set -- "${SUITES[@]}"
roots=()
for suite; do
    roots+=("$(as_root env "MUSTER_CACHE=${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}" dev/scripts/debian-root.sh "$suite")")
done
program=${MUSTER:-$(dev/scripts/dist.sh)}
work=$(mktemp -d)
trap 'as_root rm -rf --one-file-system "$work"' EXIT
package=$(dev/scripts/package.sh --binary "$program" --out "$work" --fast)
rm -rf "$LOGS"
mkdir -p "$LOGS"
# All processes, mounts and links of the test end with these namespaces. No setting of a proxy or an engine gets in.
as_root env -i "PATH=$PATH" unshare --mount --net --pid --mount-proc --kill-child \
    dev/scripts/systems.sh --inside "$work" "$package" "${roots[@]}"
