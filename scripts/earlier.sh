#!/usr/bin/env bash
# Builds muster at an earlier commit or release for cross-version tests, and prints the binary's path. Dependencies with
# unchanged versions are shared with the current build.
#
#   scripts/earlier.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="${HOME:-/root}/.cargo/bin:$PATH"
[ $# = 1 ] || { echo "usage: scripts/earlier.sh COMMIT" >&2; exit 2; }

commit=$(git rev-parse --verify --quiet "$1^{commit}") || {
    echo "error: commit $1 not found" >&2
    echo "hint: fetch the full history with git fetch --unshallow --tags" >&2
    exit 1
}
program=$PWD/target/earlier/muster-$commit
if [ ! -x "$program" ]; then
    # Use a fixed path, because cargo rebuilds a crate whose path changes.
    tree=$PWD/target/earlier/tree
    trap 'rm -rf "$tree"' EXIT
    rm -rf "$tree"
    mkdir -p "$tree"
    # Set fresh timestamps, or cargo would reuse the artifacts of a later commit.
    git archive "$commit" | tar --extract --touch --directory "$tree"
    # Do not apply the current lints to old code.
    (cd "$tree" && unset RUSTC_WORKSPACE_WRAPPER && cargo build --locked --quiet -p muster --target-dir ../..) >&2
    # Move it away before the next regular build overwrites it.
    mv target/debug/muster "$program"
fi
echo "$program"
