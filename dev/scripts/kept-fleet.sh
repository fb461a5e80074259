#!/usr/bin/env bash
# Archives a fleet of an earlier release as after a power cut. tests/fleet/kept/COMMIT.tar.gz contains the data folders of two
# members with a proxy and DNS, two routes, an imported certificate and the local CA's. If the release has them, there are also a
# grant and a log of settings. tests/fleet/kept.rs depends on the data that this script writes. Needs nginx and openssl.
#
#   dev/scripts/kept-fleet.sh COMMIT      MUSTER_EARLIER names that commit's program if it is built already
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# = 1 ] || { echo "usage: dev/scripts/kept-fleet.sh COMMIT" >&2; exit 2; }

built=$(realpath "${MUSTER_EARLIER:-$(dev/scripts/earlier.sh "$1")}")
archive=$PWD/tests/fleet/kept/$(git rev-parse --short=7 "$1^{commit}").tar.gz
work=$(mktemp -d)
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
up 1
up 2 --join "$("$program" invite --quiet --data-dir h1)"

export MUSTER_ENDPOINTS=http://127.38.0.1:21390 MUSTER_SEALING_KEY=$work/h1/sealing.key
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj /CN=kept.example.com \
    -addext subjectAltName=DNS:kept.example.com -addext basicConstraints=CA:FALSE -keyout imported.key -out imported.pem 2>/dev/null
"$program" certs import imported.pem imported.key >/dev/null
"$program" certs trust --print >authority.pem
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
stop

# The reserve segment is all zeros, and the store recreates it.
tar --exclude=reserve.wal --create --sparse --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner \
    authority.pem h1 h2 imported.pem | gzip --no-name --best >"$archive"
ls -l "$archive"
