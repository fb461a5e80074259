//! The hop between the proxies of version 0.2. A host whose entry is written by hand has no relay, and so stands for one of
//! that version. The hosts are loopback addresses. `upgrade.rs` has the change to the relay.

#![expect(clippy::unwrap_used, reason = "a fault in a test ends it")]

mod tunnel;

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use end_to_end::confdir::Confdir;
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, pinned, port, wait};
use serde_json::{Value, json};

use super::service::{Service, put};
use super::{MUSTER, echo, prints};

/// A user's template that lists the instances that it may use.
const LISTING: &str = r#"{% for s in services(state="up") %}{{ s.name }} {% endfor %}"#;

/// `muster up --proxy` for an external store.
pub(super) struct Host {
    name: &'static str,
    plain: SocketAddr,
    hop: SocketAddr,
    store: String,
    process: Process,
    command: Command,
    folder: Confdir,
}

impl Host {
    /// Its address is 127.0.0.`number`.
    pub(super) fn start(proxy: &str, store: &str, name: &'static str, number: u8) -> Self {
        let folder = Confdir::new();
        let resource =
            json!({"src": "list.tera", "dest": folder.path().join("list"), "keys": ["/services/"]});
        folder.write("conf.d/list.yaml", &resource.to_string());
        folder.write("templates/list.tera", LISTING);
        let [plain, hop] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, number], port::free())));
        let mut command = Command::new(MUSTER);
        command.args(["up", "--without=registrator", "--proxy", proxy]);
        command.args(["--endpoints", store, "--node", name]);
        command.arg(format!("--proxy-listen={plain}"));
        command.arg("--confdir").arg(folder.path());
        command.arg("--data-dir").arg(folder.path().join("data"));
        Self {
            name,
            plain,
            hop,
            store: store.to_owned(),
            process: Process::spawn(name, &mut command),
            command,
            folder,
        }
    }

    /// Lists it in the table, and waits for its hop port.
    pub(super) fn join(&self, role: &str) {
        let (key, mut entry) =
            pinned::member(&self.folder.path().join("data"), self.name, self.hop);
        entry["role"] = role.into();
        echo::put_value(&self.store, &key, &entry);
        wait::until("the hop port", wait::LONG, || {
            TcpStream::connect(self.hop).map_err(|_| self.process.tail())
        });
    }

    /// The name of the service that answers, or else the status.
    fn get(&self, host: &str, headers: &[&str]) -> String {
        let host = format!("Host: {host}");
        let received = echo::send(self.plain, "/", &[&[host.as_str()], headers].concat());
        received.map_or_else(|status| status.to_string(), |one| one.service)
    }

    /// The number of each result among 40 requests.
    fn shares(&self, host: &str) -> BTreeMap<String, usize> {
        let mut shares = BTreeMap::new();
        for _ in 0..40 {
            *shares.entry(self.get(host, &[])).or_default() += 1;
        }
        shares
    }

    /// Waits until exactly these results occur.
    #[track_caller]
    fn answers(&self, host: &str, expected: &str) {
        wait::until(&format!("{host}: {expected}"), wait::LONG, || {
            http::get(self.plain, "/")?;
            let found = Vec::from_iter(self.shares(host).into_keys()).join(" ");
            let tail = self.process.tail();
            (found == expected)
                .then_some(())
                .ok_or(format!("{found}\n{tail}"))
        });
    }

    /// The status of a request to the hop port of `other` with this host's certificate, if `is_known`.
    fn knock(&self, other: &Self, is_known: bool, pool: &str) -> String {
        let mut command = Command::new("curl");
        command.args(["-sk", "-o/dev/null", "-w%{http_code}", "-HHost: shop.test"]);
        if is_known {
            command.args(["--cert", "data/fleet/host.pem"]);
            command.args(["--key", "data/fleet/host.key"]);
        }
        command.arg(format!("-HMusterhop: {pool}"));
        command.arg(format!("https://{}/", other.hop));
        let output = command.current_dir(self.folder.path()).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    /// Its proxy's configuration.
    fn configuration(&mut self) -> String {
        let line = self.process.wait_line(".cfg  ", wait::LONG);
        let file = line.split_whitespace().find(|word| word.ends_with(".cfg"));
        std::fs::read_to_string(file.unwrap()).unwrap()
    }

    /// The id of the only pool in its proxy's configuration.
    fn pool(&mut self) -> String {
        let text = self.configuration();
        let mut ids = text.split("pool_").filter_map(|rest| rest.get(..20));
        let id = ids.find(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()));
        id.unwrap().to_owned()
    }

    fn stop(&mut self) {
        self.process.signal(Signal::TERM);
        let _ = wait::try_until("the host to end", wait::LONG, || {
            self.process.exited().ok_or_else(String::new)
        });
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.stop();
    }
}

fn start_store() -> (Store, String) {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let endpoint = store.endpoint();
    (store, endpoint)
}

fn instances_share_the_traffic([near, far]: [&str; 2]) {
    let (_store, store) = start_store();
    let [a, b, c] = ["a", "b", "c"].map(|name| Service::start(name).port);
    let shop = |node, port, fields: Value| put(&store, ("shop", node), port, &fields);
    shop("h1", a, json!({}));
    let h1 = Host::start(near, &store, "h1", 2);
    let mut h2 = Host::start(far, &store, "h2", 3);
    h1.answers("shop.test", "a");
    h1.join("member");
    h2.join("member");
    shop("h2", b, json!({}));
    shop("h2", c, json!({"weight": 200}));
    for host in [&h1, &h2] {
        host.answers("shop.test", "a b c");
    }
    wait::until("the weights", wait::LONG, || {
        let shares = h1.shares("shop.test");
        let is_near =
            |name: &str, count: usize| shares.get(name).is_some_and(|one| one.abs_diff(count) <= 2);
        (is_near("a", 10) && is_near("c", 20))
            .then_some(())
            .ok_or(format!("{shares:?}"))
    });

    // Each front end knows the cookie of the other.
    let sticky = json!({"options": {"sticky": {"cookie": "seat"}}});
    for (node, port) in [("h1", a), ("h2", b), ("h2", c)] {
        put(&store, ("seat", node), port, &sticky);
    }
    h1.answers("seat.test", "a b c");
    h2.answers("seat.test", "a b c");
    for _ in 0..3 {
        let first = http::get_from(h1.plain, "seat.test", "/").unwrap();
        let cookie = first.header("set-cookie").unwrap().split(';').next();
        let cookie = format!("Cookie: {}", cookie.unwrap());
        for host in [&h1, &h2, &h1, &h2] {
            assert_eq!(host.get("seat.test", &[&cookie]), first.body[..1]);
        }
    }

    shop("h2", c, json!({"state": "draining"}));
    h1.answers("shop.test", "a b");
    shop("h1", a, json!({"priority": 20}));
    h1.answers("shop.test", "b");
    let received = echo::send(h1.plain, "/", &["Host: shop.test", "Musterhop: x"]).unwrap();
    assert_eq!(received.header("musterhop"), "");

    // Every instance of a host is dead, and then the host.
    put(&store, ("half", "h2"), port::free(), &json!({}));
    put(&store, ("half", "h1"), a, &json!({}));
    put(&store, ("last", "h2"), b, &json!({}));
    h1.answers("last.test", "b");
    assert_eq!(h1.shares("half.test"), [("a".to_owned(), 40)].into());
    let text = format!("ok hop h2 takes requests at {}", h2.hop);
    prints(&store, &["explain", "last.test"], 0, &[&text]);
    h2.stop();
    // A stopping haproxy answers once more on each idle connection.
    let shares = h1.shares("shop.test");
    assert!(
        shares.keys().all(|one| one == "a" || one == "b"),
        "{shares:?}"
    );
    h1.answers("shop.test", "a");
    let text = format!("FAILED hop h2: connect to {}", h2.hop);
    prints(&store, &["explain", "last.test"], 1, &[&text]);
}

#[test]
fn nginx_balances_and_retries_across_hosts() {
    instances_share_the_traffic(["nginx", "haproxy"]);
}

#[test]
fn haproxy_balances_and_retries_across_hosts() {
    instances_share_the_traffic(["haproxy", "nginx"]);
}

/// The front end loads a new instance before the proxy of its host does.
fn a_request_waits_for_a_host_that_is_behind([near, far]: [&str; 2]) {
    let (_store, store) = start_store();
    let service = Service::start("a");
    let [h1, mut h2] = [(near, "h1", 2), (far, "h2", 3)]
        .map(|(proxy, name, number)| Host::start(proxy, &store, name, number));
    h1.join("member");
    h2.join("worker");
    put(&store, ("first", "h2"), service.port, &json!({}));
    h1.answers("first.test", "a");
    // The store is a gRPC server. Five zeros are an empty message.
    let grpc = store.rsplit(':').next().unwrap().parse().unwrap();
    for (name, port, path, size, expected) in [
        (
            "plain",
            service.port,
            "/",
            300_000,
            "content-length: 300000",
        ),
        (
            "grpc",
            grpc,
            "/etcdserverpb.Cluster/MemberList",
            5,
            "default",
        ),
    ] {
        h2.process.signal(Signal::STOP);
        let options = json!({"options": {"http2": name == "grpc"}});
        put(&store, (name, "h2"), port, &options);
        let host = format!("{name}.test");
        let later = format!("after-{name}");
        put(&store, (&later, "h1"), service.port, &json!({}));
        h1.answers(&format!("{later}.test"), "a");
        if name == "plain" {
            let status = h1.get(&host, &[]);
            assert!(status.starts_with('5'), "a GET gives up: {status}");
        }
        let mut stream = TcpStream::connect(h1.plain).unwrap();
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Type: application/grpc\r\nContent-Length: {size}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).unwrap();
        h2.process.signal(Signal::CONT);
        stream.write_all(&vec![0; size]).unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        let response = String::from_utf8_lossy(&response).to_lowercase();
        assert!(response.starts_with("http/1.1 200"), "{response}");
        assert!(response.contains(expected), "{response}");
        assert!(!response.contains("musterhop"), "{response}");
    }
}

#[test]
fn nginx_holds_a_post_until_it_has_loaded_the_instance() {
    a_request_waits_for_a_host_that_is_behind(["haproxy", "nginx"]);
    a_request_waits_for_a_host_that_is_behind(["nginx", "nginx"]);
}

#[test]
fn haproxy_holds_a_post_until_it_has_loaded_the_instance() {
    a_request_waits_for_a_host_that_is_behind(["nginx", "haproxy"]);
}

#[test]
fn a_worker_follows_the_records_of_other_hosts_that_change_its_pools() {
    let (_store, store) = start_store();
    let [a, b] = ["a", "b"].map(|name| Service::start(name).port);
    let [h1, h2] =
        [("h1", 2), ("h2", 3)].map(|(name, number)| Host::start("nginx", &store, name, number));
    h1.join("member");
    h2.join("worker");
    put(&store, ("shop", "h2"), b, &json!({}));
    h1.answers("shop.test", "b");
    // The newest instance sets the route's options, and a sticky route has other pools.
    let sticky = json!({"options": {"sticky": {"cookie": "seat"}}});
    put(&store, ("shop", "h1"), a, &sticky);
    h1.answers("shop.test", "a b");
    let login = json!({"options": {"forward_auth": {"host": "shop", "port": b, "uri": "/"}}});
    put(&store, ("wiki", "h1"), a, &login);
    h1.answers("wiki.test", "a");
}

fn only_listed_certificates_pass(proxy: &str) {
    let (store, endpoint) = start_store();
    let service = Service::start("a");
    put(&endpoint, ("shop", "h2"), service.port, &json!({}));
    let hosts = [("h1", 2), ("h2", 3), ("h3", 4)];
    let [h1, mut h2, h3] = hosts.map(|(name, number)| Host::start(proxy, &endpoint, name, number));
    // A worker's port is open even while there is no front end.
    h2.join("worker");
    h1.join("member");
    h3.join("worker");
    h1.answers("shop.test", "a");
    let pool = h2.pool();
    assert_eq!(h1.knock(&h2, true, &pool), "200");
    let address = format!("127.0.0.1:{}", service.port);
    for other in ["", &address, "route_shop.test"] {
        assert_eq!(h1.knock(&h2, true, other), "599", "{other}");
    }
    assert_eq!(h1.knock(&h1, true, &pool), "599", "never onwards");
    assert_ne!(h1.knock(&h2, false, &pool), "200");
    assert_ne!(h3.knock(&h2, true, &pool), "200");
    assert!(TcpStream::connect(("127.0.0.1", h2.hop.port())).is_err());

    // Another host of the fleet answers at the address.
    let key = "/muster/fleet/hosts/h2";
    let entry = store.client().run(&["get", "--print-value-only", key]);
    let entry: Value = serde_json::from_str(&entry).unwrap();
    let mut moved = entry.clone();
    let other = Confdir::new();
    moved["certificate"] = pinned::member(other.path(), "h2", h2.hop).1["certificate"].clone();
    h2.process.signal(Signal::STOP);
    echo::put_value(&endpoint, key, &moved);
    wait::until("the other key to be refused", wait::LONG, || {
        let found = h1.get("shop.test", &[]);
        found.starts_with('5').then_some(()).ok_or(found)
    });
    echo::put_value(&endpoint, key, &entry);
    h2.process.signal(Signal::CONT);
    h1.answers("shop.test", "a");

    let _ = store.client().run(&["del", "/muster/fleet/hosts/h1"]);
    wait::until("the removed host to be refused", wait::LONG, || {
        let found = h1.knock(&h2, true, &pool);
        (found != "200").then_some(()).ok_or(found)
    });
}

#[test]
fn nginx_takes_only_listed_front_ends_and_only_for_its_own_instances() {
    only_listed_certificates_pass("nginx");
}

#[test]
fn haproxy_takes_only_listed_front_ends_and_only_for_its_own_instances() {
    only_listed_certificates_pass("haproxy");
}

#[test]
fn a_host_without_a_proxy_is_reached_only_at_its_own_address() {
    let (store, endpoint) = start_store();
    let (service, folder) = (Service::start("a"), Confdir::new());
    for (name, address) in [("plain", [127, 0, 0, 1]), ("other", [127, 0, 0, 9])] {
        let (key, mut entry) = pinned::member(folder.path(), name, (address, 1).into());
        entry["role"] = "worker".into();
        (entry["hop_port"], entry["tunnel_port"]) = (Value::Null, Value::Null);
        echo::put_value(&endpoint, &key, &entry);
    }
    echo::put_value(&endpoint, "/muster/fleet/hosts/damaged", &json!({}));
    let hosts = ["plain", "other", "damaged", "outside"];
    // A fleet uses the loopback address of a host that it does not know only if the record ties it to this machine.
    let tied = json!({"origin": {"host": agent::process::boot_id()}});
    for node in hosts {
        put(&endpoint, (node, node), service.port, &tied);
    }
    let login = |host: &str| json!({"options": {"forward_auth": {"host": host, "port": service.port, "uri": "/"}}});
    put(
        &endpoint,
        ("own", "plain"),
        service.port,
        &login("127.0.0.1"),
    );
    put(
        &endpoint,
        ("far", "plain"),
        service.port,
        &login("127.0.0.2"),
    );
    let mut h1 = Host::start("nginx", &endpoint, "h1", 2);
    h1.join("member");
    for (name, expected) in hosts.into_iter().zip(["a", "503", "503", "a"]) {
        h1.answers(&format!("{name}.test"), expected);
    }
    h1.answers("own.test", "a");
    let text = "far.test answers 503: its login service";
    h1.process.wait_line(text, wait::LONG);
    prints(
        &endpoint,
        &["explain", "other.test"],
        1,
        &["FAILED hop other"],
    );

    let _ = store.client().run(&["del", "/muster/fleet/hosts/other"]);
    put(&endpoint, ("last", "h1"), service.port, &json!({}));
    h1.answers("last.test", "a");
    h1.answers("other.test", "503");
    wait::until("the user's template", wait::LONG, || {
        let found = std::fs::read_to_string(h1.folder.path().join("list")).unwrap();
        (found.trim() == "far last outside own plain")
            .then_some(())
            .ok_or(found)
    });
}

#[test]
fn the_hop_works_after_a_crash_of_the_proxy_and_a_start_without_the_store() {
    let (mut store, endpoint) = start_store();
    put(&endpoint, ("shop", "h2"), echo::service("a"), &json!({}));
    let hosts = [("h1", 2), ("h2", 3)];
    let mut hosts = hosts.map(|(name, number)| Host::start("nginx", &endpoint, name, number));
    for host in &hosts {
        host.join("member");
    }
    hosts[0].answers("shop.test", "a");
    let line = hosts[0].process.wait_line("/nginx.cfg  ", wait::LONG);
    let mut words = line.split_whitespace();
    let folder = words.find_map(|word| word.strip_suffix("/nginx.cfg"));
    let master = std::fs::read_to_string(format!("{}/master.pid", folder.unwrap())).unwrap();
    let group = rustix::process::Pid::from_raw(master.trim().parse().unwrap()).unwrap();
    rustix::process::kill_process_group(group, Signal::KILL).unwrap();
    hosts[0].process.wait_line("starting it again", wait::LONG);
    hosts[0].answers("shop.test", "a");

    store.kill();
    for host in &mut hosts {
        host.stop();
        host.process = Process::spawn(host.name, &mut host.command);
    }
    wait::until("the hop port", wait::LONG, || {
        TcpStream::connect(hosts[0].hop).map_err(|_| hosts[0].process.tail())
    });
    hosts[0].answers("shop.test", "a");
}

/// From 3.3, haproxy otherwise names the request's host, which no host's certificate has.
#[test]
fn haproxy_names_the_other_host_in_each_handshake() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let endpoint = store.endpoint();
    let mut near = Host::start("haproxy", &endpoint, "near", 1);
    let far = Host::start("nginx", &endpoint, "far", 2);
    near.join("member");
    far.join("member");
    put(
        &endpoint,
        ("shop", "far"),
        echo::service("shop"),
        &json!({}),
    );
    near.answers("shop.test", "shop");
    let text = near.configuration();
    let servers = Vec::from_iter(text.lines().filter(|line| line.contains(" verifyhost ")));
    assert_eq!(servers.len(), 2, "{text}");
    for line in servers {
        let mut rest = line.split(' ').skip_while(|word| *word != "verifyhost");
        let name = rest.nth(1).unwrap();
        assert!(line.contains(&format!(" sni str({name})")), "{line}");
    }
}
