#!/usr/bin/env bash
# Lints the shell scripts and the web page's JavaScript.
set -euo pipefail
cd "$(dirname "$0")/../.."
cache="${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}"

git ls-files -z -- '*.sh' .ci/run | xargs -0 shellcheck --severity=warning
"$cache/lint/node_modules/.bin/oxlint" --config cli/commands/lint/oxlint.json --deny-warnings cli/commands/page
