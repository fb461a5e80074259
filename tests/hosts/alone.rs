//! A front end whose store has no majority, on a real engine.

use end_to_end::docker::Spec;
use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;

use super::{await_instances, await_status, hosts_in, start_pair};

#[test]
fn a_front_end_without_a_majority_serves_its_restarted_containers_with_their_protections() {
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let own = OwnEngine::start_on(&mut hosts[1]);
    let engine = own.engine();
    engine.build_web_image().unwrap();
    start_pair(&mut hosts, "--proxy nginx");
    let [voter, survivor] = &mut hosts;
    let policies = "policies: {office: {allow: [192.0.2.0/24]}, open: {compress: true}}";
    std::fs::write(voter.folder().join("policies.yaml"), policies).unwrap();
    voter.run("muster policy apply policies.yaml");
    let spec = |service: &str, instance: &str| {
        let spec = Spec::web(service).label("muster.route", &format!("{service}.test"));
        spec.option(&format!("--hostname={instance}"))
    };
    let web = engine.start(&spec("web", "first").label("muster.route.policy", "open"));
    let office = engine.start(&spec("office", "office").label("muster.route.policy", "office"));
    let shop = engine.start(&spec("shop", "old"));
    let assert_served = |host: &_, shop: &str| {
        await_instances(host, "web.test", &["first"]);
        await_instances(host, "shop.test", &[shop]);
        await_status(host, "office.test", 403);
    };
    assert_served(survivor, "old");

    voter.crash();
    engine.run(&["stop", web.id(), office.id()]).unwrap();
    drop(shop);
    await_status(survivor, "web.test", 503);
    // It takes the address that `web` had.
    let _stranger = engine.start(&spec("new", "stranger"));
    engine.run(&["start", web.id(), office.id()]).unwrap();
    let shop = engine.start(&spec("shop", "recreated"));
    assert_served(survivor, "recreated");
    await_status(survivor, "new.test", 404);

    // A power cut, after which the policies cannot be read.
    survivor.crash();
    engine
        .run(&["restart", web.id(), office.id(), shop.id()])
        .unwrap();
    survivor.start("muster up --proxy nginx");
    assert_served(survivor, "recreated");
    await_status(survivor, "new.test", 404);

    voter.start("muster up --proxy nginx");
    await_instances(survivor, "new.test", &["stranger"]);
    assert_served(voter, "recreated");
}
