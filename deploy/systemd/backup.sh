#!/bin/sh
# Saves a backup of this member's store and keys into a new folder, verifies it, and then removes the oldest ones.
# muster-backup.service runs it, with the settings of timers.env.
set -eu
umask 077

root=${MUSTER_BACKUP_DIR:-/var/backups/muster}
keep=${MUSTER_BACKUP_KEEP:-7}
data=${MUSTER_BACKUP_DATA_DIR:-/var/lib/muster}

fail() {
    printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
    exit 1
}

case $keep in
    '' | *[!0-9]* | 0*) fail "MUSTER_BACKUP_KEEP is '$keep'" "set it to a number from 1 on" ;;
esac

mkdir -p "$root"
# A second run would remove this one's unfinished folder.
exec 9<"$root"
flock 9
new=$root/.unfinished
rm -rf "$new"
trap 'rm -rf "$new"' EXIT
kept="the earlier backups in $root are kept"

{ mkdir "$new" && muster ctl snapshot save "$new/store.db"; } >/dev/null ||
    fail "the store could not be saved" "$kept; check the free space there, and \`muster status\`"
# A restore reads every key, and checks the file's hash.
muster utl snapshot restore "$new/store.db" --data-dir "$new/trial" >/dev/null ||
    fail "the saved store could not be restored" "$kept; the test needs free space for a second copy, and 70 MB more"
rm -rf "$new/trial"

# A host outside a fleet has no folder `fleet`.
set --
for name in fleet sealing.key; do
    if [ -e "$data/$name" ]; then set -- "$@" "$name"; fi
done
[ $# -gt 0 ] || fail "$data has no keys" "$kept; set MUSTER_BACKUP_DATA_DIR to the data folder of \`muster up\`"
{ tar -C "$data" -chf "$new/keys.tar" "$@" && tar -tf "$new/keys.tar"; } >/dev/null || fail "the keys could not be saved" "$kept"

backup=$root/$(date -u +%Y-%m-%dT%H-%M-%SZ)
sync "$new"/* "$new"
mv -T "$new" "$backup"
sync "$root"
echo "saved and verified $backup"

# The new one stays even if the clock has gone back.
printf '%s\n' "$root"/????-??-??T??-??-??Z | grep -vxF "$backup" | LC_ALL=C sort -r | tail -n "+$keep" |
    while IFS= read -r old; do rm -rf "$old"; done

if [ -n "${MUSTER_BACKUP_HOOK-}" ]; then
    sh -c "$MUSTER_BACKUP_HOOK" hook "$backup" 9<&- || fail "MUSTER_BACKUP_HOOK failed" "the backup is in $backup"
fi
