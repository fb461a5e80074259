#!/usr/bin/env bash
# Builds and starts the demo (`make demo`). Options are passed to it (`--once`: run all steps and exit).
#
# Uses cargo's dev profile, which builds fastest and is shared with `cargo build` and the tests.
set -euo pipefail
cd "$(dirname "$0")/../.."

dev/scripts/deps.sh demo
no_engine=$(dev/scripts/with-docker.sh dev/scripts/why-no-engine.sh)
if [ -n "$no_engine" ]; then
    echo "The demo uses local processes instead of containers, because $no_engine."
    echo "It leaves out the update and the bad setting, which need containers."
    set -- --local "$@"
fi

built=${CARGO_TARGET_DIR:-target}/debug
[ -x "$built/demo" ] || echo "building muster and the demo: the first build takes five to nine minutes on two cores"
dev/scripts/build.sh build -p muster -p demo -p demo-web
exec dev/scripts/with-docker.sh "$built/demo" --muster "$built/muster" --web "$built/demo-web" "$@"
