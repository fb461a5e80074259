#!/usr/bin/env bash
# Builds and starts the demo (`make demo`). Options are passed to it (`--once`: run all steps and exit).
#
# Uses cargo's dev profile, which builds fastest and is shared with `cargo build` and the tests. On a terminal cargo
# shows its progress; otherwise a line is printed every 25 packages.
set -euo pipefail
cd "$(dirname "$0")/../.."

# 3 GiB: the size of a clean build, with a margin.
readonly BUILD_KIB=$((3 * 1024 * 1024))
# A failed build that leaves less free space than this is blamed on a full disk.
readonly FULL_KIB=$((100 * 1024))

fail() { printf 'error: %s\n' "$1" >&2; shift; for hint; do printf 'hint: %s\n' "$hint" >&2; done; exit 1; }
free_kib() { df --output=avail -k "$1" | tail -n 1 | tr -d ' '; }
in_gib() { awk -v kib="$1" 'BEGIN { printf "%.1f GiB", kib / 1024 / 1024 }'; }

dev/scripts/deps.sh --for demo

target=${CARGO_TARGET_DIR:-target}
mkdir -p "$target" || fail "cannot write to $target" "check the free space and the folder's permissions"
free=$(free_kib "$target")
if [ ! -x "$target/debug/demo" ] && [ "$free" -lt "$BUILD_KIB" ]; then
    fail "the disk of $target has $(in_gib "$free") free, the first build takes $(in_gib "$BUILD_KIB")" \
        "free some space, or use a folder on another disk: CARGO_TARGET_DIR=/elsewhere make demo"
fi

# Replaces cargo's per-package lines with a progress count and passes other output through. Debian's awk would hold the lines
# back for minutes.
count_packages() {
    local total line built=0
    total=$(cargo tree --locked --prefix none -e normal,build "${packages[@]}" 2>/dev/null | sort -u | wc -l) || true
    while IFS= read -r line; do
        case $line in
            *' Compiling '*) ((++built % 25)) || echo "  built $built of at most $total packages" ;;
            *' Downloaded '* | *' Downloading '* | *' Blocking waiting for file lock on package cache') ;;
            *) printf '%s\n' "$line" ;;
        esac
    done
}

packages=(-p muster -p demo -p demo-web)
build() {
    if [ -t 2 ]; then
        cargo build --locked "${packages[@]}"
    else
        cargo build --locked "${packages[@]}" 2>&1 | count_packages
    fi
}
[ -x "$target/debug/demo" ] || echo "building muster and the demo: the first build takes five to nine minutes on two cores"
if ! build; then
    [ "$(free_kib "$target")" -ge "$FULL_KIB" ] ||
        fail "the disk of $target is full" "free some space, then run the same command again to resume the build"
    cargo tree --locked --offline "${packages[@]}" >/dev/null 2>&1 ||
        fail "packages from crates.io are missing and cannot be fetched" "run this once with network access; later runs work offline"
    fail "the build failed; see cargo's output above" \
        "an interrupted build may have left a truncated file: run \`cargo clean\`, then run the same command again"
fi

exec dev/scripts/with-docker.sh "$target/debug/demo" --muster "$target/debug/muster" --web "$target/debug/demo-web" "$@"
