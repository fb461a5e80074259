//! Which of a container's own addresses is registered, and whether one is at all.

use std::collections::BTreeSet;

use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::process::Signal;
use end_to_end::wait;
use serde_json::{Value, json};

use super::hosts_in;
use crate::grants::containers::await_text;

/// Gives the host an engine with the bridge `front`, and a network `back` that precedes it.
fn engine(host: &mut Host, driver: &str, options: &Value) -> FakeEngine {
    let engine = FakeEngine::start();
    engine.report_name(&host.name);
    engine.report_networks(json!([
        {"Name": "back", "Driver": driver, "Options": options},
        {"Name": "front", "Driver": "bridge", "Options": null},
    ]));
    host.engine = engine.address();
    engine
}

/// The container is 10.9.0.N on `back`, and 172.17.0.N on `front`.
fn run(engine: &FakeEngine, number: u8, name: &str, is_routed: bool) {
    let (id, address) = (
        format!("{number:02x}").repeat(32),
        format!("172.17.0.{number}"),
    );
    let mut container = fake_engine::container(&id, name, &address, None);
    container["NetworkSettings"]["Networks"]["back"] =
        json!({"IPAddress": format!("10.9.0.{number}")});
    container["Config"]["Labels"] = json!({"muster.name": name});
    if is_routed {
        container["Config"]["Labels"]["muster.route"] = format!("{name}.test").into();
    }
    engine.put(container);
    engine.emit_action("start", &id);
}

/// Waits until any client of the store reads exactly these records, and `plan` agrees with the agent.
#[track_caller]
fn await_records(host: &Host, expected: &[&str]) {
    let expected = BTreeSet::from_iter(expected.iter().map(|&one| one.to_owned()));
    wait::until(&format!("{expected:?}"), wait::LONG, || {
        let values = host.try_run("muster ctl get --prefix /services/ --print-value-only")?;
        let records = values.lines().flat_map(serde_json::from_str::<Value>);
        let line = |one: Value| format!("{} {}", one["name"], one["address"]).replace('"', "");
        let found = BTreeSet::from_iter(records.map(line));
        (found == expected)
            .then_some(())
            .ok_or(format!("{found:?}"))?;
        host.try_run("muster registrator plan")
    });
}

#[test]
fn a_bridge_replaces_macvlan_only_once_a_proxy_runs_on_the_host() {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let engine = engine(&mut host, "macvlan", &json!({}));
    run(&engine, 2, "shop", true);
    host.start("muster up --without registrator");
    let _registrator = host.spawn("muster registrator --internal");
    await_records(&host, &["shop 10.9.0.2"]);
    let mut confd = host.spawn("muster confd --proxy nginx --state-dir state");
    await_records(&host, &["shop 172.17.0.2"]);
    confd.signal(Signal::TERM);
    confd.wait_exit(wait::LONG);
}

#[test]
fn a_proxy_in_a_container_of_the_host_gets_the_bridge_too() {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let engine = engine(&mut host, "macvlan", &json!({}));
    run(&engine, 2, "shop", true);
    host.start("muster up --without registrator");
    let _registrator = host.spawn("muster registrator --internal");
    // The name that it has in the container 3, which does not run here yet.
    let mut confd =
        host.spawn("muster confd --proxy nginx --state-dir state --status-name 030303030303");
    wait::until("the proxy's status", wait::LONG, || {
        host.try_run("muster agents | grep 030303030303")
    });
    await_records(&host, &["shop 10.9.0.2"]);
    run(&engine, 3, "proxy", false);
    await_records(&host, &["shop 172.17.0.2", "proxy 10.9.0.3"]);
    confd.signal(Signal::TERM);
    confd.wait_exit(wait::LONG);
}

#[test]
fn a_proxy_whose_container_has_a_host_name_of_its_own_gets_the_bridge() {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let engine = engine(&mut host, "macvlan", &json!({}));
    run(&engine, 2, "shop", true);
    let id = "03".repeat(32);
    let mut proxy = fake_engine::container(&id, "proxy", "172.17.0.3", None);
    proxy["Config"]["Hostname"] = "edge".into();
    proxy["Config"]["Labels"] = json!({"muster.enable": "false"});
    engine.put(proxy);
    host.start("muster up --without registrator");
    let _registrator = host.spawn("muster registrator --internal");
    await_records(&host, &["shop 10.9.0.2"]);
    let mut confd = host.spawn("muster confd --proxy nginx --state-dir state --status-name edge");
    await_records(&host, &["shop 172.17.0.2"]);
    confd.signal(Signal::TERM);
    confd.wait_exit(wait::LONG);
}

#[test]
fn a_registrator_that_may_not_look_for_a_proxy_keeps_the_bridge_and_says_so() {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let engine = engine(&mut host, "macvlan", &json!({}));
    run(&engine, 2, "shop", true);
    let _store = host.spawn("muster store --data-dir data");
    wait::until("the store", wait::LONG, || host.try_run("muster ctl get a"));
    for line in [
        "role add r",
        "user add r:secret",
        "user grant-role r r",
        "role grant-permission r readwrite /services/ --prefix",
        "role grant-permission r readwrite /muster/a /muster/s",
        "user add root:secret",
        "auth enable",
    ] {
        host.run(&format!("muster ctl {line}"));
    }
    let mut registrator = host.spawn("muster registrator --internal --user r:secret");
    registrator.wait_line("is registered on its bridge", wait::LONG);
    wait::until("the bridge's address", wait::LONG, || {
        host.try_run("muster services --user r:secret | grep 172.17.0.2")
    });
}

#[test]
fn a_bridge_without_an_address_of_the_host_gets_no_route() {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let options = json!({"com.docker.network.bridge.gateway_mode_ipv4": "isolated"});
    let engine = engine(&mut host, "bridge", &options);
    run(&engine, 2, "shop", true);
    run(&engine, 3, "db", false);
    host.start("muster up --proxy");
    await_records(&host, &["shop 172.17.0.2", "db 10.9.0.3"]);
}

#[test]
fn names_and_the_label_for_prometheus_reach_unpublished_containers_and_a_list_of_all_does_not() {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let engine = engine(&mut host, "bridge", &json!({}));
    run(&engine, 2, "cache", false);
    for (number, name, labels) in [
        (3, "db", json!({})),
        (4, "api", json!({"muster.meta.metrics_path": "/stats"})),
    ] {
        let id = format!("{number:02x}").repeat(32);
        let mut container = fake_engine::container(&id, name, &format!("172.17.0.{number}"), None);
        container["Config"]["Labels"] = labels;
        container["Config"]["Image"] = name.into();
        engine.put(container);
    }
    let shipped = end_to_end::programs::source().join("templates/prometheus/targets.json.tera");
    let list = |arguments: &str| {
        format!(
            "{{% for instance in services({arguments}) %}}{{{{ instance.address }}}} {{% endfor %}}."
        )
    };
    host.run("mkdir -p own/conf.d own/templates");
    for (name, template) in [
        ("named", list("name='cache'") + &list("name='db'")),
        ("all", list("")),
        ("targets", std::fs::read_to_string(shipped).unwrap()),
    ] {
        let (own, folder) = (host.folder().join("own"), host.folder().display());
        let resource = format!("{{src: {name}.tera, dest: {folder}/{name}, keys: [/services/]}}");
        std::fs::write(own.join(format!("conf.d/{name}.yaml")), resource).unwrap();
        std::fs::write(own.join(format!("templates/{name}.tera")), template).unwrap();
    }
    host.start("muster up --confdir own");
    await_text(&host, "cat named", "10.9.0.2 .172.17.0.3 .");
    let note = "but this host's templates and DNS queries for db get it";
    host.muster().wait_line(note, wait::LONG);
    await_text(&host, "cat targets", "172.17.0.4");
    let targets: Value = serde_json::from_str(&host.run("cat targets")).unwrap();
    let labels = &targets[0]["labels"];
    assert_eq!(
        (
            targets.as_array().unwrap().len(),
            &labels["__metrics_path__"]
        ),
        (1, &json!("/stats"))
    );
    assert!(
        labels["instance"].as_str().unwrap().starts_with("h1-"),
        "{labels}"
    );
    assert_eq!(host.run("cat all"), ".");

    host.stop(Signal::TERM);
    run(&engine, 5, "queue", false);
    host.start("muster up --confdir own --dns=127.0.0.1:5353");
    await_text(
        &host,
        "dig +short -p 5353 @127.0.0.1 queue.muster.internal",
        "10.9.0.5",
    );
    assert_eq!(host.run("cat all"), ".");
}

/// It cannot be rendered without a record of `cache`.
fn write_own_template(host: &Host) {
    let folder = host.folder();
    let resource = format!(
        "{{src: a.yaml, dest: {}/out, keys: [/services/], reach: fleet, engine: tera}}",
        folder.display()
    );
    let template = "{% set all = services(name='cache') %}{{ all[0].hostport }}";
    for (name, text) in [("conf.d", &*resource), ("templates", template)] {
        std::fs::create_dir_all(folder.join("own").join(name)).unwrap();
        std::fs::write(folder.join("own").join(name).join("a.yaml"), text).unwrap();
    }
}

#[test]
fn a_template_that_runs_once_makes_a_member_register_its_unpublished_ports() {
    let net = Net::new(2);
    let [mut front, mut member] = hosts_in(&net);
    let engine = engine(&mut member, "bridge", &json!({}));
    run(&engine, 2, "cache", false);
    run(&engine, 4, "shop", true);
    front.start("muster up --without registrator");
    front.muster().wait_line("muster is up", wait::LONG);
    member.start(&format!(
        "muster up --join {}",
        front.run("muster invite --quiet")
    ));
    await_records(&member, &["shop 10.9.0.4"]);
    write_own_template(&front);
    // On a busy machine, the first run may be too early.
    let _ = front.try_run("muster confd --confdir own --onetime");
    await_records(&member, &["shop 10.9.0.4", "cache 10.9.0.2"]);
    front.run("muster confd --confdir own --onetime");
}

#[test]
fn a_member_registers_an_unpublished_port_only_for_a_route_a_grant_or_a_template() {
    let net = Net::new(2);
    let [mut front, mut member] = hosts_in(&net);
    let engine = engine(&mut member, "bridge", &json!({}));
    run(&engine, 2, "cache", false);
    run(&engine, 3, "db", false);
    front.start("muster up --proxy --without registrator");
    front.muster().wait_line("muster is up", wait::LONG);
    let token = front.run("muster invite --quiet");
    member.start(&format!("muster up --join {token}"));
    run(&engine, 4, "shop", true);
    await_records(&member, &["shop 10.9.0.4"]);
    let all = ["shop 10.9.0.4", "db 10.9.0.3", "cache 10.9.0.2"];
    front.run("muster grant add app --connect db");
    await_records(&member, &all);

    front.run("muster grant remove app");
    wait::until("the end of the grant", wait::LONG, || {
        let keys = front.run("muster ctl get --prefix --keys-only /muster/grants/");
        keys.is_empty().then_some(()).ok_or(keys)
    });
    member.stop(Signal::TERM);
    member.start("muster up");
    await_records(&member, &["shop 10.9.0.4"]);

    write_own_template(&front);
    let mut confd = front.spawn("muster confd --confdir own");
    await_records(&member, &all);

    // A confd that runs once has no status, and its listeners stand in for that.
    confd.signal(Signal::TERM);
    confd.wait_exit(wait::LONG);
    front.run("muster confd --confdir own --onetime");
    front.run("rm /var/lib/muster/relay/template");
    wait::until("the front end's report", wait::LONG, || {
        front.try_run("muster ctl get /muster/grants/usage/h1 | grep template")
    });
    member.stop(Signal::TERM);
    member.start("muster up");
    run(&engine, 5, "queue", false);
    await_records(&member, &[&all[..], &["queue 10.9.0.5"]].concat());
}
