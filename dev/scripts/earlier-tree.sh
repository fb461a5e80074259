# shellcheck shell=bash
# Unpacks and builds an earlier commit without touching the current build's results. Sourced from the repository's root by
# dev/scripts/earlier.sh.

export PATH="${HOME:-/root}/.cargo/bin:$PATH"
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")

# Version 0.8.0. The upgrade tests start from it.
readonly LAST_RELEASE=085dc9f2

# resolve [COMMIT]: prints the full name of the commit, or of the last release.
resolve() {
    set -- "${1:-$LAST_RELEASE}"
    git rev-parse --verify --quiet "$1^{commit}" || {
        echo "error: commit $1 not found" >&2
        echo "hint: fetch the full history with git fetch --unshallow --tags" >&2
        return 1
    }
}

# unpack COMMIT FOLDER: replaces FOLDER with the commit's files.
unpack() {
    rm -rf "$2"
    mkdir -p "$2"
    git archive "$1" | tar --extract --touch --directory "$2"
    # Another compiler would share no compiled dependency.
    cp rust-toolchain.toml "$2"
}

# cargo_in FOLDER ARGUMENTS: runs cargo in an unpacked tree. Programs go to FOLDER/target, and only the compiled
# dependencies are shared with the current build.
#
# cargo names a crate's artifacts after its path within the workspace, so the earlier crates would replace the current ones
# and then count as fresh. The path of a workspace wrapper is part of those names, so each tree gets its own.
cargo_in() (
    cd "$1" || exit
    shift
    printf '#!/bin/sh\nexec "$@"\n' >rustc-wrapper
    chmod +x rustc-wrapper
    RUSTC_WORKSPACE_WRAPPER=$PWD/rustc-wrapper CARGO_BUILD_BUILD_DIR=$target CARGO_TARGET_DIR=$PWD/target \
        CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false cargo "$@"
)
