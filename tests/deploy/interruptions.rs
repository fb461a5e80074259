//! `kill -9`, a second run and the loss of the store, each under requests. The simulation in `cli/changes` has Ctrl-C at each step.

use std::net::SocketAddr;

use end_to_end::process::Signal;
use end_to_end::wait;

use super::site::{Site, ends};

/// The lines with which the steps begin.
const STEPS: [&str; 5] = [
    "web: replace",
    "web: starting",
    "web: monitoring",
    "web: draining",
    "web: removing",
];

#[test]
fn a_kill_at_each_step_loses_no_request_and_the_next_run_cleans_up() {
    let site = Site::serving("nginx", "services: {}");
    site.without_loss(|| {
        for (number, step) in (2..).zip(STEPS) {
            let mut run = site.spawn(&format!("INSTANCE=v{number} START_MS=300"));
            run.wait_line(step, wait::LONG);
            run.signal(Signal::KILL);
            run.wait_exit(wait::LONG);
        }
        site.deploy("INSTANCE=last", 0, &["up to date"]);
    });
    site.await_only("last");
    site.assert_tidy(1);
}

#[test]
fn a_second_run_is_refused_and_a_killed_one_returns_the_traffic_by_itself() {
    let site = Site::serving("haproxy", "services: {}");
    let line = "INSTANCE=v2 MONITOR=10m";
    site.without_loss(|| {
        let mut first = site.spawn(line);
        first.wait_line("monitoring the", wait::LONG);
        site.deploy("INSTANCE=v3", 1, &["another `muster deploy` is updating"]);
        site.await_only("v2");
        first.kill();
        site.await_only("v1");
    });
    let unfinished = format!("the update of web in {} on h0 is unfinished", site.name);
    crate::grants::store::await_text(site.host(), "doctor", &unfinished);
    site.compose(&format!("{line} up -d"));
    site.await_only("v2");
    site.deploy(line, 0, &["web: unchanged"]);
    site.assert_tidy(1);
}

#[test]
fn without_a_majority_no_container_is_removed_or_started() {
    let mut site = Site::new();
    site.add_host(&["--without=registrator"], &[]);
    site.add_host(&["--proxy", "nginx"], &[]);
    site.begin();
    let mut voter = site.hosts.remove(0);
    site.without_loss(|| {
        let mut run = site.spawn("INSTANCE=v2 MONITOR=10m");
        run.wait_line("monitoring the", wait::LONG);
        voter.kill();
        ends(
            run,
            1,
            &["the update is unfinished", "run `muster deploy` again"],
        );
        site.deploy("INSTANCE=v3", 1, &["ask muster's store", "hint: "]);
        assert_eq!(site.containers().len(), 2);
        voter.start();
        site.host().put("/back", "1");
        site.await_only("v1");
        site.deploy("INSTANCE=v3", 0, &["undoing an unfinished update"]);
    });
    site.assert_tidy(1);
}

#[test]
fn the_old_version_stays_for_a_proxy_whose_muster_is_stopped() {
    let site = Site::serving("nginx", "services: {}");
    let mut other =
        crate::fleet::Host::new("other").with(&["--proxy=nginx", "--without=registrator"]);
    let front = SocketAddr::from((other.address, site.fronts[0].port()));
    other.flags.push(format!("--proxy-listen={front}"));
    other.join(&site.host().invite(&[]));
    // muster is up before its proxy is.
    wait::until("the other proxy", wait::LONG, || site.ask(front, "GET /"));
    let process = other.process.as_mut().expect("it runs");
    process.signal(Signal::STOP);
    // As when its lease has expired.
    site.host()
        .try_run(&["ctl", "del", "--prefix", "/muster/status/confd/other/"])
        .expect("deleted");
    let mut run = site.spawn("INSTANCE=v2");
    run.wait_line(
        "the proxy on other, whose muster does not answer",
        wait::LONG,
    );
    assert_eq!(site.containers().len(), 2);
    process.signal(Signal::CONT);
    ends(run, 0, &["up to date"]);
    other.stop();
}
