#!/usr/bin/env bash
# Runs a build of cargo for `make demo` and `make test`, and explains a failure. On a terminal cargo shows its progress;
# otherwise a line is printed every 25 packages.
#
#   dev/scripts/build.sh build|test ARGUMENT…
set -euo pipefail

# A failed build that leaves less free space than this is blamed on a full disk.
readonly FULL_MIB=100

fail() { printf 'error: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }

# Replaces cargo's per-package lines with a count and passes other output through. Debian's awk would hold the lines back
# for minutes.
count_packages() {
    local total line built=0
    total=$(grep -c '^name = ' Cargo.lock)
    while IFS= read -r line; do
        case $line in
            *' Compiling '*) ((++built % 25)) || echo "  built $built of at most $total packages" ;;
            *' Executable '* | *' Blocking waiting for file lock on package cache') ;;
            *) printf '%s\n' "$line" ;;
        esac
    done
}

cargo fetch --quiet --locked --target host-tuple ||
    fail "packages from crates.io are missing and cannot be fetched" "run this once with network access; later runs work offline"
if [ -t 2 ]; then cargo --locked "$@"; else cargo --locked "$@" 2>&1 | count_packages; fi && exit

target=${CARGO_TARGET_DIR:-target}
[ "$(df --output=avail --block-size=1M "$target" | tail -n 1)" -ge $FULL_MIB ] ||
    fail "the disk of $target is full" "free some space, then run the same command again to resume the build"
fail "the build failed; see cargo's output above" \
    "if an interrupted build has left a truncated file, run \`cargo clean\`, then the same command again"
