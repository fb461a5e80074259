#!/usr/bin/env bash
# Runs a command with access to the Docker engine. New membership in the group docker normally needs a new login; `sg` or
# sudo applies it immediately.
set -euo pipefail
if [[ " $(id -nG) " == *" docker "* || " $(id -nG "$(id -un)") " != *" docker "* ]] 2>/dev/null; then exec "$@"; fi

# Both drop variables, and a command line would show them to other users.
script=$(mktemp)
printf 'rm -- "$0"\n%s\nexec %s\n' "$(export -p)" "${*@Q}" >"$script"
if command -v sg >/dev/null; then exec sg docker -c "exec bash ${script@Q}"; fi
exec sudo --user "$(id -un)" bash "$script"
