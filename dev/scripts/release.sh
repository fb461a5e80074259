#!/usr/bin/env bash
# Builds a reproducible release in target/release-<version>/: an archive (program, manual pages, completions, units,
# templates, Compose files, licence notices), the Debian package, the SBOM and their checksums.
#
#   dev/scripts/release.sh             builds the program first, see dev/scripts/dist.sh; everything must be committed
#   dev/scripts/release.sh --binary FILE --out FOLDER    builds only the archive, from an existing binary
#
# With MUSTER_REPOSITORY, the Compose files name the published images; see dev/scripts/name-images.sh.
set -euo pipefail
cd "$(dirname "$0")/../.."

binary='' out=''
while [ $# -gt 0 ]; do
    case $1 in
        --binary) binary=$2; shift 2 ;;
        --out) out=$2; shift 2 ;;
        *) echo "usage: dev/scripts/release.sh [--binary FILE --out FOLDER]" >&2; exit 2 ;;
    esac
done
version=$(dev/scripts/version.sh)
dev/scripts/release-tag.sh "v$version" >/dev/null
# A release must match a commit, both before and after the build.
is_committed() {
    [ -z "$(git status --porcelain)" ] && return
    echo "error: the working tree has uncommitted changes" >&2
    git status --short | head -n 5 >&2
    echo "hint: commit them, or put them aside with 'git stash --include-untracked'" >&2
    exit 1
}

export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 0)}
whole=false
if [ -z "$binary" ]; then
    is_committed
    commit=$(git rev-parse HEAD)
    binary=$(dev/scripts/dist.sh)
    whole=true
fi
out=${out:-target/release-$version}
rm -rf "$out"
mkdir -p "$out"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

name=muster-$version-$(uname -m)-linux
folder=$work/$name
mkdir -p "$folder"/{completions,man}
install -m 755 "$binary" "$folder/muster"
"$binary" man --out "$folder/man"
for program in muster etcd etcdctl etcdutl registrator confd; do
    for shell in bash zsh fish; do
        "$binary" completions $shell --name $program >"$folder/completions/$program.$shell"
    done
done
cp -R LICENSE-APACHE LICENSE-MIT templates "$folder/"
dev/scripts/copy-docs.sh "$folder"
chmod -R u=rwX,go=rX "$folder"
chmod 755 "$folder/muster"
tar --directory "$work" --create --format=gnu --sort=name --mtime="@$SOURCE_DATE_EPOCH" \
    --owner=0 --group=0 --numeric-owner "$name" | gzip --no-name --best >"$out/$name.tar.gz"
if $whole; then
    dev/scripts/package.sh --binary "$binary" --out "$out" >/dev/null
    dev/scripts/sbom.sh >"$out/muster-$version.cdx.json"
    is_committed
    if [ "$(git rev-parse HEAD)" != "$commit" ]; then
        echo "error: HEAD changed during the build, which started at $commit" >&2
        exit 1
    fi
fi
(cd "$out" && sha256sum -- * >SHA256SUMS)
echo "$out"
