#!/usr/bin/env bash
# Archives a fleet of an earlier release as after a power cut. tests/fleet/kept/COMMIT.tar.gz contains the data folders of two
# members with a proxy and DNS, two routes, an imported certificate and the local CA's. If the release has them, there are also a
# grant, a log of settings, a holder, a reservation, and the timer's backups from before and after the first invitation.
# tests/fleet/kept.rs depends on the data that this script writes. Needs nginx, openssl, and an engine without other
# containers, such as that of `MUSTER_TEST_ENGINE=current dev/scripts/engine.sh`.
#
#   dev/scripts/kept-fleet.sh COMMIT      MUSTER_EARLIER names that commit's program if it is built already
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# = 1 ] || { echo "usage: dev/scripts/kept-fleet.sh COMMIT" >&2; exit 2; }

built=$(realpath "${MUSTER_EARLIER:-$(dev/scripts/earlier.sh "$1")}")
archive=$PWD/tests/fleet/kept/$(git rev-parse --short=7 "$1^{commit}").tar.gz
work=$(mktemp -d)
git show "$1:deploy/systemd/backup.sh" >"$work/backup.sh" 2>/dev/null || true
cd "$work"
# The data folders may name the program's path.
program=$work/muster
cp "$built" "$program"
processes=()
stop() {
    kill -KILL "${processes[@]}" 2>/dev/null || true
    wait 2>/dev/null
    for host in h1 h2; do "$program" up --data-dir "$work/$host" --proxy-stop >/dev/null; done
}
trap 'stop; rm -rf "$work"' EXIT

# up NUMBER FLAG…: starts a host on its own loopback address, with ports below the ephemeral range.
up() {
    local address=127.38.0.$1
    "$program" up --node "h$1" --data-dir "$work/h$1" --fleet-address "$address" --listen-client-urls "http://$address:21390" \
        --without registrator --proxy nginx --proxy-listen "$address:21380,$address:21443" --dns="$address:21353" "${@:2}" >"h$1.log" 2>&1 &
    processes+=($!)
    until grep -q 'muster is up' "h$1.log"; do sleep 0.1; done
}

# back_up NAME
back_up() {
    mkdir -p backups
    PATH=$work:$PATH MUSTER_BACKUP_DIR=all-backups MUSTER_BACKUP_DATA_DIR=h1 MUSTER_BACKUP_HOOK="mv \"\$1\" backups/$1" sh backup.sh
}

# single SERVICE KEY WORD…: runs a single service beside that command of muster, until the key exists.
single() {
    docker run --detach --name "$1-1" --expose 5432 --label "muster.name=$1" --label muster.single=true "$image" /busybox sleep 600
    "$program" "${@:3}" >"$1.log" 2>&1 &
    until "$program" ctl get --keys-only "$2" | grep .; do kill -0 $! && sleep 0.1 || { cat "$1.log" >&2; exit 1; }; done
    docker rm --force "$1-1"
    while "$program" ctl get --prefix --keys-only "/services/$1/" | grep .; do sleep 0.1; done
    kill $!
    wait $!
}

up 1

export MUSTER_ENDPOINTS=http://127.38.0.1:21390 MUSTER_SEALING_KEY=$work/h1/sealing.key
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj /CN=kept.example.com \
    -addext subjectAltName=DNS:kept.example.com -addext basicConstraints=CA:FALSE -keyout imported.key -out imported.pem 2>/dev/null
"$program" certs import imported.pem imported.key >/dev/null
"$program" certs trust --print >authority.pem
back_up alone
up 2 --join "$("$program" invite --quiet --data-dir h1)"
if "$program" services --help | grep -e --move-to; then
    image=$(tar --create --dereference --directory /bin busybox | docker import -)
    single db /muster/overrides/single/db registrator --internal --node h2
    (
        token=$("$program" invite --quiet --worker --data-dir h1)
        export ETCDCTL_ENDPOINTS=$MUSTER_ENDPOINTS
        unset MUSTER_ENDPOINTS MUSTER_SEALING_KEY
        single queue /muster/overrides/container/w1/single:queue up --node w1 --data-dir w1 --fleet-address 127.38.0.3 \
            --listen-client-urls http://127.38.0.3:21390 --join "$token"
    )
    "$program" hosts remove w1 --data-dir h1
    docker rmi "$image"
fi >/dev/null
# Nothing listens on port 1 of this address. 24 h is the registrator's maximum TTL; it restarts when the store starts.
echo "services: [{name: kept, address: 127.38.0.1, port: 1, route: 'kept.example.com,kept.localhost'}]" >services.yaml
"$program" registrator --docker-host none --services services.yaml --node h1 --ttl 24h >registrator.log 2>&1 &
processes+=($!)
if "$program" config --help >/dev/null 2>&1; then
    SUDO_USER=ann "$program" config set /shop/workers=4 /shop/password=hunter2 -m first
    SUDO_USER=ann "$program" config set /shop/workers=8 --unset /shop/password -m sale
    "$program" grant add shop --read /shop/ --write /jobs/ --connect kept --register job --route job.test
    for host in h1 h2; do
        until [ -S "$host/grants/shop/kept.sock" ]; do sleep 0.1; done
    done
fi >/dev/null
for host in h1 h2; do
    for file in "$host"/confd/proxy-keys.json "$host"/dns/copy-127-38-0-"${host#h}"-21353; do
        until grep -qs kept.localhost "$file"; do sleep 0.1; done
    done
done
back_up fleet
stop

# The reserve segment is all zeros, and the store recreates it.
tar --exclude=reserve.wal --create --sparse --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner \
    authority.pem backups h1 h2 imported.pem | gzip --no-name --best >"$archive"
ls -l "$archive"
