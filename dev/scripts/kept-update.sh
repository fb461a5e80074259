#!/usr/bin/env bash
# Keeps what `muster deploy` of an earlier release leaves when a power cut interrupts it. Compose's own containers are not kept,
# because tests/deploy/kept.rs lets Compose make them again. tests/deploy/kept/COMMIT.json has:
#
#   overrides   the store's keys during a start-first update, without those under a lease
#   spare       the container that describes the old version during a stop-first update, with its restore point
#
# PROJECT, IMAGE_ID, UNPROVEN_ID, VOLUME_NAME and /FOLDER stand for values of this run, and the test replaces them. Needs Docker
# and nginx.
#
#   dev/scripts/kept-update.sh COMMIT      MUSTER_EARLIER names that commit's program if it is built already
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# = 1 ] || { echo "usage: dev/scripts/kept-update.sh COMMIT" >&2; exit 2; }

program=$(realpath "${MUSTER_EARLIER:-$(dev/scripts/earlier.sh "$1")}")
kept=$PWD/tests/deploy/kept/$(git rev-parse --short=7 "$1^{commit}").json
web=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/debug/demo-web")
[ -x "$web" ] || cargo build --quiet -p muster -p demo-web --bin demo-web
compose=${MUSTER_TEST_COMPOSE:-${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}/compose/docker-compose}
project=muster-kept-$$
work=$(mktemp -d)
mkdir "$work/root"
cp "$web" "$work/root/"
dev/scripts/libraries.sh "$web" | xargs cp --parents --target-directory "$work/root"
docker build --quiet --tag $project --file dev/demo/Dockerfile "$work" >/dev/null
cd "$work"

# Below the ephemeral port range.
export MUSTER_ENDPOINTS=http://127.0.0.1:21390 COMPOSE_PROJECT_NAME=$project
"$program" up --node h0 --data-dir data --listen-client-urls $MUSTER_ENDPOINTS --proxy nginx --proxy-listen 127.0.0.1:21380 \
    --routes $project.test >up.log 2>&1 &
up=$!
clean_up() {
    docker ps --all --quiet --filter name=$project- | xargs --no-run-if-empty docker rm --force --volumes
    "$compose" down
    docker rmi $project
    kill $up
    wait
    rm -rf "$work"
}
trap 'clean_up >/dev/null 2>&1' EXIT

# describe VERSION MONITOR ORDER: writes the project's file.
describe() {
    cat >compose.yaml <<END
services:
  web:
    image: $project
    stop_grace_period: 1s
    environment: [INSTANCE=$1, DRAIN_MS=0]
    volumes: [/anonymous]
    labels: {muster.route: $project.test}
    deploy: {update_config: {monitor: $2, order: $3}}
END
}
deploy=(env "PATH=${compose%/*}" "$program" deploy --node h0)

# interrupt ORDER: kills an update while it watches the new version. Its deputy dies first, as it would finish the update.
interrupt() {
    describe new 10m "$1"
    "${deploy[@]}" >"$1.log" 2>&1 &
    until grep -qsE 'watching|monitoring the' "$1.log"; do kill -0 $! && sleep 0.1 || { cat "$1.log" >&2; exit 1; }; done
    # shellcheck disable=SC2046 # One word for each child.
    kill -KILL $(cat /proc/$!/task/*/children) $!
    wait $! 2>/dev/null || true
    until [ "$("$program" ctl get --prefix --keys-only /muster/overrides/ | grep -c "$project$")" = 0 ]; do sleep 0.5; done
}

until "$program" ctl get --prefix /muster/status/ 2>/dev/null | grep '"agent":"registrator"' >/dev/null; do sleep 0.1; done
describe kept 1s start-first
"${deploy[@]}" >/dev/null
interrupt start-first
"$program" ctl get --prefix /muster/overrides/ >overrides
unproven=$(docker inspect --format '{{.Id}}' $project-web-2)

describe kept 1s start-first
"${deploy[@]}" >/dev/null
# So that the spare has counts of requests too.
for _ in 1 2 3; do curl -fsS --noproxy '*' --header "Host: $project.test" http://127.0.0.1:21380/ >/dev/null; done
interrupt stop-first
spare=$project-web-1-before-deploy
docker inspect $spare >spare
docker cp $spare:/muster-restore-point.json point 2>/dev/null || echo null >point

mkdir -p "${kept%/*}"
python3 - <<'END' | sed -e "s/$project/PROJECT/g; s/$unproven/UNPROVEN_ID/g; s|$work|/FOLDER|g" \
    -e "s|$(docker info --format '{{.DockerRootDir}}')|/var/lib/docker|g" \
    -e "s/$(docker inspect --format '{{.Image}}' $spare)/IMAGE_ID/g" \
    -e "s/$(docker inspect --format '{{(index .Mounts 0).Name}}' $spare)/VOLUME_NAME/g" >"$kept"
import json
lines, [spare] = open("overrides").read().splitlines(), json.load(open("spare"))
spare = {"name": spare["Name"][1:], "entrypoint": spare["Config"]["Entrypoint"][0], "labels": spare["Config"]["Labels"]}
spare["point"] = json.load(open("point"))
print(json.dumps({"overrides": dict(zip(lines[::2], lines[1::2])), "spare": spare}, indent=2))
END
ls -l "$kept"
