#!/usr/bin/env bash
# Builds the muster image, from scratch or on a base with nginx. A CycloneDX SBOM goes into the image and into target/dist.
#
#   dev/scripts/image.sh                             builds the program first, see dev/scripts/dist.sh; tags muster:<version>, :latest
#   dev/scripts/image.sh --base IMAGE                the variant with nginx; tags muster:<version>-nginx, :nginx
#   dev/scripts/image.sh --target aarch64-unknown-linux-gnu    the same for another architecture
#   dev/scripts/image.sh --binary FILE --tag NAME    packs an existing binary without an SBOM, and prints the image's id. Its
#                                                shared libraries are packed too, or must be in the base
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly USER_ID=65532
readonly BASE_CHECK='nginx -v 2>/dev/null || { echo "it has no nginx that runs"; exit 1; }
    test -s /etc/ssl/certs/ca-certificates.crt || { echo "it has no /etc/ssl/certs/ca-certificates.crt"; exit 1; }'

fail() { printf 'error: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }

binary='' base='' tags=() target=''
while [ $# -gt 0 ]; do
    case $1 in
        --base) base=$2; shift 2 ;;
        --binary) binary=$2; shift 2 ;;
        --tag) tags+=("$2"); shift 2 ;;
        --target) target=$2; shift 2 ;;
        *) echo "usage: dev/scripts/image.sh [--base IMAGE] [--target TARGET | --binary FILE --tag NAME]" >&2; exit 2 ;;
    esac
done

platform=()
case $target in aarch64*) platform=(--platform linux/arm64) ;; esac

# The binary takes minutes to build, so check first what the last step needs.
answer=$(docker version 2>&1 >/dev/null) || fail "no Docker engine answers: $answer" "start the engine, or correct DOCKER_HOST"
if [ -n "$base" ]; then
    docker image inspect "$base" >/dev/null 2>&1 || answer=$(docker pull --quiet "${platform[@]}" "$base" 2>&1) ||
        fail "the base image $base is missing and cannot be pulled: $answer" "check its name and the network, or name another image with BASE=IMAGE"
    [ -n "$target" ] || answer=$(docker run --rm --network none --entrypoint sh "$base" -c "$BASE_CHECK" 2>&1) ||
        fail "$base cannot be the base image: $answer" "name an image with nginx, a shell and CA certificates, such as BASE=nginx:stable"
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
version=$(dev/scripts/version.sh)
revision=$(git rev-parse HEAD 2>/dev/null || echo unknown)
epoch=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 0)}

mkdir -p "$root"/{etc/confd/conf.d,etc/confd/templates,etc/muster,usr/bin,usr/share/doc/muster,usr/share/muster,var/lib/muster}
sbom=''
if [ -z "$binary" ]; then
    binary=$(dev/scripts/dist.sh ${target:+"$target"})
    sbom=target/dist/muster-$version.cdx.json
    dev/scripts/sbom.sh >"$sbom"
    install -m 644 "$sbom" "$root/usr/share/doc/muster/sbom.cdx.json"
fi
[ ${#tags[@]} -gt 0 ] || tags=("muster:$version${base:+-nginx}" "muster:$([ -n "$base" ] && echo nginx || echo latest)")

install -m 755 "$binary" "$root/usr/bin/muster"
# Symbols and line tables are needed only for development.
case $target in
    aarch64*) aarch64-linux-gnu-strip "$root/usr/bin/muster" ;;
    *) strip "$root/usr/bin/muster" ;;
esac
# Entry points and health checks that were written for the original images name the programs by their paths there.
mkdir -p "$root/usr/local/bin"
for name in etcd etcdctl etcdutl registrator confd; do
    ln -s muster "$root/usr/bin/$name"
    ln -s ../../bin/muster "$root/usr/local/bin/$name"
done
install -m 644 LICENSE-APACHE LICENSE-MIT "$root/usr/share/doc/muster/"
tar -c --exclude=cases templates | tar -x -C "$root/usr/share/muster" --no-same-owner
dev/scripts/notices.sh "$target" >"$root/usr/share/doc/muster/THIRD-PARTY-NOTICES"

# The files that a base would bring.
add_system() {
    if [ -z "$target" ]; then
        for library in $(dev/scripts/libraries.sh "$binary"); do
            mkdir -p "$root/$(dirname "$library")"
            cp --dereference "$library" "$root/$library"
        done
    fi
    mkdir -p "$root"/{bin,etcd-data,run/muster,tmp,var/lib/etcd}
    ln -s ../usr/bin/muster "$root/bin/registrator"
    printf 'root:x:0:0:root:/:/none\nmuster:x:%s:%s:muster:/var/lib/muster:/none\n' $USER_ID $USER_ID >"$root/etc/passwd"
    printf 'root:x:0:\nmuster:x:%s:\n' $USER_ID >"$root/etc/group"
    # Resolve container names through /etc/hosts, then the engine's DNS server.
    printf 'hosts: files dns\n' >"$root/etc/nsswitch.conf"
}
[ -n "$base" ] || add_system
chmod -R u=rwX,go=rX "$root"
chmod 755 "$root/usr/bin/muster"
chmod 700 "$root/var/lib/muster"

pack() { # pack <owner> <tar option> <path>... : reproducible for any user and time
    local owner=$1; shift
    tar --directory "$root" --file "$work/rootfs.tar" --format=gnu --sort=name --mtime="@$epoch" \
        --owner="$owner" --group="$owner" --numeric-owner "$@"
}
if [ -n "$base" ]; then
    pack 0 --create .
    cp deploy/image/nginx.Dockerfile "$work/Dockerfile"
else
    chmod 1777 "$root/tmp"
    # The image's user owns the writable folders; new volumes mounted there inherit that owner. Two are etcd's usual ones.
    writable=(./etcd-data ./run/muster ./var/lib/etcd ./var/lib/muster)
    pack 0 --create "${writable[@]/#/--exclude=}" .
    pack $USER_ID --append "${writable[@]}"
    cp deploy/image/Dockerfile "$work/"
fi
rm -rf "$root"
# A cached layer may have another architecture, and the search for one fails if another image is removed meanwhile.
arguments=(--quiet --no-cache --build-arg "VERSION=$version" --build-arg "REVISION=$revision"
    --build-arg "CREATED=$(date --utc --date "@$epoch" +%Y-%m-%dT%H:%M:%SZ)")
[ -z "$base" ] || arguments+=(--build-arg "BASE=$base")
for tag in "${tags[@]}"; do arguments+=(--tag "$tag"); done
docker build "${arguments[@]}" "${platform[@]}" "$work"
[ -z "$sbom" ] || echo "image: ${tags[*]}; SBOM: $sbom" >&2
