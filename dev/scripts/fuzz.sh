#!/usr/bin/env bash
# Runs all fuzz targets in parallel at the lowest priority, and fails if any target finds a bug.
#   dev/scripts/fuzz.sh run MINUTES    fuzz; new inputs go to dev/fuzz/libfuzzer/learnt/
# FUZZ_TARGETS="gateway request" runs only these targets.
#   dev/scripts/fuzz.sh keep           merge new inputs into dev/fuzz/corpus/, minimized for the same coverage
set -euo pipefail
cd "$(dirname "$0")/../.."

read -ra targets <<<"${FUZZ_TARGETS:-command etcd_file form gateway log peer_message question request snapshot snapshot_file}"
# Maximum input size. The smallest etcd file has several 4 KiB pages, the smallest log segment one.
bytes_max=65536
# Maximum size of a kept input. The corpus should be a good starting point but keep the repository small.
kept_bytes_max=128
programs=dev/fuzz/libfuzzer/target/x86_64-unknown-linux-gnu/release

command -v cargo-fuzz > /dev/null || cargo install --quiet --locked cargo-fuzz
# Sanitizers are a nightly feature; this variable enables them on the pinned compiler.
RUSTC_BOOTSTRAP=1 cargo fuzz build --fuzz-dir dev/fuzz/libfuzzer --sanitizer address

run() {
    local seconds=$(($1 * 60)) failed=0 pids=()
    mkdir -p dev/fuzz/libfuzzer/artifacts
    for target in "${targets[@]}"; do
        mkdir -p "dev/fuzz/libfuzzer/learnt/$target"
        nice -n 19 "$programs/$target" -max_total_time="$seconds" -max_len="$bytes_max" -rss_limit_mb=2048 -timeout=20 \
            -print_final_stats=1 -artifact_prefix="dev/fuzz/libfuzzer/artifacts/$target-" \
            "dev/fuzz/libfuzzer/learnt/$target" "dev/fuzz/corpus/$target" > "dev/fuzz/libfuzzer/learnt/$target.log" 2>&1 &
        pids+=($!)
    done
    for number in "${!targets[@]}"; do
        local target=${targets[$number]}
        if wait "${pids[$number]}"; then
            echo "$target: $(grep -a '^Done' "dev/fuzz/libfuzzer/learnt/$target.log")"
        else
            failed=1
            echo "$target: FAILED, see dev/fuzz/libfuzzer/learnt/$target.log" >&2
        fi
    done
    return "$failed"
}

keep() {
    for target in "${targets[@]}"; do
        local merged
        merged=$(mktemp -d)
        mkdir -p "dev/fuzz/libfuzzer/learnt/$target"
        "$programs/$target" -set_cover_merge=1 -max_len="$kept_bytes_max" "$merged" "dev/fuzz/corpus/$target" "dev/fuzz/libfuzzer/learnt/$target" 2> /dev/null
        # Keep the seeds, even though they exceed the size limit.
        find "dev/fuzz/corpus/$target" -type f ! -name 'seed-*' -delete
        find "$merged" -type f -exec cp -n -t "dev/fuzz/corpus/$target/" {} +
        rm -r "$merged"
        echo "$target: $(find "dev/fuzz/corpus/$target" -type f | wc -l) inputs, $(du -sk "dev/fuzz/corpus/$target" | cut -f1) KiB"
    done
}

case "${1:-}" in
run) run "${2:?minutes}" ;;
keep) keep ;;
*)
    echo "usage: dev/scripts/fuzz.sh run MINUTES | keep" >&2
    exit 2
    ;;
esac
