#!/usr/bin/env bash
# Copies what both the archive and the Debian package ship beside the binary: the manual, the deployment files and the licence
# notices. They keep the repository's layout, so that their links work.
#
#   dev/scripts/copy-docs.sh FOLDER
set -euo pipefail
cd "$(dirname "$0")/../.."

cp -R ARCHITECTURE.md CHANGELOG.md CONTRIBUTING.md README.md SECURITY.md deploy docs "$1/"
# Only the package's build reads this folder.
rm -r "$1/deploy/debian"
dev/scripts/notices.sh >"$1/THIRD-PARTY-NOTICES"
dev/scripts/name-images.sh "$1"
