//! Requests between hosts that have joined with an invitation. `routes/hop.rs` has the details of the hop.

use std::net::{SocketAddr, TcpStream};

use end_to_end::{http, port, wait};
use serde_json::json;

use super::Host;

/// A host with a proxy, and the proxy's HTTP address.
fn with_proxy(name: &str, proxy: &str) -> (Host, SocketAddr) {
    let plain = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let listen = format!("--proxy-listen={plain}");
    let flags = ["--without=registrator", "--proxy", proxy, &listen];
    (Host::new(name).with(&flags), plain)
}

#[test]
fn each_member_serves_every_hosts_instances_and_a_worker_only_its_hop_port() {
    let mut hosts = [
        ("h1", "nginx"),
        ("h2", "haproxy"),
        ("w1", "nginx"),
        ("w2", "haproxy"),
    ]
    .map(|(name, proxy)| with_proxy(name, proxy));
    hosts[0].0.start();
    let member = hosts[0].0.invite(&[]);
    let worker = hosts[0].0.invite(&["--worker"]);
    for (at, token) in [(1, &member), (2, &worker), (3, &worker)] {
        hosts[at].0.join(token);
    }
    // The first host's store stands for a service on each host's loopback, which other hosts must not use.
    let port = hosts[0].0.endpoint.rsplit(':').next().expect("a port");
    let port: u16 = port.parse().expect("a number");
    for (Host { name, .. }, _) in &hosts {
        let record = json!({"version": 1, "id": name, "instance": name, "name": name, "node": name, "address": "127.0.0.1",
            "addresses": [{"address": "127.0.0.1", "family": "ipv4"}], "port": port, "proto": "tcp", "port_name": "80",
            "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": "",
            "routes": [{"host": "localhost", "path": format!("/{name}"), "strip": true}]});
        let key = format!("/services/{name}/{name}");
        hosts[0].0.put(&key, &record.to_string());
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
