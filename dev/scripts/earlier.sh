#!/usr/bin/env bash
# Builds muster at an earlier commit for cross-version tests, and prints the binary's path. Dependencies with
# unchanged versions are shared with the current build.
#
#   dev/scripts/earlier.sh [COMMIT]    by default the last release
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# -le 1 ] || { echo "usage: dev/scripts/earlier.sh [COMMIT]" >&2; exit 2; }
# shellcheck source=dev/scripts/earlier-tree.sh
. dev/scripts/earlier-tree.sh

commit=$(resolve "$@")
program=$target/earlier/muster-$commit
if [ ! -x "$program" ]; then
    tree=$target/earlier/tree-$commit
    trap 'rm -rf "$tree"' EXIT
    unpack "$commit" "$tree"
    cargo_in "$tree" build --locked --quiet -p muster >&2
    mv "$tree/target/debug/muster" "$program"
fi
echo "$program"
