#!/usr/bin/env bash
# Runs a command, and fails if it leaves a process behind. Such processes are named, and then killed.
#
#   dev/scripts/no-leftovers.sh COMMAND…
#
# The command's processes inherit a mark: a soft limit on file locks, which Linux does not enforce. A variable would not do,
# because tests clear the environment and nginx overwrites its own. sudo may reset the limit, so only a run as root sees all.
set -uo pipefail
# A process that was told to end may need a moment. The watchdog of a killed `muster deploy` waits 13 s for a lease.
readonly GRACE_SECONDS=${MUSTER_LEFTOVER_SECONDS:-30}
readonly MARK=$(($$ * 32768 + RANDOM))

# A zombie has ended already.
marked() {
    grep -ls "^Max file locks  *$MARK " /proc/[0-9]*/limits | sed 's/limits$/status/' |
        xargs --no-run-if-empty grep -Ls '^State:.Z' | cut -d / -f 3
}

(ulimit -S -x $MARK && exec "$@")
status=$?
deadline=$((SECONDS + GRACE_SECONDS))
while mapfile -t left < <(marked) && [ ${#left[@]} -gt 0 ] && [ $SECONDS -lt $deadline ]; do sleep 0.2; done
[ ${#left[@]} -gt 0 ] || exit $status

echo "error: the run has left these processes behind:" >&2
for pid in "${left[@]}"; do
    echo "  $pid, in $(readlink "/proc/$pid/cwd"): $(tr '\0' ' ' <"/proc/$pid/cmdline" | cut -c 1-200)" >&2
done
echo "hint: let the test end them; a process that is killed with SIGKILL leaves its children running" >&2
kill -KILL "${left[@]}" 2>/dev/null
exit 1
