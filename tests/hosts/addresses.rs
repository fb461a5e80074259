//! A fleet whose addresses were given with `--fleet-address`.

use std::net::Ipv4Addr;

use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::process::Signal;
use end_to_end::wait;
use serde_json::json;

use super::{await_instances, hosts_in};

/// Waits until a command prints this text, whatever its status.
#[track_caller]
fn await_output(host: &Host, line: &str, text: &str) -> String {
    wait::until(&format!("{line} to print {text}"), wait::LONG, || {
        let shown = host.try_run(line).unwrap_or_else(|shown| shown);
        shown.contains(text).then(|| shown.clone()).ok_or(shown)
    })
}

#[test]
fn a_member_registers_its_address_in_the_fleet_instead_of_the_default_routes() {
    const PRIVATE: &str = "192.168.77.1";
    let net = Net::new(1);
    let [mut h1]: [Host; 1] = hosts_in(&net);
    h1.run(&format!("ip address add {PRIVATE}/24 dev eth0"));
    let (engine, public) = (FakeEngine::start(), h1.address.to_string());
    engine.report_name("h1");
    h1.engine = engine.address();
    for (digit, name, bound) in [("a", "any", "0.0.0.0"), ("b", "bound", &public)] {
        let mut container = fake_engine::container(&digit.repeat(64), name, "172.17.0.2", None);
        container["Config"]["Labels"] = json!({"muster.name": name, "muster.source": "host"});
        container["NetworkSettings"]["Ports"] =
            json!({"80/tcp": [{"HostIp": bound, "HostPort": "8000"}]});
        engine.put(container);
    }
    let up = "env MUSTER_DNS_FORWARD=off muster up --proxy --dns=127.0.0.1";
    let await_addresses = |host: &Host, own: &str| {
        for (name, expected) in [("h1.node", own), ("any", own), ("bound", &public)] {
            let line = format!("dig +short +tries=1 @127.0.0.1 {name}.muster.internal");
            assert_eq!(await_output(host, &line, expected), expected);
        }
        host.run("muster registrator plan");
    };
    h1.start(up);
    await_addresses(&h1, &public);
    h1.run(&format!("muster invite --fleet-address {PRIVATE}"));
    await_addresses(&h1, PRIVATE);
    h1.stop(Signal::TERM);
    h1.start(up);
    await_addresses(&h1, PRIVATE);
}

#[test]
fn a_restore_at_another_address_names_the_flag_that_brings_the_others_back() {
    let net = Net::new(2);
    let [mut h1, mut worker]: [Host; 2] = hosts_in(&net);
    let mut engine = PlayedEngine::start(&mut worker);
    engine.run("shop");
    h1.start("muster up --proxy");
    h1.muster().wait_line("muster is up", wait::LONG);
    let old = h1.address;
    let token = h1.run(&format!("muster invite -q --worker --fleet-address {old}"));
    worker.start(&format!("muster up --proxy --join {token}"));
    await_instances(&h1, "shop.test", &["h2"]);
    h1.run("muster ctl snapshot save store.db");
    h1.stop(Signal::TERM);

    let new = Ipv4Addr::from(u32::from(old) + 100);
    h1.change_address(new);
    let restored = h1.run("muster recover --yes --from store.db");
    let notice = format!("saved address, {old}");
    assert!(
        restored.contains(&notice) && restored.contains("--fleet-address"),
        "{restored}"
    );
    h1.start("muster up --proxy");
    let problem = format!("does not have the address {old}");
    h1.muster().wait_line(&problem, wait::LONG);
    assert!(await_output(&h1, "muster hosts", &problem).contains("--fleet-address"));
    let found = await_output(&h1, "muster doctor", &problem);
    assert!(!found.contains("open TCP port"), "{found}");

    h1.stop(Signal::TERM);
    h1.start(&format!("muster up --proxy --fleet-address {new}"));
    engine.run("later");
    await_instances(&h1, "later.test", &["h2"]);
    assert!(!h1.run("muster hosts").contains(&problem));
}
