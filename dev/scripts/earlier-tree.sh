# shellcheck shell=bash
# Unpacks and builds an earlier commit without touching the current build's results. Sourced from the repository's root by
# dev/scripts/earlier.sh and dev/scripts/compatible.sh.

export PATH="${HOME:-/root}/.cargo/bin:$PATH"
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")

# Prints the commit of each release, newest first.
releases() { basename -s .txt tests/differences/*.txt | xargs git rev-list --no-walk; }

version_of() { git show "$1:Cargo.toml" | sed -n '0,/^version = /s/^version = "\(.*\)"/\1/p'; }

# resolve COMMIT|VERSION: prints the commit's full name. A version such as 0.5, 0.5.0 or v0.5.0 means its newest release.
resolve() {
    local release version versions=()
    if [[ $1 =~ ^v?([0-9]+(\.[0-9]+){1,2})$ ]]; then
        for release in $(releases); do
            version=$(version_of "$release")
            [[ $version. != "${BASH_REMATCH[1]}".* ]] || { echo "$release" && return; }
            [[ " ${versions[*]} " == *" $version "* ]] || versions+=("$version")
        done
        [ ${#versions[@]} = 0 ] || { printf 'error: no release has the version %s\nhint: use one of %s\n' "$1" "${versions[*]}" >&2 && return 1; }
    fi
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
