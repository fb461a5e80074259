#!/usr/bin/env bash
# Checks that a tag may be released: it names the version in Cargo.toml, and CHANGELOG.md has a section for it. A
# pre-release such as 1.2.0-rc.1 uses the section of 1.2.0.
#
#   dev/scripts/release-tag.sh TAG            prints prerelease=true or prerelease=false, as a workflow's output
#   dev/scripts/release-tag.sh TAG --notes    prints that section
set -euo pipefail
cd "$(dirname "$0")/../.."
case $#:${2-} in
    1: | 2:--notes) ;;
    *) echo "usage: dev/scripts/release-tag.sh TAG [--notes]" >&2; exit 2 ;;
esac
fail() { printf 'error: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }

version=$(dev/scripts/version.sh)
[ "$1" = "v$version" ] || fail "the tag $1 does not match version $version in Cargo.toml" "tag this commit as v$version, or change the version"
release=${version%%[-+]*}
notes=$(awk -v release="$release" '/^## / { is_inside = $2 == release; next } is_inside' CHANGELOG.md)
[ -n "$notes" ] || fail "CHANGELOG.md has no section for $release" "write a section '## $release', or set another version in Cargo.toml"

if [ $# = 2 ]; then
    echo "$notes"
elif [[ ${version%%+*} == *-* ]]; then
    echo prerelease=true
else
    echo prerelease=false
fi
