//! Requests between hosts that have joined with an invitation. `routes/hop.rs` has the details of the hop.

use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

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

/// Writes the record of a service on a host's loopback, with the route `localhost/NAME`.
fn register(member: &Host, name: &str, node: &str, port: u16) {
    let record = json!({"version": 1, "id": name, "instance": name, "name": name, "node": node, "address": "127.0.0.1",
        "addresses": [{"address": "127.0.0.1", "family": "ipv4"}], "port": port, "proto": "tcp", "port_name": "80",
        "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": "",
        "routes": [{"host": "localhost", "path": format!("/{name}"), "strip": true}]});
    member.put(&format!("/services/{name}/{name}"), &record.to_string());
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

/// A POST is never repeated, so it must not meet a connection that a reload closes.
fn posts_survive_reloads(near: &str, far: &str) {
    let ((mut h1, front), (mut h2, _)) = (with_proxy("h1", near), with_proxy("h2", far));
    h1.start();
    h2.join(&h1.invite(&[]));
    let port = h1
        .endpoint
        .rsplit(':')
        .next()
        .and_then(|port| port.parse().ok())
        .expect("a port");
    let send = |method: &str, name: &str| {
        let text = format!(
            "{method} /{name}/version HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\nConnection: close\r\n\r\nx"
        );
        http::request(front, &text).map(|response| response.status)
    };
    let add = |name: &str| {
        register(&h1, name, "h2", port);
        wait::until(name, wait::LONG, || {
            send("GET", name)
                .and_then(|status| (status == 200).then_some(()).ok_or(status.to_string()))
        });
    };
    add("steady");
    let (expected, is_done) = (send("POST", "steady"), AtomicBool::new(false));
    assert!(matches!(expected, Ok(200..500)), "{expected:?}");
    let failures = |method| {
        let results = std::iter::repeat_with(|| send(method, "steady"))
            .take_while(|_| !is_done.load(Relaxed));
        Vec::from_iter(results.filter(|result| *result != expected && *result != Ok(200)))
    };
    std::thread::scope(|scope| {
        let clients =
            ["POST", "POST", "POST", "GET"].map(|method| scope.spawn(move || failures(method)));
        let added = scope
            .spawn(|| (0..12).for_each(|number| add(&format!("new{number}"))))
            .join();
        is_done.store(true, Relaxed);
        added.expect("all routes");
        for client in clients {
            assert_eq!(client.join().expect("no panic"), [], "{near} to {far}");
        }
    });
    h2.stop();
    h1.stop();
}

#[test]
fn no_post_between_hosts_is_lost_at_a_reload() {
    let _busy = end_to_end::processor::busy();
    for (near, far) in [
        ("nginx", "nginx"),
        ("haproxy", "nginx"),
        ("nginx", "haproxy"),
    ] {
        posts_survive_reloads(near, far);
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
