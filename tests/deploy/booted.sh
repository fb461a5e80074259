#!/usr/bin/env bash
# Makes an image that boots systemd with muster's units, settings and program where the Debian package puts them, out of
# this machine's own files: no image is pulled.
#
#   tests/deploy/booted.sh TAG MUSTER
set -euo pipefail
cd "$(dirname "$0")/../.."
tag=$1 muster=$2
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

# Debian's folders, of which the outer ones are links.
mkdir -p "$root"/usr/{bin,sbin,lib,lib64} "$root"/{dev,etc,proc,root,run,sys,tmp}
for name in bin sbin lib lib64; do ln -s "usr/$name" "$root/$name"; done
{
    dpkg -L systemd mount util-linux coreutils dash libnss-systemd | while read -r file; do
        case $file in */share/* | *x2d*) ;; *) [ ! -f "$file" ] || echo "$file" ;; esac
    done
    echo "$muster"
    echo /usr/sbin/nginx
} | sort -u >"$root/files"
# With what they are linked to; scripts and settings are linked to nothing.
{
    grep -vxF "$muster" "$root/files"
    xargs ldd <"$root/files" 2>/dev/null | grep -o '/[^ :]* (' | tr -d ' (' || true
} | sort -u >"$root/all"
while read -r file; do
    mkdir -p "$root$(dirname "$file")"
    # What a unit wants is a link to it; a library has many names.
    case $file in
        /lib/systemd/*) cp --no-dereference "$file" "$root$file" ;;
        *) cp --dereference "$file" "$root$file" ;;
    esac
done <"$root/all"
rm "$root/files" "$root/all"

install -m 755 "$muster" "$root/usr/bin/muster"
install -m 644 deploy/systemd/*.service "$root/usr/lib/systemd/system/"
mkdir -p "$root"/etc/{muster,confd/conf.d,confd/templates}
install -m 644 deploy/systemd/*.y*ml "$root/etc/muster/"

group=$(stat -c %g /var/run/docker.sock)
printf 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n' >"$root/etc/passwd"
printf 'root:x:0:\nnogroup:x:65534:\ndocker:x:%s:\n' "$group" >"$root/etc/group"
printf 'passwd: files systemd\ngroup: files systemd\nhosts: files dns\n' >"$root/etc/nsswitch.conf"
: >"$root/etc/machine-id"
# No more than the journal: what else Debian starts is for a machine.
mkdir -p "$root/etc/systemd/system"
printf '[Unit]\nDescription=what the test needs\nWants=systemd-journald.service\n' >"$root/etc/systemd/system/test.target"
# It mounts control groups of its own where the engine's are not in the way.
printf '#!/bin/sh\numount -R /sys/fs/cgroup\nexec /lib/systemd/systemd --unit=test.target\n' >"$root/boot"
chmod 755 "$root/boot" "$root"

tar --directory "$root" --create . |
    docker import --change 'ENTRYPOINT ["/boot"]' --change 'ENV container=docker' - "$tag"
