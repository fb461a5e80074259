#!/usr/bin/env bash
# Makes the Debian package with dpkg-deb: the program, units, settings, manual pages, completions, templates and guides.
# Prints its path. The same program and commit give the same bytes.
#
#   dev/scripts/package.sh                                        builds the program first, with dev/scripts/dist.sh --quick
#   dev/scripts/package.sh --binary FILE --out FOLDER [--fast]    packs an existing program; --fast does not compress
#
# DEBEMAIL and DEBFULLNAME name the maintainer, as for Debian's own tools. The default address is that of the commit's author.
set -euo pipefail
cd "$(dirname "$0")/../.."
umask 022

binary='' out=target/package compression=(-Zxz)
while [ $# -gt 0 ]; do
    case $1 in
        --binary) binary=$2; shift 2 ;;
        --fast) compression=(-Znone); shift ;;
        --out) out=$2; shift 2 ;;
        *) echo "usage: dev/scripts/package.sh [--binary FILE] [--out FOLDER] [--fast]" >&2; exit 2 ;;
    esac
done
command -v dpkg-deb >/dev/null || {
    echo "error: dpkg-deb not found" >&2
    echo "hint: make the package on Debian or Ubuntu; dev/scripts/release.sh makes an archive for other systems" >&2
    exit 1
}
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 0)}
[ -n "$binary" ] || binary=$(dev/scripts/dist.sh --quick)

release=$(dev/scripts/version.sh)
# Debian sorts 1.2.0~rc.1 before 1.2.0.
version=${release/-/\~}-1
architecture=$(dpkg --print-architecture)
address=${DEBEMAIL-}
if [ -z "$address" ] && [ -e .git ]; then address=$(git log -1 --format=%ae); fi
[ -n "$address" ] || address=$(sed -n 's/^author \(.*@.*\)/\1/p' .git-archive)
[ -n "$address" ] || {
    echo "error: the maintainer has no address" >&2
    echo "hint: set DEBEMAIL" >&2
    exit 1
}
maintainer="${DEBFULLNAME:-The muster authors} <$address>"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tree=$work/tree
doc=$tree/usr/share/doc/muster
mkdir -p "$tree"/DEBIAN "$tree"/etc/muster "$tree"/usr/{bin,lib/systemd/system} "$doc" \
    "$tree"/usr/share/{muster,lintian/overrides,man/man1,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}

install -m 755 "$binary" "$tree/usr/bin/muster"
strip "$tree/usr/bin/muster"
install -m 644 deploy/systemd/*.{service,timer} "$tree/usr/lib/systemd/system/"
install -m 755 deploy/systemd/{backup,watch}.sh "$tree/usr/share/muster/"
install -D -m 644 deploy/systemd/sysusers.conf "$tree/usr/lib/sysusers.d/muster.conf"
install -m 644 deploy/systemd/store.yml deploy/systemd/registrator.yaml "$tree/etc/muster/"
install -m 644 deploy/debian/lintian-overrides "$tree/usr/share/lintian/overrides/muster"

"$binary" man --out "$work"
# The pages for etcd, etcdctl and the other aliases would conflict with other packages.
install -m 644 "$work"/muster*.1 "$tree/usr/share/man/man1/"
gzip --no-name --best "$tree"/usr/share/man/man1/*.1
"$binary" completions bash >"$tree/usr/share/bash-completion/completions/muster"
"$binary" completions zsh >"$tree/usr/share/zsh/vendor-completions/_muster"
"$binary" completions fish >"$tree/usr/share/fish/vendor_completions.d/muster.fish"

# Keep the repository layout so that links between the guides work. Templates go outside /usr/share/doc, which minimal
# installations omit.
cp -R templates "$tree/usr/share/muster/"
ln -s ../../muster/templates "$doc/templates"
dev/scripts/copy-docs.sh "$doc"

gzip --no-name --best --stdout CHANGELOG.md >"$doc/changelog.gz"
gzip --no-name --best >"$doc/changelog.Debian.gz" <<END
muster ($version) unstable; urgency=medium

  * changelog.gz lists the changes.

 -- $maintainer  $(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")
END
{
    cat <<END
Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: muster
Comment: THIRD-PARTY-NOTICES has the licences of the libraries in the program.

Files: *
$(grep '^Copyright ' LICENSE-MIT | sed 's/ (c)/:/')
License: Expat or Apache-2.0

License: Apache-2.0
 The text is in /usr/share/common-licenses/Apache-2.0.

License: Expat
END
    # The licence text after the title and copyright line. This format writes an empty line as a dot.
    sed -e '1,/^Copyright /d' LICENSE-MIT | sed -e 1d -e 's/^$/./' -e 's/^/ /'
} >"$doc/copyright"
chmod -R u=rwX,go=rX "$tree"
# Nearly every host edits this file. Any change to it here, even in a comment, makes dpkg stop and ask at the upgrade.
install -D -m 600 deploy/systemd/muster.env "$tree/etc/default/muster"
install -m 600 deploy/systemd/timers.env "$tree/etc/muster/"

install -m 755 deploy/debian/{postinst,prerm,postrm} "$tree/DEBIAN/"
(cd "$tree" && find etc -type f -printf '/%p\n' | LC_ALL=C sort) >"$tree/DEBIAN/conffiles"
# As dpkg-gencontrol counts: files in whole KiB, anything else as one.
kibibytes=$(find "$tree" -path "$tree/DEBIAN" -prune -o -printf '%y %s\n' |
    awk '{ sum += $1 == "f" ? int(($2 + 1023) / 1024) : 1 } END { print sum }')
sed -e "s/@version@/$version/" -e "s/@architecture@/$architecture/" -e "s/@kibibytes@/$kibibytes/" \
    deploy/debian/control | MAINTAINER=$maintainer awk '/^Maintainer:/ { $2 = ENVIRON["MAINTAINER"] } 1' >"$tree/DEBIAN/control"

find "$tree" -exec touch --no-dereference --date "@$SOURCE_DATE_EPOCH" {} +

mkdir -p "$out"
package=$out/muster_$release-1_$architecture.deb
dpkg-deb "${compression[@]}" --root-owner-group --build "$tree" "$package" >/dev/null
echo "$package"
