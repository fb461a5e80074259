#!/usr/bin/env bash
# Builds and runs the tests of `make test`, with cargo alone, and prints their totals.
#
#   dev/scripts/test.sh            unit tests, a short simulation and the main job
#   dev/scripts/test.sh --quick    only the unit tests
#   dev/scripts/test.sh --filter   prints the first form's tests as a filter for cargo-nextest, so that it can run the others
set -euo pipefail
cd "$(dirname "$0")/../.."

quick_suites=(tidy templates gotemplates) other_suites=(seeds main_job)
[ "${1-}" != --quick ] || other_suites=()
suites=("${quick_suites[@]}" "${other_suites[@]}")
# Parts of the names of tests that need root, further programs, a certain file system or minutes.
left_out=(::contract_tests:: redis::certificates:: mode_and_owner_are_kept outside_the_includes_ system::keyring::
    _accepts_every_case nginx_accepts_the_stream_ dnsmasq_answers pgbouncer_comes_up text_of_labels_becomes_no_syntax
    every_known_bug a_hundred_seeds the_writes_of_a_child)
readonly NEED_ENGINE=on_an_engine::
# `make test` installs these programs, and `make quick` does not. They are hidden from the quick tests, so that a test that
# needs one of them fails on every machine.
readonly NOT_FOR_QUICK=(curl docker haproxy nginx)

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

dev/scripts/phase.sh "building the tests" dev/scripts/build.sh test --workspace --lib --bins "${suites[@]/#/--test=}" --no-run
work=$(mktemp -d) status=0
log=$work/log
trap 'rm -rf "$work"' EXIT
for program in "${NOT_FOR_QUICK[@]}"; do
    printf '#!/bin/sh\necho "make quick does not install %s: add this test to left_out in dev/scripts/test.sh" >&2\nexit 127\n' "$program" |
        install -D -m 755 /dev/stdin "$work/bin/$program"
done

# run_tests TITLE TARGET…
run_tests() {
    dev/scripts/phase.sh "$1" dev/scripts/no-leftovers.sh \
        cargo test --workspace "${@:2}" --no-fail-fast -- --quiet "${left_out[@]/#/--skip=}" 2>&1 | tee --append "$log" || status=$?
}
PATH=$work/bin:$PATH run_tests "unit tests" --lib --bins "${quick_suites[@]/#/--test=}"
[ ${#other_suites[@]} = 0 ] || run_tests "simulation and main job" "${other_suites[@]/#/--test=}"

totals=$(awk '/^test result: / { passed += $4; failed += $6 } END { printf "%d passed, %d failed", passed, failed }' "$log")
if [ -n "$no_engine" ]; then
    count=$(cargo test --workspace --quiet --test main_job -- --list $NEED_ENGINE | grep -c ': test$')
    echo "$count tests with containers did not run, because $no_engine."
    totals+=", $count skipped"
fi
[[ $status = 0 || $totals != *' 0 failed'* ]] || totals+=", but the run failed; see above"
echo "$totals"
exit $status
