#!/usr/bin/env bash
# Runs the built tests for `make test`. cargo runs one test program at a time, which leaves a core idle while tests wait, so
# this script runs three lanes:
#
#   unit tests and small suites, then the end-to-end suite `all`
#   the registrator's suite `engine`, which mostly waits; it ends before `all` starts, because both use the machine's engine
#   the simulator, at the lowest priority
#
# Every lane runs to its end. The output of the last two is printed when they have ended. The run fails if it leaves a
# process behind. Arguments go to the suite `all`.
set -uo pipefail
if [ "${1-}" != --marked ]; then exec "$(dirname "$0")/no-leftovers.sh" "$0" --marked "$@"; fi
shift
cd "$(dirname "$0")/../.." || exit

logs=$(mktemp -d) || exit
# With job control, each background lane is a process group that can be ended as a whole.
set -m
nice -n 19 dev/scripts/phase.sh "simulated worlds" make --no-print-directory simulate >"$logs/simulate" 2>&1 </dev/null &
simulate=$!
dev/scripts/phase.sh "registrator on a real engine" cargo test --workspace --test engine >"$logs/engine" 2>&1 </dev/null &
engine=$!
set +m
clean_up() {
    for lane in $(jobs -pr); do kill -- "-$lane"; done
    rm -rf "$logs"
}
trap clean_up EXIT

failed=()
MUSTER_SUITES_ELSEWHERE="all engine" dev/scripts/phase.sh "unit tests and small suites" cargo test --workspace --no-fail-fast ||
    failed+=("unit tests and small suites")
wait $engine || failed+=("registrator on a real engine")
cat "$logs/engine"
dev/scripts/phase.sh "end-to-end tests" cargo test --workspace --test all -- "$@" || failed+=("end-to-end tests")
wait $simulate || failed+=("simulated worlds")
cat "$logs/simulate"

[ ${#failed[@]} = 0 ] || { printf 'error: failed: %s\n' "${failed[@]}" >&2; exit 1; }
