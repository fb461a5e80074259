//! A web page of another origin tries to use the store and the agents: in Chromium, and with the headers that a browser
//! sends.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::browser::Browser;
use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::process::Process;
use end_to_end::{http, port, wait, web};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// Writes one key over JSON, one over the v2 API and one over a WebSocket, and reads one. Returns the data that it could read.
const PAGE: &str = r"
    const put = (key) => JSON.stringify({ key: btoa(key), value: btoa('x') });
    const post = (path, body) => fetch(`http://STORE${path}`, { method: 'POST', mode: 'no-cors', body });
    const socket = () => new Promise((done) => {
        const socket = new WebSocket('ws://STORE/v3/kv/put');
        socket.onopen = () => socket.send(put('/page/socket'));
        socket.onmessage = socket.onclose = () => done();
    });
    const read = () => fetch('http://STORE/v3/kv/range', { method: 'POST', body: put('/page/json') });
    return Promise.allSettled([
        post('/v3/kv/put', put('/page/json')), post('/v2/keys/page', new URLSearchParams({ value: 'x' })), socket(),
    ]).then(read).then((response) => response.text(), () => 'nothing');";

struct Server {
    process: Process,
    address: SocketAddr,
    _data: tempfile::TempDir,
}

impl Server {
    /// `words` begin with `up`, `store` or `etcd`.
    fn start(words: &str) -> Self {
        let data = tempfile::tempdir().expect("a folder");
        let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let mut command = Command::new(MUSTER);
        let is_etcd = words.starts_with("etcd");
        command
            .arg0(if is_etcd { "etcd" } else { "muster" })
            .args(words.split(' ').skip(usize::from(is_etcd)))
            .arg("--data-dir")
            .arg(data.path());
        command.arg(format!("--listen-client-urls=http://{address}"));
        if words.starts_with("up") {
            command.arg("--without=registrator,confd");
        } else {
            command.arg(format!(
                "--listen-peer-urls=http://127.0.0.1:{}",
                port::free()
            ));
            command.args([
                &format!("--advertise-client-urls=http://{address}"),
                "--enable-v2",
            ]);
        }
        let process = Process::spawn("muster", &mut command);
        wait::until("the store", wait::LONG, || {
            let health = http::get(address, "/health")?;
            (health.status == 200).then_some(()).ok_or(health.body)
        });
        Self {
            process,
            address,
            _data: data,
        }
    }

    fn keys(&self) -> usize {
        let client = Etcdctl::new(Release::V3_5, &format!("http://{}", self.address));
        client
            .run(&["get", "--prefix", "--keys-only", "/page"])
            .split_whitespace()
            .count()
    }

    fn status(&self, path: &str, headers: &str) -> u16 {
        let request = format!("GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
        http::request(self.address, &request)
            .expect("a response")
            .status
    }

    fn doctor(&self) -> String {
        let output = Command::new(MUSTER)
            .arg("doctor")
            .arg(format!("--endpoints=http://{}", self.address))
            .output();
        String::from_utf8_lossy(&output.expect("the command runs").stdout).into_owned()
    }
}

#[test]
fn a_foreign_page_uses_the_store_only_where_its_origin_is_allowed() {
    let (_site, port) = web::process("site");
    let origin = format!("http://localhost:{port}");
    let browser = Browser::start();
    browser.open(&origin);
    for (words, is_open) in [
        ("up", false),
        ("up --cors http://other.test", false),
        (&format!("up --cors http://other.test,{origin}/"), true),
        ("up --cors *", true),
        ("store", false),
        ("etcd", true),
        (
            "etcd --cors http://other.test --host-whitelist 127.0.0.1",
            false,
        ),
    ] {
        let server = Server::start(words);
        let read = browser.run(&PAGE.replace("STORE", &server.address.to_string()));
        assert_eq!(read != "nothing", is_open, "{words}: {read}");
        assert_eq!(server.keys() >= 2, is_open, "{words}");
        assert_eq!(server.keys() > 0, is_open, "{words}");
    }
}

#[test]
fn up_refuses_foreign_host_names_and_logs_each_once() {
    let mut server = Server::start("up --host-whitelist store.test");
    for (headers, status) in [
        ("Host: rebound.test:2379", 403),
        (
            "Host: rebound.test:2379\r\nOrigin: http://rebound.test:2379",
            403,
        ),
        ("Host: rebound.test.", 403),
        ("Host: localhost.rebound.test", 403),
        ("Host: localhost:2379\r\nOrigin: null", 403),
        ("Host: localhost:2379\r\nOrigin: http://localhost", 403),
        (
            "Host: localhost\r\nSec-Fetch-Site: cross-site\r\nSec-Fetch-Dest: script",
            403,
        ),
        (
            "Host: localhost\r\nSec-Fetch-Site: cross-site\r\nSec-Fetch-Dest: document",
            200,
        ),
        ("Host: LOCALHOST:2379\r\nOrigin: http://localhost:2379", 200),
        ("Host: [::1]:2379", 200),
        ("Host: Store.test:2379", 200),
    ] {
        assert_eq!(server.status("/version", headers), status, "{headers}");
    }
    server.process.wait_line("another site", wait::LONG);
    let logged = server
        .process
        .lines()
        .into_iter()
        .filter(|line| line.contains("\"rebound.test\""));
    assert_eq!(logged.count(), 1, "{}", server.process.tail());
}

#[test]
fn a_separate_store_refuses_foreign_host_names_unless_it_runs_as_etcd() {
    for (words, status) in [
        ("store", 403),
        ("store --host-whitelist *", 200),
        ("etcd", 200),
    ] {
        let server = Server::start(words);
        assert_eq!(
            server.status("/v2/keys/", "Host: rebound.test"),
            status,
            "{words}"
        );
        assert_eq!(
            server.status("/v2/keys/", "Host: localhost"),
            200,
            "{words}"
        );
    }
}

#[test]
fn the_grpc_proxy_takes_no_call_that_a_page_can_send() {
    let server = Server::start("store");
    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let line = format!(
        "grpc-proxy start --endpoints {} --listen-addr {address}",
        server.address
    );
    let _proxy = Process::spawn("proxy", Command::new(MUSTER).args(line.split(' ')));
    let client = Etcdctl::new(Release::V3_5, &format!("http://{address}"));
    wait::until("a write", wait::LONG, || {
        client.try_run(&["put", "/page1", "x"])
    });
    // A put of the key /page2, over HTTP/1.
    let put = "POST /etcdserverpb.KV/Put HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/grpc\r\n\
               Content-Length: 13\r\nConnection: close\r\n\r\n\0\0\0\0\x08\n\x06/page2";
    assert_eq!(http::request(address, put).unwrap().status, 404);
    assert_eq!(server.keys(), 1);
    assert_refuses_rebinding(address, "/metrics");
}

/// A browser is refused at a foreign name, and a scraper is not.
fn assert_refuses_rebinding(address: SocketAddr, path: &str) {
    for (headers, status) in [
        ("Host: rebound.test\r\nAccept-Language: en", 403),
        ("Host: rebound.test", 200),
        ("Host: localhost\r\nAccept-Language: en", 200),
    ] {
        let request = format!("GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
        assert_eq!(
            http::request(address, &request).expect("a response").status,
            status,
            "{headers}"
        );
    }
}

#[test]
fn a_browser_cannot_read_the_store_at_a_foreign_name_of_any_address() {
    // Unlike 127.0.0.1, this address stands for a container's or the LAN's.
    let address = format!("{}:{}", end_to_end::docker::bridge_address(), port::free());
    let (data, peer) = (tempfile::tempdir().expect("a folder"), port::free());
    let line = format!(
        "store --listen-client-urls http://{address} --listen-peer-urls http://127.0.0.1:{peer} --data-dir"
    );
    let mut store = Process::spawn(
        "store",
        Command::new(MUSTER).args(line.split(' ')).arg(data.path()),
    );
    store.wait_line("ready to serve", wait::LONG);
    assert_refuses_rebinding(address.parse().unwrap(), "/v2/keys/");
}

#[test]
fn doctor_warns_of_a_store_that_pages_can_use() {
    for (words, advice) in [
        ("store", None),
        (
            "etcd",
            Some("--cors to the origins that may call it and --host-whitelist"),
        ),
        (
            "etcd --cors http://other.test",
            Some("set --host-whitelist"),
        ),
        (
            "etcd --cors http://other.test --host-whitelist 127.0.0.1",
            None,
        ),
        ("up", None),
    ] {
        let printed = Server::start(words).doctor();
        assert_eq!(
            printed.contains("any web page"),
            advice.is_some(),
            "{words}: {printed}"
        );
        assert!(
            printed.contains(advice.unwrap_or("member")),
            "{words}: {printed}"
        );
    }
}

#[test]
fn the_status_api_of_an_agent_takes_no_writes_and_shares_no_response() {
    let server = Server::start("up");
    let folder = tempfile::tempdir().expect("a folder");
    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let endpoint = format!("http://{}", server.address);
    let agent = Agent::registrator_of_file(MUSTER, folder.path(), &endpoint, "services: []");
    let _agent = agent.with(&["--listen", &address.to_string()]).started();
    let send = |method: &str| {
        let request = format!(
            "{method} /status HTTP/1.1\r\nHost: h\r\nOrigin: http://other.test\r\nConnection: close\r\n\r\n"
        );
        wait::until("a response", wait::LONG, || {
            http::request(address, &request)
        })
    };
    assert_eq!(send("GET").header("access-control-allow-origin"), None);
    assert_eq!(
        ["POST", "PUT", "DELETE"].map(|method| send(method).status),
        [405; 3]
    );
    assert_refuses_rebinding(address, "/status");
}
