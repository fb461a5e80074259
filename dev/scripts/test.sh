#!/usr/bin/env bash
# Builds and runs the tests of `make test`, with cargo alone, and prints their totals.
#
#   dev/scripts/test.sh            the tiers quick and main of .config/nextest.toml
#   dev/scripts/test.sh --quick    only the tier quick
set -euo pipefail
cd "$(dirname "$0")/../.."
. dev/scripts/profiles.sh

quick_targets=() quick_skips=() main_targets=() main_skips=()
read_for_cargo quick quick_targets quick_skips
[ "${1-}" = --quick ] || read_for_cargo main main_targets main_skips
readonly NEED_ENGINE=on_an_engine::
# `make test` installs these programs, and `make quick` does not. They are hidden from the quick tests, so that a test that
# needs one of them fails on every machine.
readonly NOT_FOR_QUICK=(curl docker haproxy nginx)

no_engine=
[ "${1-}" = --quick ] || no_engine=$(dev/scripts/why-no-engine.sh)
if [ -n "$no_engine" ]; then
    echo "The tests with containers will not run, because $no_engine."
    main_skips+=("--skip=$NEED_ENGINE")
fi

dev/scripts/phase.sh "building the tests" dev/scripts/build.sh test --workspace "${quick_targets[@]}" "${main_targets[@]}" --no-run
work=$(mktemp -d) status=0
log=$work/log
trap 'rm -rf "$work"' EXIT
for program in "${NOT_FOR_QUICK[@]}"; do
    printf '#!/bin/sh\necho "make quick does not install %s: subtract this test from the profile quick in .config/nextest.toml" >&2\nexit 127\n' "$program" |
        install -D -m 755 /dev/stdin "$work/bin/$program"
done

# run_tests TITLE ARGUMENT…
run_tests() {
    dev/scripts/phase.sh "$1" dev/scripts/no-leftovers.sh \
        cargo test --workspace --no-fail-fast "${@:2}" --quiet 2>&1 | tee --append "$log" || status=$?
}
PATH=$work/bin:$PATH run_tests "unit tests" "${quick_targets[@]}" -- "${quick_skips[@]}"
[ ${#main_targets[@]} = 0 ] || run_tests "simulation and main job" "${main_targets[@]}" -- "${main_skips[@]}"

totals=$(awk '/^test result: / { passed += $4; failed += $6 } END { printf "%d passed, %d failed", passed, failed }' "$log")
if [ -n "$no_engine" ]; then
    count=$(cargo test --workspace --quiet --test main_job -- --list $NEED_ENGINE | grep -c ': test$')
    echo "$count tests with containers did not run, because $no_engine."
    totals+=", $count skipped"
fi
[[ $status = 0 || $totals != *' 0 failed'* ]] || totals+=", but the run failed; see above"
echo "$totals"
exit $status
