#!/usr/bin/env bash
# Builds and runs the tests of `make test`, with cargo alone, and prints their totals.
#
#   dev/scripts/test.sh            unit tests, a short simulation and the main job
#   dev/scripts/test.sh --quick    only the unit tests
#   dev/scripts/test.sh --filter   prints the first form's tests as a filter for cargo-nextest, so that it can run the others
set -euo pipefail
cd "$(dirname "$0")/../.."

suites=(tidy templates gotemplates)
[ "${1-}" = --quick ] || suites+=(seeds main_job)
# Parts of the names of tests that need root, further programs, a certain file system or minutes.
left_out=(::contract_tests:: redis::certificates:: mode_and_owner_are_kept counts_if_nginx_loads_it system::keyring::
    _accepts_every_case dnsmasq_answers pgbouncer_comes_up text_of_labels_becomes_no_syntax every_known_bug a_hundred_seeds
    the_writes_of_a_child)
readonly NEED_ENGINE=on_an_engine::

if [ "${1-}" = --filter ]; then
    echo "(kind(lib) | kind(bin)$(printf ' | binary(=%s)' "${suites[@]}"))$(printf ' - test(%s)' "${left_out[@]}")"
    exit
fi

no_engine=
[ "${1-}" = --quick ] || no_engine=$(dev/scripts/why-no-engine.sh)
if [ -n "$no_engine" ]; then
    echo "The tests with containers will not run, because $no_engine."
    left_out+=("$NEED_ENGINE")
fi

targets=(--workspace --lib --bins "${suites[@]/#/--test=}")
dev/scripts/phase.sh "building the tests" dev/scripts/build.sh test "${targets[@]}" --no-run
log=$(mktemp) status=0
trap 'rm -f "$log"' EXIT
dev/scripts/phase.sh "running the tests" dev/scripts/no-leftovers.sh \
    cargo test "${targets[@]}" --no-fail-fast --quiet -- "${left_out[@]/#/--skip=}" | tee "$log" || status=$?

totals=$(awk '/^test result: / { passed += $4; failed += $6 } END { printf "%d passed, %d failed", passed, failed }' "$log")
if [ -n "$no_engine" ]; then
    count=$(cargo test --workspace --quiet --test main_job -- --list $NEED_ENGINE | grep -c ': test$')
    echo "$count tests with containers did not run, because $no_engine."
    totals+=", $count skipped"
fi
[[ $status = 0 || $totals != *' 0 failed'* ]] || totals+=", but the run failed; see above"
echo "$totals"
exit $status
