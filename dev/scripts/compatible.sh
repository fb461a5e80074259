#!/usr/bin/env bash
# Runs the end-to-end tests of an earlier commit or release against the current program. Exits with 1 if a test fails that
# tests/differences/COMMIT.txt does not list. A line there has a test's name and the reason; a reason that begins with
# "Not run:" leaves out a test that would hang.
#
#   dev/scripts/compatible.sh COMMIT [FILTER…]   runs the tests whose names (SUITE::TEST) contain a filter; default: all
#   dev/scripts/compatible.sh --no-run COMMIT    only builds
#
# COMMIT can be a release's version, such as 0.5, or `all`: every release, newest first. A test that has passed is then not
# repeated for the older releases that share it; see dev/scripts/test-checksums.sh.
#
# MUSTER_CURRENT names a program to test instead of this tree's. Tests and logs stay in target/earlier/tests-COMMIT-VERSION/.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=dev/scripts/earlier-tree.sh
. dev/scripts/earlier-tree.sh

# These tests build a program, image or package from their own source tree, so they say nothing about the current program.
readonly OWN_BUILD='^(demo::|PACKAGING::((booted|compose|dashboards|demo|images|leftovers|package|release|up_compose|up_unit)::|kubernetes::the_pods))'
# Tests of a default that two releases chose differently. Each runs with the variable that gives its release's behaviour.
declare -rA SETTINGS=(
    ['3bd33fb routes::hosts::no_request_waits_on_a_connection_to_a_vanished_host']=MUSTER_PROXY_NO_REUSE=true
)
# Ends a suite in which a test hangs.
readonly SUITE_TIMEOUT=45m

run=true
if [ "${1-}" = --no-run ]; then run=false && shift; fi
[ $# -ge 1 ] || { echo "usage: dev/scripts/compatible.sh [--no-run] COMMIT [FILTER…]" >&2; exit 2; }
if [ "$1" = all ]; then
    SHARED_PASSES=$(mktemp) status=0
    export SHARED_PASSES
    trap 'rm "$SHARED_PASSES"' EXIT
    $run || options=(--no-run)
    commits=$(releases)
    for release in $commits; do
        dev/scripts/phase.sh "tests of ${release:0:7}" dev/scripts/compatible.sh "${options[@]}" "$release" "${@:2}" || status=1
    done
    exit $status
fi
# Earlier tests look for Compose in another folder.
export MUSTER_TEST_COMPOSE=${MUSTER_TEST_COMPOSE:-${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}/compose/docker-compose}
commit=$(resolve "$1")
shift
version=$(dev/scripts/version.sh)
work=$target/earlier/tests-$commit-$version
program=$work/bin/muster
with_engine=$PWD/dev/scripts/engine.sh
differences=tests/differences/${commit:0:7}.txt
listing=$([ ! -f "$differences" ] || grep -v '^#' "$differences" || true)

# Builds one executable per suite into $work/suites.
build_tests() {
    local tree=$work/tree built name
    unpack "$commit" "$tree"
    (cd "$tree" && cargo fetch --locked --quiet)
    # The earlier program is not built, so no test can run it by mistake. The tests use two of the store's crates.
    echo 'fn main() {}' >"$tree/src/main.rs"
    sed -i -E '/^\[dependencies\]/,/^$/{/^store-(client|proto)/b;/^(clap|confd|dns|mimalloc|registrator|store-)/d}' "$tree/Cargo.toml"
    grep -rlF --include='*.rs' CARGO_BIN_EXE_muster "$tree/tests" | xargs sed -i 's/CARGO_BIN_EXE_muster/MUSTER_UNDER_TEST/g'
    # The tests expect the program to have the version of their own package.
    find "$tree/tests" -name '*.rs' -exec sed -i "s/env!(\"CARGO_PKG_VERSION\")/\"$version\"/g" {} +
    MUSTER_UNDER_TEST=$program cargo_in "$tree" test --offline --no-run -p muster --test '*' --message-format json-render-diagnostics |
        sed -n '/"kind":\["test"\]/s/.*"executable":"\([^"]*\)".*/\1/p' >"$work/built"
    rm -rf "$work/suites.new"
    mkdir "$work/suites.new"
    while read -r built; do
        name=${built##*/}
        mv "$built" "$work/suites.new/${name%-*}"
    done <"$work/built"
    mv "$work/suites.new" "$work/suites"
}

# Copies the current program to the path that the tests start. A build during the run does not change the copy.
install_program() {
    [ -n "${MUSTER_CURRENT-}" ] || cargo build --quiet -p muster
    mkdir -p "$work/bin"
    cp "${MUSTER_CURRENT:-$target/debug/muster}" "$program.$$"
    mv "$program.$$" "$program"
}

# run_suite EXECUTABLE FILTER…: appends `ok NAME` or `FAILED NAME` to $results for each selected test.
run_suite() {
    local suite=${1##*/} executable=$1 prefix='' listed name names=() setting
    shift
    # Later releases have one executable, whose test names begin with the suite.
    [ "$suite" = all ] || prefix=$suite::
    listed=$("$executable" --list --format terse | sed -n "s/^\(.*\): test$/$prefix\1/p")
    "$executable" --list --format terse --ignored | sed -n "s/^\(.*\): test$/$prefix\1/p" >"$logs/ignored"
    sed -n 's/ *Not run: .*//p' <<<"$listing" >>"$logs/ignored"
    while read -r name; do
        setting=${SETTINGS["${commit:0:7} $name"]-}
        if [ -z "$setting" ] && grep -qxF "${name##*:}" "$logs/shared"; then echo "shared $name" >>"$results" && continue; fi
        name=${name#"$prefix"}
        if [ -z "$setting" ]; then names+=("$name"); else run_tests "$suite.${name##*:}" "$setting" "$name"; fi
    done < <(
        grep -vxFf "$logs/ignored" <<<"$listed" | grep -vE "${OWN_BUILD/PACKAGING/$packaging}" | grep -Ff <(printf '%s\n' "$@") | grep .
    )
    [ ${#names[@]} = 0 ] || run_tests "$suite" '' "${names[@]}"
}

# run_tests LOG-NAME [VARIABLE=VALUE] TEST…: runs tests of run_suite's $executable, whose names lack its $prefix.
run_tests() {
    local log=$logs/$1.log setting=$2 names=("${@:3}") name
    echo "$1: ${#names[@]} tests" >&2
    # The tests mostly wait.
    local threads=$(($(nproc) * 3))
    (cd "$work/tree" && env -u CARGO_TARGET_DIR ${setting:+"$setting"} RUST_TEST_THREADS="${RUST_TEST_THREADS:-$threads}" \
        "$with_engine" timeout --foreground $SUITE_TIMEOUT "$executable" --exact "${names[@]}") >"$log" 2>&1 </dev/null || true
    # Output of child processes can break up a test's own line, so read the summary. Without one, no test has passed.
    local failed
    failed=$(printf '%s\n' "${names[@]}")
    if grep -aq '^test result: ' "$log"; then
        failed=$(tac "$log" | sed -n '/^test result: FAILED/,/^failures:$/s/^    //p')
    fi
    for name in "${names[@]}"; do
        if grep -qxF "$name" <<<"$failed"; then echo "FAILED $prefix$name"; else echo "ok $prefix$name"; fi
    done >>"$results"
}

[ -d "$work/suites" ] || build_tests
install_program
$run || exit 0

# That suite was named `deploy` until the tests of `muster deploy` took the name.
if [ -d "$work/tree/tests/packaging" ]; then packaging=packaging; else packaging=deploy; fi
logs=$(mktemp --directory "$work/logs.XXXX")
results=$logs/results
touch "$results"
dev/scripts/test-checksums.sh "$work/tree/tests" >"$logs/checksums"
{ grep -xFf "${SHARED_PASSES:-/dev/null}" "$logs/checksums" || true; } | cut -d ' ' -f 1 >"$logs/shared"
for executable in "$work"/suites/*; do run_suite "$executable" "$@"; done
sed -n 's/^ok .*:\(.*\)/^\1 /p' "$results" | grep -f - "$logs/checksums" >>"${SHARED_PASSES:-/dev/null}" || true
[ -s "$results" ] || { echo "error: no test matches: $*" >&2; exit 2; }

known=$(cut -d ' ' -f 1 <<<"$listing")
passed=0 shared=0 expected=0 new=0
while read -r result name; do
    if grep -qxF "$name" <<<"$known"; then result+=' listed'; fi
    case $result in
        shared*) shared=$((shared + 1)) ;;
        ok) passed=$((passed + 1)) ;;
        'ok listed') passed=$((passed + 1)) && echo "note: $name passes; remove it from $differences" ;;
        'FAILED listed') expected=$((expected + 1)) ;;
        FAILED) new=$((new + 1)) && echo "new difference: $name" ;;
    esac
done <"$results"
echo "$passed passed, $shared shared with a later release, $expected known differences, $new new; logs: $logs"
[ $new = 0 ] || {
    echo "error: tests of ${commit:0:7} fail with the current program" >&2
    echo "hint: rerun one with FILTER=NAME; mend the program, or list the test with its reason in $differences" >&2
    exit 1
}
