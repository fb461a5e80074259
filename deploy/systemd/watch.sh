#!/bin/sh
# Runs MUSTER_WATCH_COMMAND when a problem that `muster doctor` finds has lasted or ended, with the message on its standard input.
# muster-watch.service runs it, with the settings of timers.env.
set -eu

fail() {
    printf 'error: %s\nhint: set it in /etc/muster/timers.env\n' "$1" >&2
    exit 2
}

[ -n "${MUSTER_WATCH_COMMAND-}" ] || fail "MUSTER_WATCH_COMMAND is not set"
# Less than the timer's minute, so the second run in a row tells.
seconds=${MUSTER_WATCH_SECONDS:-45}
case $seconds in
    *[!0-9]*) fail "MUSTER_WATCH_SECONDS is '$seconds', which is not a number" ;;
esac

status=0
# shellcheck disable=SC2086 # The flags are separate words.
report=$(timeout 120 muster doctor --json --keys-max 0 ${MUSTER_WATCH_FLAGS-} 2>&1) || status=$?
# The first line is shown only if the report has no findings in JSON.
printf '%s\n' "ended with status $status:" "$report" | muster doctor --tell-after "$seconds"
