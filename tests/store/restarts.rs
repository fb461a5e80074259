//! What a restart or a pause of the process means for leases and flags.

use std::time::Duration;

use end_to_end::process::Signal;
use end_to_end::store::Store;
use end_to_end::wait;

use super::muster;

/// Puts the key `leased` with a new lease, and returns the lease.
fn put_leased(store: &Store, ttl_seconds: &str) -> String {
    let client = store.client();
    let granted = client.run(&["lease", "grant", ttl_seconds]);
    let lease = granted.split_whitespace().nth(1).expect("a lease id");
    assert_eq!(
        client.run(&["put", "leased", "x", "--lease", lease]),
        "OK\n"
    );
    lease.to_owned()
}

#[test]
fn a_pause_of_the_process_is_not_counted_against_a_lease() {
    let mut store = Store::start(muster());
    let lease = put_leased(&store, "8");
    store.process().signal(Signal::STOP);
    std::thread::sleep(Duration::from_secs(9));
    store.process().signal(Signal::CONT);
    let client = store.client();
    let renewed = client.run(&["lease", "keep-alive", "--once", &lease]);
    assert!(renewed.contains("TTL(8)"), "{renewed}");
}

#[test]
fn frequent_restarts_do_not_keep_an_abandoned_lease() {
    let mut store = Store::start(muster());
    put_leased(&store, "6");
    for _ in 0..10 {
        std::thread::sleep(Duration::from_millis(4_500));
        if store.client().value("leased") == Ok(None) {
            return;
        }
        store.kill();
        store.restart();
    }
    panic!("a lease of 6 s has survived ten runs of 4.5 s");
}

#[test]
fn a_member_with_data_starts_despite_an_unusable_initial_cluster() {
    for cluster in ["other=http://127.0.0.1:1", "no-url"] {
        let mut store = Store::start(muster());
        assert_eq!(store.client().run(&["put", "key", "kept"]), "OK\n");
        store.kill();
        let mut store = store
            .with_option(format!("--initial-cluster={cluster}"))
            .with_option("--feature-gates=AllBeta=true");
        store.restart();
        wait::until("a write", wait::LONG, || {
            store.client().try_run(&["put", "other", "x"])
        });
        assert_eq!(store.client().value("key"), Ok(Some("kept".to_owned())));
    }
}
