#!/usr/bin/env bash
# Writes the names of the published images into a release's copy of deploy/ and docs/, in place of those of a local
# build. MUSTER_REPOSITORY is the images' name without a tag, such as ghcr.io/OWNER/muster. Without it, nothing changes.
#
#   dev/scripts/name-images.sh FOLDER
set -euo pipefail
[ -n "${MUSTER_REPOSITORY-}" ] || exit 0
# The tags are those of .github/workflows/release.yml. Registries take only lower case.
image=${MUSTER_REPOSITORY,,}:v$("$(dirname "$0")/version.sh")
sed -i -E -e "s|image: muster$|image: $image|" \
    -e "/image: |docker run /s|([ -])muster:latest|\1$image|" -e "/image: |docker run /s|([ -])muster:nginx|\1$image-nginx|" \
    "$1"/deploy/compose/*.yml "$1"/deploy/compose/grants/*.yml "$1"/deploy/kubernetes/*.yaml "$1/deploy/README.md" "$1/docs/start/compose.md"
