//! A single service whose registrator cannot store its holder.

use std::path::Path;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::process::{Process, Signal};
use end_to_end::wait;

use crate::grants::containers::await_text;
use crate::hosts::{await_instances, await_status, hosts_in};
use crate::routes::MUSTER;

const UP: &str = "muster up --proxy --proxy-keep";

/// Returns a watch of the records once the worker serves `shop`.
fn start(member: &mut Host, worker: &mut Host, limits: &str) -> Process {
    member.start(UP);
    member.muster().wait_line("muster is up", wait::LONG);
    let token = member.run(&format!("muster invite --quiet --worker {limits}"));
    worker.start(&format!("muster up --join {token}"));
    await_instances(member, "shop.test", &["h2"]);
    let mut watch = member.spawn("muster ctl watch --prefix /services/shop/ --rev 1");
    watch.wait_line(r#""state":"up""#, wait::LONG);
    watch
}

#[track_caller]
fn assert_always_up(member: &Host, history: &[String]) {
    let is_gap =
        |line: &String| line == "DELETE" || (line.contains("shop-1") && line.contains("starting"));
    assert!(!history.iter().any(is_gap), "{history:#?}");
    await_instances(member, "shop.test", &["h2"]);
}

/// Stops muster and ends the lease of its records, as a long outage does.
fn expire(member: &Host, worker: &mut Host) {
    worker.stop(Signal::TERM);
    let name = &worker.name;
    let listed = member.run(&format!(
        "muster ctl get --prefix /services/shop/{name}- -w json"
    ));
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    let lease = listed["kvs"][0]["lease"].as_i64().unwrap();
    member.run(&format!("muster ctl lease revoke {lease:x}"));
    let keys = member.run("muster ctl get --prefix --keys-only /services/");
    assert!(!keys.contains(&format!("/{name}")), "{keys}");
}

pub(super) fn engine_with_label(host: &mut Host) -> PlayedEngine {
    let mut engine = PlayedEngine::start(host);
    engine.labels["muster.single"] = "true".into();
    engine
}

#[test]
fn a_copy_that_served_keeps_its_service_through_an_outage() {
    let net = Net::new(2);
    let [mut member, mut worker] = hosts_in(&net);
    let mut engine = PlayedEngine::start(&mut worker);
    engine.run("shop");
    let watch = start(&mut member, &mut worker, "");

    // As in an upgrade from a release that ignores the label.
    worker.stop(Signal::TERM);
    engine.labels["muster.single"] = "true".into();
    engine.restart("shop", 1);
    engine.run("shop");
    worker.start("muster up");
    await_text(&member, "muster doctor", "shop-2 gets no connections");
    assert_always_up(&member, &watch.lines());

    expire(&member, &mut worker);
    await_status(&member, "shop.test", 503);
    worker.start("muster up");
    await_instances(&member, "shop.test", &["h2"]);
    for (command, text) in [
        ("doctor", "shop in h2/shop-1 has only a reservation"),
        ("services", "shop in h2/shop-2 gets no connections"),
        ("services", "`muster services shop --move-to h2/shop-1`"),
        ("agents h2", "holder"),
    ] {
        await_text(&member, &format!("muster {command}"), text);
    }
    let refusal = member.try_run("muster services shop --move-to h2/shop-2");
    assert!(refusal.unwrap_err().contains("still runs in h2/shop-1"));

    member.run("muster services shop --move-to h2/shop-1");
    await_text(&member, "muster services", "shop-2 on h2 is a second copy");
    let services = member.run("muster services");
    assert_eq!(services.matches("problem:").count(), 1, "{services}");
    let keys = member.run("muster ctl get --prefix --keys-only /muster/overrides/");
    assert_eq!(keys.trim(), "/muster/overrides/single/shop");

    member.run("muster grant add app --connect wiki");
    engine.run("wiki");
    await_instances(&member, "wiki.test", &["h2"]);
    let refusal = member.try_run("muster services wiki --move-to h2");
    assert!(
        refusal
            .unwrap_err()
            .contains("links do not reach wiki on h2")
    );
}

#[test]
fn a_reservation_keeps_later_copies_out_while_its_host_is_down() {
    let net = Net::new(3);
    let [mut member, mut first, mut second] = hosts_in(&net);
    let mut engines = [&mut member, &mut first, &mut second].map(engine_with_label);
    engines[1].run("shop");
    engines[1].run("blog");
    start(&mut member, &mut first, "");
    await_instances(&member, "blog.test", &["h2"]);
    expire(&member, &mut first);

    engines[0].run("blog");
    await_text(&member, "muster services", "reserved for h2/blog-2");
    engines[2].run("shop");
    let token = member.run("muster invite --quiet --worker");
    second.start(&format!("muster up --join {token}"));
    let explain = "muster explain shop.test";
    await_text(&member, explain, "reserved for h2/shop-1");
    let trace = member.try_run(&format!("{explain} >&2")).unwrap_err();
    assert!(!trace.contains("its check has not passed"), "{trace}");
    await_status(&member, "shop.test", 503);
    first.start("muster up");
    await_instances(&member, "shop.test", &["h2"]);
    await_instances(&member, "blog.test", &["h2"]);

    expire(&member, &mut first);
    member.run("muster services shop --forget-holder");
    await_instances(&member, "shop.test", &["h3"]);
    member.run("muster services blog --forget-holder");
    await_instances(&member, "blog.test", &["h1"]);
}

#[test]
fn a_reservation_takes_nothing_from_a_copy_without_the_label_or_with_links() {
    let net = Net::new(2);
    let [mut member, mut worker] = hosts_in(&net);
    let mut plain = PlayedEngine::start(&mut member);
    let mut labelled = engine_with_label(&mut worker);
    labelled.run("shop");
    start(&mut member, &mut worker, "");
    plain.run("shop");
    await_instances(&member, "shop.test", &["h1", "h2"]);
    await_text(&member, "muster doctor", "are up: h1/shop-1, h2/shop-1");

    plain.run("blog");
    await_instances(&member, "blog.test", &["h1"]);
    labelled.run("blog");
    await_text(&member, "muster services", "reserved for h1/blog-2");
    await_instances(&member, "blog.test", &["h1"]);

    // Nor does a labelled copy on a member make the worker the holder.
    plain.labels["muster.single"] = "true".into();
    plain.run("shop");
    await_text(&member, "muster services", "h1/shop-3 gets no connections");
    await_instances(&member, "shop.test", &["h1", "h2"]);
    let refusal = member.try_run("muster services shop --move-to h1/shop-1");
    assert!(refusal.unwrap_err().contains("still runs in h2/shop-1"));

    // Links do not reach this worker, so its copy keeps out none that they need.
    member.run("muster grant add app --connect wiki");
    labelled.run("wiki");
    await_instances(&member, "wiki.test", &["h2"]);
    plain.run("wiki");
    await_instances(&member, "wiki.test", &["h1", "h2"]);
}

#[test]
fn a_registrator_that_can_store_no_holder_gives_no_copy_connections() {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let mut engine = engine_with_label(&mut host);
    engine.run("shop");
    // At the default cost, a login takes seconds on a busy machine, and its timeout would be the first warning.
    let _store = host.spawn("muster store --bcrypt-cost 4");
    await_text(&host, "muster ctl put ready yes", "OK");
    for line in [
        "user add root:word",
        "user grant-role root root",
        "role add agent",
        "role grant-permission agent readwrite --prefix /services/",
        "role grant-permission agent readwrite --prefix /muster/agents/",
        "role grant-permission agent write --prefix /muster/overrides/",
        "user add agent:word",
        "user grant-role agent agent",
        "auth enable",
    ] {
        host.run(&format!("muster ctl {line}"));
    }
    engine.labels = serde_json::json!({});
    engine.run("blog");
    for (node, flags, reason) in [
        ("a", "--user agent:word", "permission denied"),
        (
            "b",
            "--user root:word --layout registrator",
            "native layout",
        ),
    ] {
        let mut agent = host.spawn(&format!(
            "muster registrator --internal --node {node} {flags}"
        ));
        let warning = agent.wait_line("cannot store the holder", wait::LONG);
        assert!(warning.contains(reason), "{warning}");
        let get = "muster ctl --user root:word get --prefix";
        await_text(&host, &format!("{get} /services/blog/{node}"), "blog-2");
        if node == "b" {
            await_text(
                &host,
                "muster agents --user root:word b",
                "gets no connections",
            );
        }
        let records = host.run(&format!("{get} /services/shop/"));
        assert!(
            !records.contains(r#""state":"up""#) && !records.contains("b:shop-1"),
            "{records}"
        );
    }
}

#[test]
fn a_released_fleet_keeps_the_single_service_of_a_worker_that_is_upgraded_first() {
    let released = std::env::var_os("MUSTER_EARLIER").expect("the last release's binary");
    let net = Net::new(2);
    let [mut member, mut worker] = hosts_in(&net);
    member.install(Path::new(&released));
    worker.install(Path::new(&released));
    let mut engine = engine_with_label(&mut worker);
    engine.run("shop");
    let watch = start(&mut member, &mut worker, "--services shop");
    // The record was `starting` until the worker had its reservation.
    let before = watch.lines().len();
    let upgrade = |host: &mut Host, line: &str| {
        host.stop(Signal::TERM);
        host.install(Path::new(MUSTER));
        host.start(line);
    };

    // Both binaries have the same version number until the next release raises it, so the status is known by its start.
    let started = || {
        let statuses = member.try_run("muster ctl get --prefix /muster/status/registrator/")?;
        let status = (statuses.lines())
            .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
            .find(|status| status["node"] == "h2");
        status.map(|status| status["since"].clone()).ok_or(statuses)
    };
    let first_start = wait::until("the worker's status", wait::LONG, started);
    upgrade(&mut worker, "muster up");
    wait::until("the status of the new process", wait::LONG, || {
        let start = started()?;
        (start != first_start)
            .then_some(())
            .ok_or(start.to_string())
    });
    assert_always_up(&member, &watch.lines()[before..]);
    expire(&member, &mut worker);
    await_status(&member, "shop.test", 503);
    worker.start("muster up");
    await_instances(&member, "shop.test", &["h2"]);
    upgrade(&mut member, UP);
    let holder = "muster ctl get /muster/overrides/single/shop";
    await_text(&member, holder, "shop-1");
    await_instances(&member, "shop.test", &["h2"]);
}
