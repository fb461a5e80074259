#!/bin/sh
# Runs MUSTER_WATCH_COMMAND when the verdict of `muster doctor` has changed, with the findings on its standard input.
# muster-watch.service runs it, with the settings of timers.env.
set -eu

# The first is in memory, so a full disk does not repeat a message. The second outlasts a reboot.
runtime=${RUNTIME_DIRECTORY:-/run/muster-watch}/verdict
lasting=${STATE_DIRECTORY:-/var/lib/muster-watch}/verdict

if [ -z "${MUSTER_WATCH_COMMAND-}" ]; then
    printf 'error: MUSTER_WATCH_COMMAND is not set\nhint: set it in /etc/muster/timers.env\n' >&2
    exit 2
fi

status=0
# shellcheck disable=SC2086 # The flags are separate words.
report=$(timeout 120 muster doctor ${MUSTER_WATCH_FLAGS-} 2>&1) || status=$?
findings=$(printf '%s\n' "$report" | awk '/^[^ ]/ { is_shown = /^(WARN|WRONG) / } is_shown')
case $status in
    0) MUSTER_VERDICT=ok ;;
    1) MUSTER_VERDICT=warning ;;
    3) MUSTER_VERDICT=wrong ;;
    *) MUSTER_VERDICT=wrong findings="WRONG  doctor       ended with status $status: $report" ;;
esac
if systemctl --quiet is-failed muster-backup.service 2>/dev/null; then
    findings=$(printf '%s\n' "$findings" "WARN   backup       the last one failed; see \`journalctl -u muster-backup\`" | grep .)
    if [ "$MUSTER_VERDICT" = ok ]; then MUSTER_VERDICT=warning; fi
fi

# Figures such as counts and ages change in every report. The digits within a name, as in h2, stay.
verdict=$(printf '%s\n' "$MUSTER_VERDICT" "$findings" | grep '^[^ ]' | sed -E 's/(^|[ (])[0-9][0-9a-z.]*( [KMG]?i?B)?/\1N/g' | LC_ALL=C sort -u)
last=$(cat "$runtime" 2>/dev/null || cat "$lasting" 2>/dev/null || echo ok)
[ "$verdict" != "$last" ] || exit 0

# If the command fails, the next run tries again.
export MUSTER_VERDICT
printf '%s\n' "muster on $(uname -n): $MUSTER_VERDICT" "$findings" | grep . | sh -c "$MUSTER_WATCH_COMMAND"
for file in "$runtime" "$lasting"; do
    { mkdir -p "${file%/*}" && printf '%s\n' "$verdict" >"$file.new" && mv "$file.new" "$file"; } 2>/dev/null || true
done
