#!/usr/bin/env bash
# Archives the on-disk state of a release from 0.8 on, so that later versions are tested against it.
# tests/cluster/faults/kept/COMMIT.tar.gz contains a store's data folder, with registrations in every layout, routes, their locks
# and a name that two Compose projects share, and the folders of two confds. tests/cluster/faults/kept.rs depends on the data that
# this script writes. Needs Docker.
#
#   dev/scripts/kept.sh COMMIT      MUSTER_EARLIER names that commit's program if it is built already
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# = 1 ] || { echo "usage: dev/scripts/kept.sh COMMIT" >&2; exit 2; }

program=${MUSTER_EARLIER:-$(dev/scripts/earlier.sh "$1")}
commit=$(git rev-parse --short=7 "$1^{commit}")
work=$(mktemp -d)
# Below the ephemeral port range.
export ETCDCTL_ENDPOINTS=http://127.0.0.1:21390
"$program" store --data-dir "$work/data" --listen-client-urls $ETCDCTL_ENDPOINTS --advertise-client-urls $ETCDCTL_ENDPOINTS \
    --snapshot-count=50 --snapshot-catchup-entries=5 >"$work/log" 2>&1 &
store=$!
registrator='' router='' confd='' containers=() image=''
clean_up() {
    # shellcheck disable=SC2086 # An agent that has not started is left out.
    kill -KILL $registrator $router $confd $store 2>/dev/null || true
    [ ${#containers[@]} = 0 ] || docker rm --force "${containers[@]}" >/dev/null
    [ -z "$image" ] || docker rmi "$image" >/dev/null
    rm -rf "$work"
}
trap clean_up EXIT
ctl() { "$program" ctl "$@" >/dev/null; }

until ctl endpoint health 2>/dev/null; do sleep 0.1; done
ctl put /kept/versions first
ctl put /kept/versions second
ctl put /kept/gone x
ctl del /kept/gone
# 9,000,000,000 s is the maximum TTL.
lease=$("$program" ctl lease grant 9000000000 | cut -d ' ' -f 2)
ctl put --lease="$lease" /kept/leased x
ctl role add kept
ctl role grant-permission kept readwrite /kept/ --prefix
ctl user add kept:secret
ctl user grant-role kept kept
# Enough writes for several snapshots and a log after the last one.
for number in $(seq 1 180); do ctl put "/kept/many/$number" "$number"; done

# A rendered file and confd's state.
mkdir -p "$work"/confd/{conf.d,templates} "$work/out"
cat >"$work/confd/conf.d/web.yaml" <<END
src: web.tera
dest: $work/out/web.conf
keys: [/kept/versions]
reload_cmd: echo reloaded >>$work/out/reloads
END
echo '{{ getv(key="/kept/versions") }}' >"$work/confd/templates/web.tera"
"$program" confd --onetime --endpoints $ETCDCTL_ENDPOINTS --confdir "$work/confd" --state-dir "$work/confd/state" 2>>"$work/log"

cat >"$work/services.yaml" <<END
services:
- {name: web, address: 10.0.0.9, port: 80, id: web-1, tags: [a, b], meta: {k: v}, weight: 5}
- {name: dns, address: 10.0.0.9, port: 53, proto: udp}
END
# The registrator's maximum TTL; it restarts when the store starts.
"$program" registrator --endpoints $ETCDCTL_ENDPOINTS --docker-host none --services "$work/services.yaml" --node n1 --ttl 24h \
    --layout native,registrator=/old,skydns=kept.local,grpc,traefik \
    --layout-template '/own/{{ name }}/{{ instance }} = {{ address }}:{{ port }}' >>"$work/log" 2>&1 &
registrator=$!
keys() { "$program" ctl get --prefix --keys-only "$1"; }
for root in /services/ /old/ /skydns/ grpc/ traefik/ /own/; do
    until keys "$root" | grep -q .; do sleep 0.1; done
done
until keys /services/dns/ | grep -q .; do sleep 0.1; done

# Routes: an open one, one with a password, which only a container can have, and one with a policy's IP allowlist.
image=muster-kept-$$/db
tar --create --dereference --directory /bin busybox | docker import - "$image" >/dev/null
run() { containers+=("$(docker run --detach --expose 80 --label kept="$commit" "$@" "$image" /busybox sleep 600)"); }
run --label muster.name=shop --label muster.route=shop.test
# shellcheck disable=SC2016 # The hash of the password "secret".
run --label muster.name=admin --label muster.route=shop.test/admin --label 'muster.route.auth=ann:$apr1$Nrd0QJO5$76RXggrPkOZlfhQmzlMKQ0'
echo 'policies: {office: {allow: [10.0.0.0/8], rate-limit: 5/s, sticky: seat}}' >"$work/policies.yaml"
"$program" policy apply "$work/policies.yaml" >/dev/null
run --label muster.name=office --label muster.route=shop.test/office --label muster.route.policy=office
"$program" registrator --endpoints $ETCDCTL_ENDPOINTS --filter "labels.kept == \"$commit\"" --internal --node n2 --node-id n2 \
    --prefix /routed --ttl 24h --route-hold 24h --publish-status=false >>"$work/log" 2>&1 &
router=$!
for root in /routed/ /muster/routes/; do
    until [ "$(keys $root | grep -c '^[^#]\+$')" = ${#containers[@]} ]; do sleep 0.1; done
done

# Two Compose projects whose service has the name of its image, and one route.
await_value() { until "$program" ctl get --prefix "$1" | grep -e "$2" >/dev/null; do sleep 0.1; done; }
for project in prod staging; do
    run --label com.docker.compose.project=$project --label com.docker.compose.service=db --label muster.route=db.test
    await_value /routed/db/ "\"project\":\"$project\""
    await_value /muster/routes/routed/db.test/ '"project":"prod"'
done
await_value /muster/overrides/container/n2/ db

# A running confd whose service has accepted 4 and 8 workers, and has rejected 13. Another file has a container's address.
# With 180 further files, confd keeps a journal.
running=$work/running
mkdir -p "$running"/{conf.d,templates,out}
cat >"$running/conf.d/app.yaml" <<END
src: app.tera
dest: $running/out/app
keys: [/kept/workers, /services/web/]
reload_cmd: "! grep -q ^13 $running/out/app"
END
echo '{{ getv(key="/kept/workers") }}{% for instance in services(name="web") %} {{ instance.address }}{% endfor %}' >"$running/templates/app.tera"
printf 'src: many.tera\ndest: %s/out/{{name}}\nfor_each: /kept/many\nkeys: [/kept/many/]\n' "$running" >"$running/conf.d/many.yaml"
printf 'src: shop.tera\ndest: %s/out/shop\nkeys: [/routed/shop/]\n' "$running" >"$running/conf.d/shop.yaml"
echo '{% for instance in services(name="shop", root="/routed") %}{{ instance.hostport }}{% endfor %}' >"$running/templates/shop.tera"
echo many >"$running/templates/many.tera"
start_confd=("$program" confd --endpoints "$ETCDCTL_ENDPOINTS" --confdir "$running" --state-dir "$running/state")
ctl put /kept/workers 4
"${start_confd[@]}" --onetime 2>>"$work/log"
"${start_confd[@]}" --watch 2>>"$work/log" &
confd=$!
await_file() { until grep -qs "$2" "$running/$1"; do sleep 0.1; done; }
await_file state/inputs.json '"value":"4"'
await_file state/addresses.json '"addresses":\[\['
ctl put /kept/workers 8
await_file state/inputs.json '"value":"8"'
ctl put /kept/workers 13
await_file state/inputs.json '"value":"13"'
await_file state/state.journal '"proven"'
await_file out/app '^8 '

# Leave the files as after a crash.
# shellcheck disable=SC2086
{
    kill -KILL $registrator $router $confd $store
    wait $registrator $router $confd $store 2>/dev/null || true
}
# Paths begin with /FOLDER, which the test replaces.
grep -rl "$work" "$work/confd" "$running" | xargs sed -i "s|$work|/FOLDER|g"
# This machine's id is private.
find "$work" -name boots.json -exec sed -i -E 's/[0-9a-f]{32}/00000000000000000000000000000001/' {} +

mkdir -p tests/cluster/faults/kept
# The reserve segment is all zeros, and the store recreates it.
tar --directory "$work" --exclude=reserve.wal --create --sparse --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner \
    confd data out running | gzip --no-name --best >"tests/cluster/faults/kept/$commit.tar.gz"
ls -l "tests/cluster/faults/kept/$commit.tar.gz"
