#!/usr/bin/env bash
# Prints a tar file of a small Debian system made of this machine's own files, so that no image is pulled. It has
# systemd, dpkg, nginx, haproxy, curl, CA roots and the libraries of MUSTER, but not muster itself. /boot starts systemd.
#
#   tests/packaging/system.sh MUSTER | docker import - TAG
set -euo pipefail
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

# Debian's folders, of which the outer ones are links.
mkdir -p "$root"/usr/{bin,sbin,lib,lib64,local/share/ca-certificates} "$root"/{dev,proc,root,run,sys,tmp} \
    "$root"/etc/{ssl/certs,systemd/system} "$root"/var/{lib/dpkg/info,lib/dpkg/updates,log}
for name in bin sbin lib lib64; do ln -s "usr/$name" "$root/$name"; done
ln -s ../run "$root/var/run"
{
    dpkg -L systemd mount util-linux coreutils dash libnss-systemd dpkg init-system-helpers perl-base |
        grep -v -e /share/ -e x2d
    printf '%s\n' /usr/share/dpkg/*table /bin/sh /sbin/ldconfig /usr/sbin/{nginx,haproxy,update-ca-certificates}
    command -v curl diff find getent grep openssl sed sort tar
} | while read -r file; do [ ! -f "$file" ] || echo "$file"; done | sort -u >"$root/files"
# With what they are linked to; scripts and settings are linked to nothing.
{ echo "$1"; grep -E 'bin/|\.so|/systemd/systemd' "$root/files"; } | xargs "$(dirname "$0")/../../dev/scripts/libraries.sh" |
    sort -u - "$root/files" >"$root/all"
copy() { tar --create --directory / --files-from - "$@" | tar --extract --keep-directory-symlink --directory "$root"; }
# What a unit wants is a link to it; a library has many names.
sed -n '/^\/lib\/systemd\//s|^/||p' "$root/all" | copy
sed -n '/^\/lib\/systemd\//!s|^/||p' "$root/all" | copy --dereference --hard-dereference
rm "$root/files" "$root/all"
cp /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
dpkg --status init-system-helpers | grep -v Depends >"$root/var/lib/dpkg/status"
: >"$root/var/lib/dpkg/info/init-system-helpers.list"

group=$(stat -c %g /var/run/docker.sock)
printf 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n' >"$root/etc/passwd"
printf 'root:x:0:\nnogroup:x:65534:\ndocker:x:%s:\n' "$group" >"$root/etc/group"
printf 'passwd: files systemd\ngroup: files systemd\nhosts: files dns\n' >"$root/etc/nsswitch.conf"
: >"$root/etc/machine-id"
# No more than the journal: what else Debian starts is for a machine.
printf '[Unit]\nDescription=what the test needs\nWants=systemd-journald.service\n' >"$root/etc/systemd/system/test.target"
# systemd mounts control groups of its own where the engine's are not in the way.
cat >"$root/boot" <<END
#!/bin/sh
umount -R /sys/fs/cgroup
ln -s /engine.sock /run/docker.sock
exec /lib/systemd/systemd --unit=test.target
END
chmod 755 "$root/boot" "$root"
chmod 1777 "$root/tmp"

tar --directory "$root" --create --owner=0 --group=0 .
