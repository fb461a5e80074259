#!/usr/bin/env bash
# Runs a command and prints how long it took: dev/scripts/phase.sh <name> <command>...
set -euo pipefail
name=$1
shift
printf -- '---- %s\n' "$name"
status=0
"$@" || status=$?
printf -- '---- %s: %d min %02d s%s\n' "$name" $((SECONDS / 60)) $((SECONDS % 60)) "$([ $status = 0 ] || echo ", failed with status $status")"
exit $status
