#!/usr/bin/env bash
# Starts a program for `cargo test` and `cargo run` (.cargo/config.toml). The tests named here mostly wait, for leases, engines
# and reloads, so they get three threads for each core. All others keep cargo's one.
set -euo pipefail
# cargo cannot leave out a suite, so dev/scripts/test.sh names those that it runs in another lane.
for suite in ${MUSTER_SUITES_ELSEWHERE-}; do
    [[ ${1##*/} != "$suite"-* ]] || exit 0
done
case ${1##*/} in
    all-* | confd-* | serve-* | store_server-*) export RUST_TEST_THREADS="${RUST_TEST_THREADS:-$(($(nproc) * 3))}" ;;
esac
# These suites use an engine.
case ${1##*/} in
    all-* | engine-*) exec "$(dirname "$0")/engine.sh" "$@" ;;
esac
exec "$@"
