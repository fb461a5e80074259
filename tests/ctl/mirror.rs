//! Mirrors of a store, and load checks.

use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

use super::{Client, muster_ctl, official_ctl, outcome};

fn listing(store: &Store) -> String {
    String::from_utf8(outcome(muster_ctl(store, &["get", "--prefix", ""]), "").1).expect("text")
}

/// Both clients end at the same copy, which follows the source through an outage of it.
#[test]
fn a_mirror_follows() {
    for (flags, wanted) in [
        (&[][..], "/a/1\nx\n/a/2\ny\n/b\nz\n"),
        (&["--prefix", "/a/"], "/a/1\nx\n/a/2\ny\n"),
        (
            &["--prefix", "/a/", "--dest-prefix", "/c/"],
            "/c/1\nx\n/c/2\ny\n",
        ),
        (&["--prefix", "/a/", "--no-dest-prefix"], "1\nx\n2\ny\n"),
    ] {
        for (is_muster, client) in [(true, muster_ctl as Client), (false, official_ctl)] {
            let (mut source, copy) = (Store::start(StoreKind::Etcd), Store::start(StoreKind::Etcd));
            for (key, value) in [("/a/1", "x"), ("/gone", "g"), ("/b", "z")] {
                assert_eq!(outcome(muster_ctl(&source, &["put", key, value]), "").0, 0);
            }
            let endpoint = copy.endpoint();
            let words = [&["make-mirror", &endpoint][..], flags].concat();
            let mut mirror = Process::spawn("mirror", &mut client(&source, &words));
            wait::until("the first copy", wait::LONG, || {
                let there = listing(&copy);
                if there.contains("1\nx\n") {
                    Ok(())
                } else {
                    Err(there)
                }
            });
            if is_muster {
                source.kill();
                source.restart();
            }
            let txn = "\nput /a/2 y\ndel /gone\n\n\n";
            assert_eq!(outcome(muster_ctl(&source, &["txn"]), txn).0, 0);
            wait::until("the changes", wait::LONG, || {
                let there = listing(&copy);
                if there == wanted { Ok(()) } else { Err(there) }
            });
            mirror.signal(Signal::TERM);
            mirror.wait_exit(wait::LONG);
        }
    }
}

#[test]
fn a_mirror_begins_with_the_revision_that_is_asked_for() {
    let start = || Store::start(StoreKind::Muster(env!("CARGO_BIN_EXE_muster").into()));
    let (source, copy) = (start(), start());
    // Revisions 2 to 5.
    for key in ["a", "b", "c", "d"] {
        assert_eq!(outcome(muster_ctl(&source, &["put", key, "x"]), "").0, 0);
    }
    let endpoint = copy.endpoint();
    let words = ["make-mirror", &endpoint, "--rev", "4"];
    let mut mirror = Process::spawn("mirror", &mut muster_ctl(&source, &words));
    wait::until("the last change", wait::LONG, || {
        let there = listing(&copy);
        if there.ends_with("d\nx\n") {
            Ok(())
        } else {
            Err(there)
        }
    });
    assert_eq!(listing(&copy), "c\nx\nd\nx\n");
    mirror.signal(Signal::TERM);
    mirror.wait_exit(wait::LONG);
}

#[test]
fn a_store_is_checked_and_left_as_it_was() {
    let store = Store::start(StoreKind::Muster(env!("CARGO_BIN_EXE_muster").into()));
    let (_, out, _) = outcome(
        muster_ctl(&store, &["check", "perf", "--duration", "2s"]),
        "",
    );
    let out = String::from_utf8(out).unwrap();
    // Whether it passes is this machine's affair.
    for line in ["Throughput", "Slowest request", "Stddev"] {
        assert!(out.contains(line), "{out}");
    }
    assert_eq!(out.lines().count(), 4, "{out}");
    let words = ["check", "datascale", "--auto-compact", "--auto-defrag"];
    let (status, out, err) = outcome(muster_ctl(&store, &words), "");
    let out = String::from_utf8(out).unwrap();
    assert_eq!(status, 0, "{out} {err}");
    assert!(
        out.starts_with("Start data scale check for work load [10000 key-value pairs, 1024 bytes per key-value, 50 concurrent clients].\nPASS: Approximate system memory used : "),
        "{out}"
    );
    assert_eq!(listing(&store), "");
    assert_eq!(
        outcome(
            muster_ctl(&store, &["put", "/etcdctl-check-perf/x", "y"]),
            ""
        )
        .0,
        0
    );
    let (status, _, err) = outcome(muster_ctl(&store, &["check", "perf"]), "");
    assert_eq!(status, 3, "{err}");
    assert!(err.contains("has keys"), "{err}");
}

#[test]
fn a_mirrored_key_lives_as_long_as_its_lease() {
    let muster = || StoreKind::Muster(env!("CARGO_BIN_EXE_muster").into());
    let (source, copy) = (Store::start(StoreKind::Etcd), Store::start(muster()));
    let run = |store: &Store, words: &[&str]| {
        let (status, out, _) = outcome(muster_ctl(store, words), "");
        assert_eq!(status, 0, "{words:?}");
        String::from_utf8(out).expect("text")
    };
    let becomes = |store: &Store, wanted: &str| {
        wait::until(wanted, wait::LONG, || {
            let there = listing(store);
            (there == wanted).then_some(()).ok_or(there)
        });
    };
    let granted = run(&source, &["lease", "grant", "4"]);
    let lease = granted.split(' ').nth(1).expect("an id");
    let renew = ["lease", "keep-alive", lease];
    let mut owner = Process::spawn("owner", &mut muster_ctl(&source, &renew));
    run(&source, &["put", "/a/lock", "x", "--lease", lease]);
    run(&source, &["put", "/a/plain", "y"]);
    let mirror = |to: &Store, flags: &[&str]| {
        let endpoint = to.endpoint();
        let words = [&["make-mirror", &endpoint, "--prefix=/a/"][..], flags].concat();
        Process::spawn("mirror", &mut muster_ctl(&source, &words))
    };
    let (mut across, _within) = (mirror(&copy, &[]), mirror(&source, &["--dest-prefix=/b/"]));
    let both = "/a/lock\nx\n/a/plain\ny\n";
    becomes(&copy, both);
    let first = run(&copy, &["get", "/a/lock", "-w", "json"]);
    wait::stays("the renewed key", std::time::Duration::from_secs(6), || {
        let now = run(&copy, &["get", "/a/lock", "-w", "json"]);
        (now == first).then_some(()).ok_or(now)
    });
    // The destination has the lease under the same id, and gets its keys again if it loses them.
    run(&copy, &["lease", "revoke", lease]);
    becomes(&copy, both);

    across.signal(Signal::TERM);
    assert!(across.wait_exit(wait::LONG).success());
    owner.kill();
    becomes(&copy, "/a/plain\ny\n");
    becomes(&source, "/a/plain\ny\n/b/plain\ny\n");
}

#[test]
fn a_mirror_that_is_stopped_before_its_first_copy_fails() {
    let copy = Store::start(StoreKind::Muster(env!("CARGO_BIN_EXE_muster").into()));
    // A source that never answers.
    let source = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoints = format!("--endpoints={}", source.local_addr().expect("an address"));
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_muster"));
    command.args([
        "ctl",
        &endpoints,
        "--dial-timeout=60s",
        "--command-timeout=60s",
        "make-mirror",
        &copy.endpoint(),
    ]);
    let mut mirror = Process::spawn("mirror", &mut command);
    let _connection = source.accept().expect("the mirror connects");
    mirror.signal(Signal::TERM);
    assert_eq!(mirror.wait_exit(wait::LONG).code(), Some(1));
    mirror.wait_line("before all existing keys were copied", wait::LONG);
}
