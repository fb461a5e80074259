//! Ownership of routes for registrators that have no locks.

use std::process::Command;

use end_to_end::consul::Consul;
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

use super::MUSTER;

/// `registry` has the registrators' flags, and `records` reads the records of a service.
fn the_first_claim_survives_a_rolling_update(registry: &[&str], records: impl Fn(&str) -> String) {
    let folder = tempfile::tempdir().expect("a folder");
    let start = |node: &str, service: &str| {
        let file = folder.path().join(node);
        let text =
            format!("services: [{{name: {service}, address: 127.0.0.1, port: 1, route: a.test}}]");
        std::fs::write(&file, text).expect("written");
        let mut command = Command::new(MUSTER);
        command.args(
            "registrator --docker-host none --on-stop revoke --route-hold 5s --layout native"
                .split(' '),
        );
        command.args(["--node", node, "--services"]).arg(file);
        let agent = Process::spawn(node, command.args(registry));
        wait::until("its record", wait::LONG, || {
            records(service)
                .contains(node)
                .then_some(())
                .ok_or_else(|| agent.tail())
        });
        agent
    };
    let stop = |mut agent: Process| {
        agent.signal(Signal::TERM);
        agent.wait_exit(wait::LONG);
    };
    let waits = |service: &str| records(service).contains(r#""owned_by":"shop""#);
    let old = start("host-1", "shop");
    let _late = start("host-2", "late");
    assert!(waits("late"));
    let new = start("host-3", "shop");
    stop(old);
    assert!(waits("late") && !records("shop").contains("owned_by"));
    stop(new);
    // This claim arrives while the owner has no instance.
    let third = start("host-4", "third");
    assert!(records("third").contains("owned_by"));
    stop(third);
    wait::until("the hold to end", wait::LONG, || {
        let found = records("late");
        found.contains(r#""path":"/"}"#).then_some(()).ok_or(found)
    });
}

#[test]
fn the_first_claim_survives_a_rolling_update_in_consul() {
    let consul = Consul::start();
    let uri = format!("consulkv://{}/services", consul.address());
    the_first_claim_survives_a_rolling_update(&[&uri], |service| {
        let get = |path: String| {
            end_to_end::http::get(consul.address(), &path)
                .expect("a response")
                .body
        };
        let keys = serde_json::from_str(&get(format!("/v1/kv/services/{service}/?keys")));
        let keys: Vec<String> = keys.unwrap_or_default();
        keys.iter()
            .map(|key| get(format!("/v1/kv/{key}?raw")))
            .collect()
    });
}

#[test]
fn without_permission_to_write_locks() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let run = |line: &str| store.client().run(&Vec::from_iter(line.split(' ')));
    for line in [
        "user add root:root",
        "user grant-role root root",
        "user add agent:agent",
        "role add agent",
        "role grant-permission agent --prefix readwrite /services/",
        "role grant-permission agent --prefix read /muster/routes/",
        "user grant-role agent agent",
        "auth enable",
    ] {
        run(line);
    }
    let flags = ["--endpoints", &store.endpoint(), "--user", "agent:agent"];
    the_first_claim_survives_a_rolling_update(&flags, |service| {
        run(&format!(
            "--user root:root get --prefix /services/{service}/"
        ))
    });
}
