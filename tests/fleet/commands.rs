//! `hosts`, `status`, `doctor` and `upgrade --check` on the hosts of a fleet, also without a majority.

use end_to_end::process::Process;
use end_to_end::wait;
use serde_json::Value;

use super::{Host, fleet_of};

/// Waits until a command ends with one of these statuses and prints all these texts. Runs of spaces count as one.
#[track_caller]
pub(super) fn prints(host: &Host, words: &[&str], statuses: &[i32], texts: &[&str]) -> String {
    wait::until(&format!("{words:?} to print {texts:?}"), wait::LONG, || {
        let output = host.command(words).output().expect("muster runs");
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let printed = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        let is_it = output
            .status
            .code()
            .is_some_and(|code| statuses.contains(&code))
            && texts.iter().all(|text| printed.contains(text));
        is_it
            .then(|| printed.clone())
            .ok_or(format!("{}: {printed}", output.status))
    })
}

/// A busy machine adds warnings about its clock.
const NO_ERROR: &[i32] = &[0, 1];

#[test]
fn a_worker_sees_the_hosts_the_voters_and_who_is_silent() {
    let [h1, _h2, mut h3] = fleet_of();
    let mut worker = Host::new("w");
    worker.join(&h1.invite(&["--worker"]));
    let version = env!("CARGO_PKG_VERSION");
    let listed = format!("w {} worker none {version}", worker.address);
    for host in [&h1, &worker] {
        prints(host, &["hosts"], &[0], &["h3", &listed]);
        prints(
            host,
            &["status"],
            &[0],
            &["3 of 3 voters answer, leader h", "4 of 4 answer"],
        );
        prints(
            host,
            &["doctor"],
            NO_ERROR,
            &["ok host 4 of 4", "ok quorum 3 of 3"],
        );
        prints(
            host,
            &["upgrade", "--check"],
            &[0],
            &["one can be stopped", "ok version w at"],
        );
    }
    let status: Value =
        serde_json::from_str(&worker.try_run(&["status", "--json"]).unwrap()).unwrap();
    assert_eq!(status["healthy"], true, "{status}");
    assert_eq!(status["members"][0]["name"], "h1", "{status}");
    assert_eq!(status["hosts"][3]["role"], "worker", "{status}");

    h3.kill();
    h1.await_votes("h1=voter h2=voter h3=voter? w=none");
    prints(&worker, &["hosts"], &[0], &["s ago", "bring back h3"]);
    prints(
        &worker,
        &["status"],
        &[1],
        &["2 of 3 voters answer", "silent: h3"],
    );
    let closed = ["from here, port 4380 is closed", "start `muster up` on h3"];
    prints(&worker, &["doctor"], &[3], &closed);
    prints(
        &worker,
        &["upgrade", "--check"],
        &[3],
        &["none can be stopped"],
    );
}

#[test]
fn without_a_majority_the_commands_count_the_voters_and_name_the_way_out() {
    let [h1, mut h2, mut h3] = fleet_of();
    h2.kill();
    h3.kill();
    let texts = ["no majority: 1 of 3 voters answer", "`muster recover`"];
    let put = prints(&h1, &["ctl", "put", "key", "value"], &[1], &texts);
    assert!(
        put.contains("port 4380 of h2 is closed, port 4380 of h3"),
        "{put}"
    );
    std::thread::scope(|scope| {
        scope.spawn(|| prints(&h1, &["hosts"], &[0], &[texts[0], "may be out of date"]));
        scope.spawn(|| prints(&h1, &["status"], &[1], &texts));
        scope.spawn(|| prints(&h1, &["doctor"], &[3], &texts));
        scope.spawn(|| prints(&h1, &["upgrade", "--check"], &[3], &texts));
    });
}

#[test]
fn two_hosts_are_told_that_they_have_no_failover_and_the_survivor_to_recover() {
    let [mut h1, h2] = fleet_of();
    prints(
        &h2,
        &["hosts"],
        &[0],
        &["no automatic failover: without h1"],
    );
    h1.stop();
    let texts = [
        "no majority: 0 of 1 voters answer",
        "`muster recover` on h2",
    ];
    std::thread::scope(|scope| {
        scope.spawn(|| prints(&h2, &["hosts"], &[0], &texts));
        scope.spawn(|| prints(&h2, &["status"], &[1], &texts));
        scope.spawn(|| prints(&h2, &["doctor"], &[3], &texts));
        scope.spawn(|| {
            prints(
                &h2,
                &["routes"],
                &[1],
                &["no voter answers", "`muster hosts`"],
            )
        });
    });
}

#[test]
fn a_single_host_is_told_how_to_add_another() {
    let mut alone = Host::new("h1");
    alone.start();
    prints(&alone, &["hosts"], &[0], &["no fleet", "`muster invite`"]);
    assert_eq!(alone.try_run(&["hosts", "--json"]).as_deref(), Ok("[]"));
}

#[test]
fn doctor_names_another_host_whose_clock_is_wrong_until_it_is_set() {
    let [h1, mut h2] = fleet_of();
    h2.stop();
    let clock = tempfile::NamedTempFile::new().expect("a temporary file");
    let set = |offset: &str| std::fs::write(clock.path(), offset).expect("set the clock");
    set("-1h");
    let mut up = h2.up(&[]);
    up.env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
        .env("FAKETIME_TIMESTAMP_FILE", clock.path())
        .env("FAKETIME_NO_CACHE", "1")
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .env("DONT_FAKE_MONOTONIC", "1");
    h2.process = Some(Process::spawn("h2", &mut up));
    prints(
        &h1,
        &["doctor"],
        &[3],
        &["compared with h1, h2 is 3", " s behind"],
    );
    set("+0");
    wait::until("no finding on the clock of h2", wait::LONG, || {
        let shown = h1.try_run(&["doctor"]).unwrap_or_else(|shown| shown);
        (!shown.contains("compared with"))
            .then_some(())
            .ok_or(shown)
    });
}
