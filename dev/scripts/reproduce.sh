#!/usr/bin/env bash
# Rebuilds this commit's release from a separate clone with freshly downloaded crates, and compares the checksums. Takes
# as long as a clean build and needs about 5 GB in TMPDIR.
#
#   make release && dev/scripts/reproduce.sh
set -euo pipefail
cd "$(dirname "$0")/../.."

version=$(dev/scripts/version.sh)
first=$PWD/target/release-$version/SHA256SUMS
if [ ! -f "$first" ]; then
    echo "error: there is no ${first#"$PWD/"} to compare with" >&2
    echo "hint: make release" >&2
    exit 1
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git clone --quiet --no-hardlinks . "$work/a/clone"
git -C "$work/a/clone" checkout --quiet "$(git rev-parse HEAD)"
# Reuse this machine's registry settings, but not its downloaded crates.
mkdir "$work/cargo"
for settings in "${CARGO_HOME:-$HOME/.cargo}"/{config.toml,credentials.toml}; do
    if [ -f "$settings" ]; then cp "$settings" "$work/cargo/"; fi
done
export PATH="$HOME/.cargo/bin:$PATH"
second=$(cd "$work/a/clone" && unset MUSTER_DIST_DIR && CARGO_HOME=$work/cargo dev/scripts/release.sh)
if ! diff --unified "$first" "$work/a/clone/$second/SHA256SUMS"; then
    echo "error: two builds of the same commit differ (- first, + second)" >&2
    echo "hint: if target/release-$version is from another commit, run 'make release' again" >&2
    exit 1
fi
echo "all $(wc -l <"$first") files are identical"
