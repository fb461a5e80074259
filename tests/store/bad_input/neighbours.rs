//! Good clients lose nothing beside bad ones, and the store stays within 1 GiB with its default settings.

use std::time::Duration;

use end_to_end::neighbours;

use super::pressure::{address, start};

const MEMORY_KIB_MAX: u64 = 1 << 20;

fn check(seed: u64, seconds: u64) {
    let mut store = start(&[]);
    let served = neighbours::run(address(&store), seed, Duration::from_secs(seconds));
    let peak = store.process().peak_kib();
    let mut durations = served.unwrap_or_else(|lost| panic!("seed {seed}, {peak} KiB: {lost}"));
    durations.sort_unstable();
    let (count, slow) = (durations.len(), durations[durations.len() * 99 / 100]);
    println!("seed {seed}: {count} operations, 99 % within {slow:?}, {peak} KiB at most");
    assert!(peak < MEMORY_KIB_MAX, "seed {seed}: {peak} KiB");
}

#[test]
fn good_clients_lose_nothing_beside_bad_ones() {
    check(1, 12);
}

#[test]
fn good_clients_lose_nothing_beside_bad_ones_for_long() {
    for seed in [2, 3] {
        check(seed, 45);
    }
}
