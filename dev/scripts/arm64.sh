#!/usr/bin/env bash
# Builds the published program for arm64, and tests it under qemu: the store's tests of its disk formats,
# the data folders that earlier releases wrote on amd64, and a route through nginx over HTTP and HTTPS.
#
#   dev/scripts/arm64.sh
#
# muster starts copies of itself, so the kernel must pass arm64 programs to qemu. The script sets that up in a user namespace,
# which needs Linux 6.7 or later and changes nothing for other processes. The namespace has no network but loopback.
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="${HOME:-/root}/.cargo/bin:$PATH:/usr/sbin:/sbin"

readonly TARGET=aarch64-unknown-linux-gnu
# A folder of its own, so that the build does not hold cargo's lock on the regular one.
readonly BUILD=$PWD/target/arm64
readonly MUSTER=$BUILD/$TARGET/dist/muster
# Each step takes seconds. The rest is for emulation on a busy machine.
readonly WAIT_SECONDS=120

fail() { printf 'error: %s\n' "$1" >&2; exit 1; }

# expect TEXT COMMAND…: repeats the command until it succeeds and prints exactly that text.
expect() {
    local deadline=$((SECONDS + WAIT_SECONDS)) output
    until output=$("${@:2}" 2>&1) && [ "$output" = "$1" ]; do
        [ $SECONDS -lt $deadline ] || fail "'${*:2}' printed '$output' instead of '$1'"
        sleep 0.5
    done
}

build() {
    rustup target add $TARGET
    MUSTER_DIST_DIR=$BUILD dev/scripts/dist.sh $TARGET
}

# The log and its snapshots, the encoding of commands and state, and etcd's snapshot files.
test_formats() {
    export CARGO_TARGET_DIR=$BUILD CARGO_INCREMENTAL=0
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=qemu-aarch64
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS='-C target-feature=+crt-static'
    cargo test --locked --target $TARGET --no-fail-fast --quiet --tests -p store-wal -p store-machine -p store-bolt
}

# An ELF header with the machine number 0xb7, for a program of type 2 or 3 (the kernel's admin guide, "binfmt-misc").
register_qemu() {
    local any='\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00'
    mount -t binfmt_misc none /proc/sys/fs/binfmt_misc || fail "cannot mount binfmt_misc in a user namespace; that needs Linux 6.7"
    printf ':arm64:M::%s:%s:%s:' '\x7fELF'"$any"'\x02\x00\xb7\x00' '\xff\xff\xff\xff'"$any"'\xfe\xff\xff\xff' \
        "$(command -v qemu-aarch64)" >/proc/sys/fs/binfmt_misc/register
}

# dev/scripts/kept.sh wrote these keys. The store must also read what it adds to them, after a crash.
test_kept_folders() {
    local archive folder store
    for archive in tests/cluster/faults/kept/*.tar.gz; do
        folder=$(mktemp -d -p "$work")
        tar --extract --no-same-owner --file "$archive" --directory "$folder"
        "$MUSTER" store --data-dir "$folder/data" >>"$work/log" 2>&1 &
        store=$!
        expect 180 "$MUSTER" ctl get /kept/many/180 --print-value-only
        expect first "$MUSTER" ctl get /kept/versions --rev=2 --print-value-only
        expect OK "$MUSTER" ctl put /kept/new arm64
        kill -KILL $store
        wait $store 2>/dev/null || true
        "$MUSTER" store --data-dir "$folder/data" >>"$work/log" 2>&1 &
        store=$!
        expect arm64 "$MUSTER" ctl get /kept/new --print-value-only
        kill $store
        wait $store
        echo "ok: the data folder in $archive"
    done
}

test_route() {
    local up curl=(curl --silent --show-error --noproxy '*')
    mkdir "$work/site"
    echo hello >"$work/site/index.html"
    busybox httpd -f -p 127.0.0.1:9000 -h "$work/site" &
    "$MUSTER" up --proxy --proxy-listen 127.0.0.1:8080,127.0.0.1:8443 --without registrator --data-dir "$work/up" >>"$work/log" 2>&1 &
    up=$!
    expect OK "$MUSTER" ctl put /ready yes
    "$MUSTER" ctl service register hello --address 127.0.0.1 --port 9000 --route hello.localhost >>"$work/log" 2>&1 &
    expect hello "${curl[@]}" http://hello.localhost:8080/
    "$MUSTER" certs trust --print >"$work/ca.pem"
    expect hello "${curl[@]}" --cacert "$work/ca.pem" https://hello.localhost:8443/
    kill $up
    wait $up
    echo "ok: a route over HTTP and HTTPS"
}

case ${1-} in
    '')
        build
        test_formats
        # The end of a PID namespace ends all its processes.
        exec unshare --user --map-root-user --mount --net --pid --fork --mount-proc --kill-child dev/scripts/arm64.sh --as-root
        ;;
    --as-root)
        register_qemu
        ip link set lo up
        # As root, nginx would change to an account that the namespace does not have.
        unshare --user --map-user=1000 --map-group=1000 dev/scripts/arm64.sh --as-user
        ;;
    --as-user)
        work=$(mktemp -d)
        trap '[ $? = 0 ] || tail -n 40 "$work/log" >&2; rm -rf "$work"' EXIT
        test_kept_folders
        test_route
        ;;
    *) echo "usage: dev/scripts/arm64.sh" >&2; exit 2 ;;
esac
