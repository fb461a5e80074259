#!/usr/bin/env bash
# Runs a command with access to the Docker engine. New membership in the group docker normally needs a new login; `sg`
# applies it immediately.
set -euo pipefail
if timeout 10 docker version >/dev/null 2>&1 || ! getent group docker | grep -qw "$(id -un)"; then
    exec "$@"
fi
exec sg docker -c "$(printf '%q ' "$@")"
