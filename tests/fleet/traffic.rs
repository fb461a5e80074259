//! Requests between hosts that have joined with an invitation. `relay/requests.rs` has the details.

use std::net::{SocketAddr, TcpStream};

use end_to_end::docker::{Engine, Spec};
use end_to_end::{http, port, wait, web};
use serde_json::json;

use super::Host;

/// A host with a proxy, and the proxy's HTTP address.
fn with_proxy(name: &str, proxy: &str) -> (Host, SocketAddr) {
    let plain = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let listen = format!("--proxy-listen={plain}");
    let flags = ["--without=registrator", "--proxy", proxy, &listen];
    (Host::new(name).with(&flags), plain)
}

/// Writes the record of a service on a host's loopback, with the route `localhost/NAME`.
fn register(member: &Host, name: &str, node: &str, port: u16) {
    let record = json!({"version": 1, "id": name, "instance": name, "name": name, "node": node, "address": "127.0.0.1",
        "addresses": [{"address": "127.0.0.1", "family": "ipv4"}], "port": port, "proto": "tcp", "port_name": "80",
        "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": "",
        "routes": [{"host": "localhost", "path": format!("/{name}"), "strip": true}]});
    member.put(&format!("/services/{name}/{name}"), &record.to_string());
}

#[test]
fn each_member_serves_every_hosts_instances_and_a_workers_proxy_serves_no_client() {
    let mut hosts = [
        ("h1", "nginx"),
        ("h2", "haproxy"),
        ("w1", "nginx"),
        ("w2", "haproxy"),
    ]
    .map(|(name, proxy)| with_proxy(name, proxy));
    hosts[0].0.start();
    let member = hosts[0].0.invite(&[]);
    let worker = hosts[0].0.invite(&["--worker", "--uses=2"]);
    for (at, token) in [(1, &member), (2, &worker), (3, &worker)] {
        hosts[at].0.join(token);
    }
    // The first host's store stands for a service on each host's loopback, which other hosts must not use.
    let port = hosts[0].0.endpoint.rsplit(':').next().expect("a port");
    let port: u16 = port.parse().expect("a number");
    for (Host { name, .. }, _) in &hosts {
        register(&hosts[0].0, name, name, port);
    }
    for (front, plain) in &hosts[..2] {
        for (Host { name, .. }, _) in &hosts {
            wait::until(
                &format!("{name} through {}", front.name),
                wait::LONG,
                || {
                    let response =
                        http::get_from(*plain, "localhost", &format!("/{name}/version"))?;
                    (response.status == 200).then_some(()).ok_or(response.body)
                },
            );
        }
    }
    for (_, plain) in &hosts[2..] {
        assert!(TcpStream::connect(plain).is_err());
    }
    for (host, _) in hosts.iter_mut().rev() {
        host.stop();
    }
}

#[test]
fn a_removed_host_stops_the_proxy_that_it_would_keep() {
    let ((mut h1, _), (mut h2, front)) = (with_proxy("h1", "nginx"), with_proxy("h2", "nginx"));
    h2.flags.push("--proxy-keep".to_owned());
    h1.start();
    h2.join(&h1.invite(&[]));
    wait::until("the proxy", wait::LONG, || {
        TcpStream::connect(front).map_err(|error| error.to_string())
    });
    h1.ask(&["hosts", "remove", "h2"]);
    h2.ends_as_removed();
    assert!(TcpStream::connect(front).is_err());
    h1.stop();
}

#[test]
fn a_worker_among_current_members_names_the_bridge_of_its_containers() {
    let [h1] = super::fleet_of();
    let mut worker = Host::new("w").with(&["--proxy=nginx", "--internal"]);
    worker.join(&h1.invite(&["--worker"]));
    let service = format!("service-{}", port::free());
    let _container = web::start_with(&Engine::of_machine(), &Spec::web(&service));
    let record = ["ctl", "get", "--prefix", &format!("/services/{service}/")];
    super::commands::prints(&h1, &record, &[0], &[r#""origin":{"bridge":"#]);
    worker.stop();
}
