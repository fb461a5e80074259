#!/usr/bin/env bash
# Builds muster at an earlier commit or release for cross-version tests, and prints the binary's path. Dependencies with
# unchanged versions are shared with the current build.
#
#   dev/scripts/earlier.sh COMMIT    or a release's version, such as 0.5
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# = 1 ] || { echo "usage: dev/scripts/earlier.sh COMMIT" >&2; exit 2; }
# shellcheck source=dev/scripts/earlier-tree.sh
. dev/scripts/earlier-tree.sh

commit=$(resolve "$1")
program=$target/earlier/muster-$commit
if [ ! -x "$program" ]; then
    tree=$target/earlier/tree-$commit
    trap 'rm -rf "$tree"' EXIT
    unpack "$commit" "$tree"
    cargo_in "$tree" build --locked --quiet -p muster >&2
    mv "$tree/target/debug/muster" "$program"
fi
echo "$program"
