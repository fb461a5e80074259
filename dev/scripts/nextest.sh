#!/usr/bin/env bash
# Runs tests with cargo-nextest, on the engine that MUSTER_TEST_ENGINE names, and fails if they leave a process behind. The
# arguments are those of `cargo nextest run`, and .config/nextest.toml has the schedule. dev/scripts/tier.sh runs whole tiers.
#
#   dev/scripts/nextest.sh --test all confd::verbs::    the tests with that in their names, whichever tier they have
set -euo pipefail
cd "$(dirname "$0")/../.."
cache=${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}
# The cache's Compose is the `docker-compose` of a machine that has only Docker's plugin.
export PATH=$cache/bin:$PATH:/usr/local/sbin:/usr/sbin:/sbin:$cache/compose

# Many tests make network namespaces or mounts. A sudo ticket would expire during the run.
if [ "$(id -u)" != 0 ] && ! sudo --non-interactive --reset-timestamp true 2>/dev/null; then
    printf 'error: %s\nhint: %s\n' "these tests need root, or sudo without a password" "\`make test\` needs neither" >&2
    exit 1
fi
[ "${1-}" != --check ] || exit 0
# Another engine's namespace has no network.
cargo fetch --quiet --locked
exec dev/scripts/with-docker.sh dev/scripts/no-leftovers.sh dev/scripts/engine.sh cargo nextest run --workspace "$@"
