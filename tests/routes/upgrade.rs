//! A fleet goes from the hop of version 0.2 to the relay, under requests. `make upgrade-fleet` runs the released program.
//! Without it, a host of `hop.rs` stands for one of that version.

#![expect(clippy::unwrap_used, reason = "a fault in a test ends it")]

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use end_to_end::process::Signal;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, processor, wait};
use serde_json::{Value, json};

use super::hop;
use super::node::{Ask, Loop, Node, assert_none_lost};
use super::service::{Service, put};
use super::{MUSTER, prints};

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

/// Waits until the two ports of the hop are both open, or both closed.
#[track_caller]
fn await_hop_ports(node: &Node, is_open: bool) {
    let what = format!("the hop ports of {} to be open: {is_open}", node.name);
    wait::until(&what, wait::LONG, || {
        let found = [4381, 4382].map(|port| TcpStream::connect((node.address, port)).is_ok());
        (found == [is_open; 2])
            .then_some(())
            .ok_or_else(|| format!("{:?}", node.try_run(&["hosts"])))
    });
}

#[track_caller]
fn assert_only_the_relay_is_left(nodes: &mut [Node]) {
    for node in &mut *nodes {
        await_hop_ports(node, false);
        let text = node.configuration();
        for word in ["load_module", "Musterhop", "599"] {
            let mut words = text.split_whitespace().map(|one| one.trim_end_matches(';'));
            assert!(!words.any(|one| one == word), "{word}: {text}");
        }
    }
    let printed = nodes[0].try_run(&["hosts"]).unwrap();
    assert!(
        !printed.contains("relay") && !printed.contains("version 0.2"),
        "{printed}"
    );
}

/// Waits until a host's entry has this value; `null` stands for false.
#[track_caller]
fn await_entry(node: &Node, name: &str, field: &str, expected: &Value) {
    wait::until(&format!("{field} of {name}"), wait::LONG, || {
        let entry = &node.entries("hosts")?[name];
        (entry[field] == *expected)
            .then_some(())
            .ok_or(entry.to_string())
    });
}

/// A connection that stays with the front end's present worker over a reload, and the rest of its next request.
fn hold(front_end: &Node, proxy: &str) -> (TcpStream, &'static str) {
    const REQUEST: &str = "POST / HTTP/1.1\r\nHost: h2.test\r\nContent-Length: 1\r\n\r\nx";
    let mut stream = TcpStream::connect(front_end.plain).unwrap();
    stream.set_read_timeout(Some(wait::LONG)).unwrap();
    // A reload closes an idle connection, and haproxy closes one with half a head after 10 s.
    let sent = match proxy {
        "nginx" => 20,
        _ => REQUEST.len() - 1,
    };
    let (start, rest) = REQUEST.split_at(sent);
    stream
        .write_all([REQUEST, start].concat().as_bytes())
        .unwrap();
    assert_eq!(read_name(&stream), "h2");
    (stream, rest)
}

/// Reads one response, and returns the first line of its body.
fn read_name(stream: &TcpStream) -> String {
    let mut reader = BufReader::new(stream);
    let lines = (&mut reader).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let length = head.iter().find_map(|line| {
        let line = line.to_lowercase();
        line.strip_prefix("content-length: ")?.parse().ok()
    });
    let mut body = String::new();
    let mut reader = reader.take(length.unwrap_or(0));
    reader.read_to_string(&mut body).unwrap();
    body.lines().next().unwrap_or_default().to_owned()
}

fn the_hop_returns_and_ends([near, far]: [&str; 2]) {
    let _busy = processor::busy();
    let grpc = Store::start(StoreKind::Muster(MUSTER.into()));
    let mut nodes = [Node::new("h1", Some(near)), Node::new("h2", Some(far))];
    Node::form(&mut nodes);
    let loops = serve(&nodes[..1], &["h2"], &grpc);
    assert_only_the_relay_is_left(&mut nodes);

    let store = nodes[0].endpoint.clone();
    let earlier = hop::Host::start(far, &store, "h3", 4);
    assert_none_lost(&loops, || {
        earlier.join("member");
        nodes.iter().for_each(|node| await_hop_ports(node, true));
        serve(&nodes[..1], &["h3"], &grpc);
        prints(&store, &["hosts"], 0, &["upgrade or remove h3"]);
    });

    let [h1, h2] = &mut nodes;
    assert_none_lost(&loops, || {
        // As a leader of 0.2 leaves it. The present one learns better when the host answers again.
        h2.process.as_mut().unwrap().signal(Signal::STOP);
        wait::until("h2 to be reached by the hop", wait::LONG, || {
            let mut entry = h1.entries("hosts")?.remove("h2").unwrap();
            if entry.as_object_mut().unwrap().remove("relay").is_some() {
                h1.put("/muster/fleet/hosts/h2", &entry.to_string());
            }
            h1.entries("status")?["h2"]["silent_since"]
                .as_str()
                .map(drop)
                .ok_or_else(String::new)
        });
        put(
            &store,
            ("mark", "h1"),
            Service::start("mark").port,
            &json!({}),
        );
        h1.answers(Ask::Get, "mark", "mark");
        let (mut held, rest) = hold(h1, near);
        h2.process.as_mut().unwrap().signal(Signal::CONT);
        await_entry(h1, "h2", "relay", &true.into());
        h1.ask(&["hosts", "remove", "h3"]);

        // haproxy has passed on the head of the held request, which keeps an earlier worker of h2 as well.
        let note: &[&str] = match near {
            "haproxy" => &["the proxy on h1", "may still send"],
            _ => &["the proxy on h1 may still send"],
        };
        prints(&store, &["hosts"], 0, note);
        held.write_all(rest.as_bytes()).unwrap();
        assert_eq!(read_name(&held), "h2");
        drop(held);
        await_hop_ports(h1, false);
        await_hop_ports(h2, false);
    });
    assert_only_the_relay_is_left(&mut nodes);
}

#[test]
#[ignore = "run by `make long`"]
fn nginx_keeps_the_hop_for_an_earlier_host_and_for_its_earlier_workers() {
    the_hop_returns_and_ends(["nginx", "haproxy"]);
}

#[test]
#[ignore = "run by `make long`"]
fn haproxy_keeps_the_hop_for_an_earlier_host_and_for_its_earlier_workers() {
    the_hop_returns_and_ends(["haproxy", "nginx"]);
}

#[test]
fn taken_hop_ports_stop_no_host_and_are_named_when_an_earlier_one_needs_them() {
    let mut nodes = [
        Node::new("h1", Some("nginx")),
        Node::new("h2", Some("haproxy")),
    ];
    let take =
        |node: &Node| [4381, 4382].map(|port| TcpListener::bind((node.address, port)).unwrap());
    let _taken = nodes.each_ref().map(take);
    Node::form(&mut nodes);
    let grpc = Store::start(StoreKind::Muster(MUSTER.into()));
    serve(&nodes, &["h1", "h2"], &grpc);
    let store = &nodes[0].endpoint;
    let printed = nodes[0].try_run(&["hosts"]).unwrap();
    assert!(!printed.contains("4381"), "{printed}");

    let earlier = hop::Host::start("nginx", store, "h3", 4);
    earlier.join("worker");
    prints(store, &["hosts"], 0, &["port 4381 is taken"]);
    put(
        store,
        ("later", "h2"),
        Service::start("later").port,
        &json!({}),
    );
    nodes[0].answers(Ask::Post, "later", "later");
}

/// `order` names the three members. The worker comes last.
fn a_released_fleet_upgrades(proxies: [&str; 4], order: [usize; 3]) {
    let released =
        std::env::var_os("MUSTER_EARLIER").expect("MUSTER_EARLIER names the program of 7e2970a");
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
            // Under a leader of 0.2, nothing shows that the host was upgraded.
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
            if at == order[2] {
                prints(&nodes[0].endpoint, &["hosts"], 0, &["upgrade or remove w1"]);
            }
        }
        assert_only_the_relay_is_left(&mut nodes);
        // The worker goes on without a proxy.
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
#[ignore = "run by `make upgrade-fleet`"]
fn a_released_fleet_loses_no_request_with_its_leader_first() {
    a_released_fleet_upgrades(["nginx", "haproxy", "nginx", "haproxy"], [0, 1, 2]);
}

#[test]
#[ignore = "run by `make upgrade-fleet`"]
fn a_released_fleet_loses_no_request_with_its_leader_last() {
    a_released_fleet_upgrades(["haproxy", "nginx", "haproxy", "nginx"], [2, 1, 0]);
}

#[test]
#[ignore = "run by `make upgrade-fleet`"]
fn a_released_fleet_loses_no_request_with_its_leader_between() {
    a_released_fleet_upgrades(["nginx"; 4], [1, 0, 2]);
}
