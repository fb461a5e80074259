//! A single service on a worker that may not store its holder.

use std::path::Path;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::process::{Process, Signal};
use end_to_end::{wait, web};

use crate::grants::containers::await_text;
use crate::hosts::{await_instances, hosts_in};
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
fn assert_always_up(member: &Host, watch: &Process) {
    let history = watch.lines();
    let is_gap =
        |line: &String| line == "DELETE" || (line.contains("shop-1") && line.contains("starting"));
    assert!(!history.iter().any(is_gap), "{history:#?}");
    await_instances(member, "shop.test", &["h2"]);
}

#[test]
fn a_copy_that_served_goes_on_and_a_new_one_waits_until_a_member_names_it() {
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
    engine.run("blog");
    worker.start("muster up");
    for (command, text) in [
        ("doctor", "shop in h2/shop-1 is up without a holder"),
        ("doctor", "shop in h2/shop-2 gets no connections"),
        ("services", "blog in h2/blog-3 gets no connections"),
        ("services", "`muster services blog --move-to h2/blog-3`"),
        ("explain blog.test", "with --services blog"),
        ("agents h2", "holder"),
    ] {
        await_text(&member, &format!("muster {command}"), text);
    }
    web::instances_of(member.front_end(), "blog.test", 1).unwrap_err();
    let refusal = member.try_run("muster services shop --move-to h2/shop-2");
    assert!(refusal.unwrap_err().contains("still runs in h2/shop-1"));
    assert_always_up(&member, &watch);

    member.run("muster services blog --move-to h2");
    web::instances_of(member.front_end(), "blog.test", 1).unwrap();
    member.run("muster services shop --move-to h2/shop-1");
    await_text(&member, "muster services", "shop-2 on h2 is a second copy");
    let services = member.run("muster services");
    assert_eq!(services.matches("problem:").count(), 1, "{services}");

    member.run("muster grant add app --connect wiki");
    engine.run("wiki");
    await_text(&member, "muster services", "wiki-4 gets no connections");
    let refusal = member.try_run("muster services wiki --move-to h2");
    assert!(
        refusal
            .unwrap_err()
            .contains("links do not reach wiki on h2")
    );
}

#[test]
#[ignore = "run by `make upgrade-fleet`"]
fn a_released_fleet_keeps_the_single_service_of_a_worker_that_is_upgraded_first() {
    let released = std::env::var_os("MUSTER_EARLIER").expect("the program of b24c510");
    let net = Net::new(2);
    let [mut member, mut worker] = hosts_in(&net);
    member.install(Path::new(&released));
    worker.install(Path::new(&released));
    let mut engine = PlayedEngine::start(&mut worker);
    engine.labels["muster.single"] = "true".into();
    engine.run("shop");
    let watch = start(&mut member, &mut worker, "--services shop");
    let upgrade = |host: &mut Host, line: &str| {
        host.stop(Signal::TERM);
        host.install(Path::new(MUSTER));
        host.start(line);
    };

    upgrade(&mut worker, "muster up");
    await_text(&member, "muster agents h2", "holder");
    assert_always_up(&member, &watch);
    upgrade(&mut member, UP);
    let holder = "muster ctl get /muster/overrides/single/shop";
    await_text(&member, holder, "shop-1");
    await_instances(&member, "shop.test", &["h2"]);
}
