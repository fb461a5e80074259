//! A fleet of the last release is upgraded host by host, under requests. `make upgrade-fleet` runs the released program.

use end_to_end::http;
use end_to_end::store::{Store, StoreKind};
use serde_json::json;

use super::MUSTER;
use super::node::{Ask, Loop, Node, assert_none_lost};
use super::service::{Service, put};

/// Gives each host the services `NAME` and `rpc-NAME`. Returns a GET, a POST and a call from each front end to each other
/// host, once they are all answered.
fn serve(front_ends: &[Node], hosts: &[&str], grpc: &Store) -> Vec<Loop> {
    let (store, mut loops) = (&front_ends[0].endpoint, Vec::new());
    for &name in hosts {
        let (rpc, port) = (format!("rpc-{name}"), grpc.port());
        put(store, (name, name), Service::start(name).port, &json!({}));
        let options = json!({"options": {"http2": true}});
        put(store, (&rpc, name), port, &options);
        for front_end in front_ends.iter().filter(|one| one.name != name) {
            for (ask, service, expected) in [
                (Ask::Get, name, name),
                (Ask::Post, name, name),
                (Ask::Grpc, &rpc, &port.to_string()),
            ] {
                front_end.answers(ask, service, expected);
                loops.push(Loop {
                    front_end: front_end.plain,
                    ask,
                    service: service.to_owned(),
                    expected: expected.to_owned(),
                });
            }
        }
    }
    loops
}

/// `order` names the three members. The worker comes last.
fn a_released_fleet_upgrades(proxies: [&str; 4], order: [usize; 3]) {
    let released =
        std::env::var_os("MUSTER_EARLIER").expect("MUSTER_EARLIER names the last release's binary");
    let grpc = Store::start(StoreKind::Muster(MUSTER.into()));
    let names = ["h1", "h2", "h3", "w1"];
    let mut nodes = [0, 1, 2, 3].map(|at| Node::new(names[at], Some(proxies[at])));
    for node in &mut nodes {
        node.program = released.clone().into();
        node.flags.push("--proxy-keep".to_owned());
    }
    Node::form(&mut nodes);
    nodes[0].await_votes("h1=voter h2=voter h3=voter w1=none");
    let sticky = json!({"options": {"sticky": {"cookie": "seat"}}});
    for name in names {
        put(
            &nodes[0].endpoint,
            ("seat", name),
            Service::start(name).port,
            &sticky,
        );
    }
    let loops = serve(&nodes[..3], &names, &grpc);
    let seats = Vec::from_iter((0..8).map(|_| seat(&nodes[0], "")));
    let sent = assert_none_lost(&loops, || {
        for at in order.into_iter().chain([3]) {
            nodes[at].stop();
            nodes[at].program = MUSTER.into();
            nodes[at].start();
            // Shows that the upgraded host takes part.
            let mark = format!("mark{at}");
            put(
                &nodes[at.min(2)].endpoint,
                (&mark, names[at]),
                Service::start("a").port,
                &json!({}),
            );
            for node in &nodes[..3] {
                node.answers(Ask::Post, &mark, "a");
                for (cookie, name) in &seats {
                    assert_eq!(seat(node, cookie).1, *name, "a sticky client moved");
                }
            }
        }
        // The worker goes on without the flag.
        nodes[3].stop();
        nodes[3].flags.retain(|flag| !flag.starts_with("--proxy"));
        nodes[3].start();
        for node in &nodes[..3] {
            node.answers(Ask::Post, "w1", "w1");
        }
    });
    println!("{proxies:?}, order {order:?}: {sent} requests, none failed");
}

/// The cookie that a client is given, and the instance that answers it.
fn seat(front_end: &Node, cookie: &str) -> (String, String) {
    let text = format!(
        "GET / HTTP/1.1\r\nHost: seat.test\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n"
    );
    let response = http::request(front_end.plain, &text).unwrap();
    let given = response.header("set-cookie").unwrap_or_default();
    let (given, name) = (given.split(';').next(), response.body.lines().next());
    (given.unwrap().to_owned(), name.unwrap().to_owned())
}

#[test]
fn a_released_fleet_loses_no_request_with_its_leader_first() {
    a_released_fleet_upgrades(["nginx", "haproxy", "nginx", "haproxy"], [0, 1, 2]);
}

#[test]
fn a_released_fleet_loses_no_request_with_its_leader_last() {
    a_released_fleet_upgrades(["haproxy", "nginx", "haproxy", "nginx"], [2, 1, 0]);
}

#[test]
fn a_released_fleet_loses_no_request_with_its_leader_between() {
    a_released_fleet_upgrades(["nginx"; 4], [1, 0, 2]);
}
