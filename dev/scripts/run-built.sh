#!/usr/bin/env bash
# Starts a program for `cargo test`, `cargo nextest` and `cargo run` (.cargo/config.toml).
set -euo pipefail
# These suites mostly wait, for leases and reloads, so `cargo test` gives them three threads for each core.
case ${1##*/} in
    confd-* | confd_* | serve-* | store_server-* | main_job-*) export RUST_TEST_THREADS="${RUST_TEST_THREADS:-$(($(nproc) * 3))}" ;;
esac
# Each test that matches this pattern gets a current engine of its own.
if [[ -n ${MUSTER_TESTS_ON_CURRENT-} && ${NEXTEST_TEST_NAME-} =~ $MUSTER_TESTS_ON_CURRENT ]]; then export MUSTER_TEST_ENGINE=current; fi
# These suites use an engine.
case ${1##*/} in
    all-* | engine-* | main_job-*) exec "${0%/*}/engine.sh" "$@" ;;
esac
exec "$@"
