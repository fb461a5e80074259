#!/usr/bin/env bash
# Prints the version in Cargo.toml, such as 1.2.0 or 1.2.0-rc.1.
set -euo pipefail
sed -n '/^version = /{s/.*"\(.*\)".*/\1/p;q}' "$(dirname "$0")/../../Cargo.toml"
