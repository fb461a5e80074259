//! gRPC calls between the proxies of version 0.2. The instances are stores, which name their own port in an answer.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use end_to_end::confdir::Confdir;
use end_to_end::process::Signal;
use end_to_end::store::Store;
use end_to_end::{pinned, port, wait};
use serde_json::{Value, json};

use super::{Host, echo, prints, put, start_store};

const METHOD: &str = "/etcdserverpb.Cluster/MemberList";

/// A front end and a host with instances.
struct Pair {
    near: Host,
    far: Host,
    store: Store,
}

impl Pair {
    fn start([near, far]: [&str; 2]) -> Self {
        let (store, endpoint) = start_store();
        let near = Host::start(near, &endpoint, "h1", 2);
        let far = Host::start(far, &endpoint, "h2", 3);
        near.join("member");
        far.join("member");
        Self { near, far, store }
    }

    /// Writes a record of the far host for the route `SERVICE.test`.
    fn put(&self, service: &str, port: u16, state: &str) {
        let fields = json!({"options": {"http2": true}, "state": state});
        put(&self.store.endpoint(), (service, "h2"), port, &fields);
    }

    fn entry(&self, name: &str) -> (String, Value) {
        let key = format!("/muster/fleet/hosts/{name}");
        let text = self
            .store
            .client()
            .run(&["get", "--print-value-only", &key]);
        (key, serde_json::from_str(&text).unwrap())
    }

    /// The port of the instance that answers, or else the status; 0 without a response.
    fn call(&self, service: &str) -> u16 {
        // Five zeros are an empty message.
        let text = format!(
            "POST {METHOD} HTTP/1.1\r\nConnection: close\r\nHost: {service}.test\r\nContent-Type: application/grpc\r\nContent-Length: 5\r\n\r\n\0\0\0\0\0"
        );
        let mut stream = TcpStream::connect(self.near.plain).unwrap();
        stream.set_read_timeout(Some(wait::LONG)).unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        let response = String::from_utf8_lossy(&response);
        let port = response.rsplit_once("//127.0.0.1:");
        let number = port.map_or(response.get(9..12), |(_, rest)| rest.get(..5));
        number.map_or(0, |number| number.parse().unwrap())
    }

    fn results(&self, service: &str) -> BTreeSet<u16> {
        (0..20).map(|_| self.call(service)).collect()
    }

    /// Waits until exactly these results occur.
    #[track_caller]
    fn answers(&self, service: &str, expected: &[u16]) {
        wait::until(&format!("{service}: {expected:?}"), wait::LONG, || {
            let found = self.results(service);
            let logs = [&self.near, &self.far].map(|host| host.process.tail());
            (found == expected.iter().copied().collect())
                .then_some(())
                .ok_or(format!("{found:?}\n{}", logs.join("\n")))
        });
    }
}

fn instances_share_the_calls(proxies: [&str; 2]) {
    let mut pair = Pair::start(proxies);
    let (other, _) = start_store();
    let (a, b) = (pair.store.port(), other.port());
    pair.put("rpc", a, "up");
    pair.put("rpc", b, "up");
    pair.answers("rpc", &[a, b]);

    // The front end alone ends the calls of an open tunnel.
    pair.far.process.signal(Signal::STOP);
    pair.put("rpc", b, "draining");
    pair.answers("rpc", &[a]);
    pair.far.process.signal(Signal::CONT);

    // Another instance stands in for a dead one.
    pair.put("rpc", port::free(), "up");
    pair.put("last", a, "up");
    pair.answers("last", &[a]);
    assert_eq!(pair.results("rpc"), [a].into());

    // And for one that its host has not loaded.
    pair.far.process.signal(Signal::STOP);
    pair.put("last", b, "up");
    pair.put("last", a, "draining");
    let mark = echo::service("mark");
    put(&pair.store.endpoint(), ("mark", "h1"), mark, &json!({}));
    pair.near.answers("mark.test", "mark");
    assert_eq!(pair.results("last"), [a].into());
    pair.far.process.signal(Signal::CONT);
    pair.answers("last", &[b]);
}

#[test]
fn nginx_takes_a_tunnel_to_the_instance_that_it_names_or_to_another() {
    instances_share_the_calls(["haproxy", "nginx"]);
}

#[test]
fn haproxy_takes_a_tunnel_to_the_instance_that_it_names_or_to_another() {
    instances_share_the_calls(["nginx", "haproxy"]);
}

/// The records stay, so the front end keeps choosing an instance that it cannot reach.
#[test]
fn another_host_stands_in_for_one_that_lacks_the_pool_or_is_dead() {
    for (proxy, stand_in) in [("nginx", "h3"), ("haproxy", "h1")] {
        let mut pair = Pair::start([proxy, "nginx"]);
        let (endpoint, (other, _)) = (pair.store.endpoint(), start_store());
        let (a, b) = (pair.store.port(), other.port());
        let worker = Host::start("nginx", &endpoint, "h3", 4);
        worker.join("worker");
        let options = json!({"options": {"http2": true}});
        pair.put("rpc", a, "up");
        put(&endpoint, ("rpc", stand_in), b, &options);
        pair.answers("rpc", &[a, b]);

        pair.far.process.signal(Signal::STOP);
        pair.put("new", a, "up");
        put(&endpoint, ("new", stand_in), b, &options);
        put(
            &endpoint,
            ("mark", stand_in),
            echo::service("mark"),
            &json!({}),
        );
        pair.near.answers("mark.test", "mark");
        let found = pair.results("new");
        pair.far.process.signal(Signal::CONT);
        assert_eq!(found, [b].into(), "{proxy}, {stand_in}");

        pair.far.stop();
        assert_eq!(pair.results("rpc"), [b].into(), "{proxy}, {stand_in}");
    }
}

#[test]
fn two_entries_with_one_address_stop_no_route() {
    let pair = Pair::start(["nginx"; 2]);
    let (port, endpoint) = (pair.store.port(), pair.store.endpoint());
    let (key, mut former) = pinned::member(Confdir::new().path(), "h3", pair.far.hop);
    former["tunnel_port"] = pair.entry("h2").1["tunnel_port"].clone();
    echo::put_value(&endpoint, &key, &former);
    put(
        &endpoint,
        ("rpc", "h3"),
        port,
        &json!({"options": {"http2": true}, "priority": 20}),
    );
    pair.put("rpc", port, "up");
    pair.answers("rpc", &[port]);
}

#[test]
fn only_a_listed_front_end_gets_a_tunnel_and_only_to_a_pool_of_that_host() {
    for proxy in ["nginx", "haproxy"] {
        let mut pair = Pair::start([proxy; 2]);
        let (port, endpoint) = (pair.store.port(), pair.store.endpoint());
        let worker = Host::start(proxy, &endpoint, "h3", 4);
        worker.join("worker");
        pair.put("rpc", port, "up");
        pair.answers("rpc", &[port]);
        let pool = pair.far.pool();
        // A store also answers HTTP/1.1.
        let passes = |from: Option<&Host>, to: &Host, label: &str| {
            let port = &pair.entry(to.name).1["tunnel_port"];
            let mut command = Command::new("curl");
            command.args(["-skf", "--http1.1", "-o/dev/null", "--connect-to"]);
            command.arg(format!("::{}:{port}", to.hop.ip()));
            if let Some(from) = from {
                command.current_dir(from.folder.path().join("data/fleet"));
                command.args(["--cert", "host.pem", "--key", "host.key"]);
            }
            command.arg(format!("https://{label}.test/version"));
            command.status().unwrap().success()
        };
        let (near, far, label) = (&pair.near, &pair.far, format!("{pool}-0"));
        assert!(passes(Some(near), far, &label), "{proxy}");
        assert!(!passes(None, far, &label), "{proxy}");
        assert!(!passes(Some(&worker), far, &label), "{proxy}");
        assert!(!passes(Some(near), near, &label), "never onwards");
        for other in ["again", "again-0", "0-0"] {
            assert!(!passes(Some(near), far, other), "{proxy}: {other}");
        }
        let _ = pair.store.client().run(&["del", &pair.entry("h1").0]);
        wait::until("the removed host to be refused", wait::LONG, || {
            (!passes(Some(near), far, &label))
                .then_some(())
                .ok_or_else(String::new)
        });
    }
}

#[test]
fn a_proxy_without_tunnels_is_named_and_gets_no_calls() {
    let mut pair = Pair::start(["nginx"; 2]);
    let (port, endpoint) = (pair.store.port(), pair.store.endpoint());
    pair.put("rpc", port, "up");
    put(&endpoint, ("plain", "h2"), echo::service("a"), &json!({}));
    for name in ["h1", "h2"] {
        pair.answers("rpc", &[port]);
        let (key, entry) = pair.entry(name);
        let at = format!(
            "ok hop h2 takes requests at 127.0.0.3:{}",
            pair.entry("h2").1["tunnel_port"]
        );
        prints(&endpoint, &["explain", "rpc.test"], 0, &[&at]);
        let mut without = entry.clone();
        without["tunnel_port"] = Value::Null;
        echo::put_value(&endpoint, &key, &without);
        pair.answers("rpc", &[503]);
        pair.near.answers("plain.test", "a");
        let text = format!("{name} cannot carry HTTP/2 between hosts");
        pair.near.process.wait_line(&text, wait::LONG);
        let failed = format!("FAILED hop {text}");
        let texts = [&failed, "libnginx-mod-stream", "mend the failed hop above"];
        prints(&endpoint, &["explain", "rpc.test"], 1, &texts);
        echo::put_value(&endpoint, &key, &entry);
    }
}
