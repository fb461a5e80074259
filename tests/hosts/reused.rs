//! A real engine gives the address of a removed container to a protected one, while clients keep asking for the old route.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use end_to_end::docker::Spec;
use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;
use end_to_end::process::Signal;
use end_to_end::{http, wait};

use super::{await_instances, await_status, hosts_in};

/// Longer than a proxy tries to connect.
const RETRIES: std::time::Duration = std::time::Duration::from_secs(2);

/// Ends the clients' loops, also after a failed assertion.
pub(super) struct EndOnDrop<'a>(pub(super) &'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

fn no_request_reaches_the_next_container(proxy: &str) {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let own = OwnEngine::start_on(&mut host);
    let engine = own.engine();
    engine.build_web_image().unwrap();
    let spec = |service: &str, instance: &str| {
        let spec = Spec::web(service).label("muster.route", &format!("{service}.test"));
        spec.option(&format!("--hostname={instance}"))
    };
    let shop = |instance| engine.start(&spec("shop", instance).label("muster.route.sticky", "at"));
    let _stays = shop("stays");
    let up = format!("muster up --proxy {proxy} --proxy-keep");
    host.start(&up);
    for signal in [Signal::STOP, Signal::TERM] {
        let ending = [engine.start(&spec("pub", "pub")), shop("goes")];
        await_instances(&host, "pub.test", &["pub"]);
        await_instances(&host, "shop.test", &["goes", "stays"]);
        match signal == Signal::STOP {
            true => host.muster().signal(signal),
            false => host.stop(signal),
        }
        let (front_end, is_over) = (host.front_end(), AtomicBool::new(false));
        let ask = |route: &str| {
            let mut bodies = Vec::new();
            while !is_over.load(SeqCst) {
                bodies.extend(http::get_from(front_end, route, "/").map(|one| one.body));
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
            bodies
        };
        let (bodies, _vaults) = std::thread::scope(|scope| {
            let end = EndOnDrop(&is_over);
            let clients = ["pub.test", "shop.test"].map(|route| scope.spawn(|| ask(route)));
            let vaults = ending.map(|container| {
                let address = container.address();
                drop(container);
                let vault = spec("vault", "vault").label("muster.route.allow", "192.0.2.1");
                let vault = engine.start(&vault);
                assert_eq!(vault.address(), address);
                vault
            });
            wait::stays("the old route to fail", RETRIES, || {
                let response = http::get_from(front_end, "pub.test", "/")?;
                (response.status >= 502).then_some(()).ok_or(response.body)
            });
            drop(end);
            (clients.map(|client| client.join().unwrap()), vaults)
        });
        let leaked = bodies.iter().flatten().filter(|one| one.contains("vault"));
        assert_eq!(leaked.count(), 0, "{signal:?}");
        await_instances(&host, "shop.test", &["stays"]);

        match signal == Signal::STOP {
            true => host.muster().signal(Signal::CONT),
            false => host.start(&up),
        }
        await_status(&host, "vault.test", 403);
    }
}

#[test]
fn nginx_sends_no_request_to_a_reused_address_while_muster_is_paused_or_stopped() {
    no_request_reaches_the_next_container("nginx");
}

#[test]
fn haproxy_sends_no_request_to_a_reused_address_while_muster_is_paused_or_stopped() {
    no_request_reaches_the_next_container("haproxy");
}
