#!/usr/bin/env bash
# Builds the release binary and prints its path. It is static, small (profile `dist`) and reproducible: it contains no
# build paths, build times or host names.
#
#   dev/scripts/dist.sh [TARGET]   for another architecture: rustup target add aarch64-unknown-linux-gnu, and its linker
#                              (Debian: gcc-aarch64-linux-gnu libc6-dev-arm64-cross)
#   dev/scripts/dist.sh --quick    with the profile `release`, which needs a third of the memory and gives a larger binary
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="${HOME:-/root}/.cargo/bin:$PATH"
root=$PWD

profile=dist
if [ "${1-}" = --quick ]; then profile=release && shift; fi
target=${1-$(rustc -vV | sed -n 's/^host: //p')}
cargo_home=${CARGO_HOME:-$HOME/.cargo}
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 0)}

# Fetch first, because the rules below need the registry source paths.
cargo fetch --locked --quiet --target "$target" >&2
# Remap local source paths to fixed names. Later rules win, so the more specific ones come last.
rules=("$cargo_home=/cargo" "$(rustc --print sysroot)=/rust" "$root=/muster")
for registry in "$cargo_home"/registry/src/*; do rules+=("$registry=/crates"); done

flags="-C target-feature=+crt-static"
cflags=""
for rule in "${rules[@]}"; do
    flags+=" --remap-path-prefix=$rule"
    cflags+=" -ffile-prefix-map=$rule"
done
case $target in
    # rustc links with LLD on this target, which can fold identical functions.
    x86_64-unknown-linux-gnu) flags+=" -C link-arg=-Wl,--icf=all" ;;
    aarch64-unknown-linux-gnu) export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc ;;
esac
link=()
if [ "$target" = x86_64-unknown-linux-gnu ]; then
    # Packed relocations save about 1 MB. The startup code of glibc applies them from 2.36 on.
    if printf 'glibc 2.36\n%s\n' "$(getconf GNU_LIBC_VERSION)" | sort --check=quiet --version-sort; then
        link+=(-C "link-arg=-Wl,-z,pack-relative-relocs")
    fi
fi
env_target=${target//-/_}
export "CFLAGS_$env_target=$cflags"
export RUSTFLAGS=$flags
unset CARGO_ENCODED_RUSTFLAGS
# A separate target folder, because these flags would invalidate the regular builds.
folder=${MUSTER_DIST_DIR:-$root/target/dist}
cargo rustc --locked --profile $profile -p muster --bin muster --target "$target" --target-dir "$folder" -- "${link[@]}" >&2
echo "$folder/$target/$profile/muster"
