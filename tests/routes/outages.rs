//! A route stays held while its registrator has no store, and after all hosts have booted.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, wait};

use super::{MUSTER, echo, prints};

/// Waits for a status on both routes. Fails on 404, and if the wider route answers.
#[track_caller]
fn becomes(proxy: SocketAddr, status: u16) {
    let probe = || {
        for (host, path) in [("a.test", "/api"), ("b.test", "/")] {
            let response = http::get_from(proxy, host, path)?;
            assert!(
                response.status != 404 && !response.body.starts_with("wide"),
                "{response:?}"
            );
            if response.status != status {
                return Err(format!("{response:?}"));
            }
        }
        Ok(())
    };
    wait::until(&format!("status {status}"), wait::LONG, probe);
}

fn routes_stay_held(program: &str) {
    let (mut store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    let endpoint = store.endpoint();
    // The registrator reaches the store through a gateway, which the test ends.
    let through = format!("127.0.0.1:{}", port::free());
    let start_gateway = || {
        let mut command = Command::new(MUSTER);
        command.args(["store", "gateway", "start", "--listen-addr", &through]);
        command.args(["--retry-delay", "100ms"]);
        Process::spawn("gateway", command.args(["--endpoints", &endpoint]))
    };
    let mut gateway = start_gateway();
    let port = echo::service("api");
    let text = format!(
        "services: [{{name: api, address: 127.0.0.1, port: {port}, route: 'a.test/api,b.test'}}]"
    );
    let mut registrator =
        Agent::registrator_of_file(MUSTER, confdir.path(), &format!("http://{through}"), &text)
            .with(&["--ttl", "5", "--resync", "1s"])
            .started();
    echo::register(&endpoint, "wide", echo::service("wide"), &["a.test/"]);
    prints(
        &endpoint,
        &["ctl", "get", "--prefix", "/muster/routes/"],
        0,
        &["a.test/api {", "b.test/ {"],
    );
    let proxy = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let flags = ["--proxy", program, "--proxy-listen", &proxy.to_string()];
    let mut confd = Agent::confd(MUSTER, confdir.path(), &endpoint)
        .with(&flags)
        .started();
    becomes(proxy, 200);

    gateway.kill();
    becomes(proxy, 503);
    let _gateway = start_gateway();
    becomes(proxy, 200);

    // The store and the front end return long before the containers.
    registrator.kill();
    store.kill();
    confd.stop();
    store.restart();
    confd.start();
    becomes(proxy, 503);
    // The registrator is ready before its containers are.
    let services = confdir.path().join("services.yaml");
    std::fs::write(&services, "services: []").expect("written");
    registrator.start();
    prints(&endpoint, &["agents"], 0, &["registrator"]);
    wait::stays("the hold", Duration::from_secs(1), || {
        becomes(proxy, 503);
        Ok(())
    });
    std::fs::write(&services, text).expect("written");
    becomes(proxy, 200);
    confd.stop();
}

#[test]
fn nginx_holds_routes_through_a_lost_store_and_a_boot_of_all_hosts() {
    routes_stay_held("nginx");
}

#[test]
fn haproxy_holds_routes_through_a_lost_store_and_a_boot_of_all_hosts() {
    routes_stay_held("haproxy");
}
