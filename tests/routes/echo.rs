//! Routes to services that answer with their name and the request as they received it. The records are written by hand,
//! so no engine is needed.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};

use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::{http, wait};
use serde_json::{Value, json};

/// The hash of the password `secret` for the user `ann`, and the header that presents it.
pub(crate) const HASH: &str = "$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a";
pub(crate) const LOGIN: &str = "Authorization: Basic YW5uOnNlY3JldA==";

/// Starts a service that runs until the tests end, and returns its port.
pub(crate) fn service(name: &str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("its address").port();
    let name = name.to_owned();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let body = format!("{name}\n{}", head.join("\n"));
            let length = body.len();
            // haproxy's health checks close the connection at once.
            let _ = write!(
                stream,
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            );
        }
    });
    port
}

/// Registers a service. A route is `host/path`, followed by any of the words `password`, `exact` and `strip`.
pub(crate) fn register(store: &str, name: &str, port: u16, routes: &[&str]) {
    let route = |text: &&str| {
        let address = text.split(' ').next().expect("an address");
        let (host, path) = address.split_at(address.find('/').expect("a path"));
        let auth = text
            .contains(" password")
            .then(|| json!({"users": {"ann": HASH}}));
        json!({"host": host, "path": path, "exact": text.contains(" exact"), "strip": text.contains(" strip"),
            "options": {"auth": auth}})
    };
    put(
        store,
        (name, name),
        port,
        &routes.iter().map(route).collect::<Vec<_>>(),
    );
}

/// Writes the record of a service's instance on loopback. A route without a path gets `/`.
pub(crate) fn put(store: &str, (name, instance): (&str, &str), port: u16, routes: &[Value]) {
    put_value(
        store,
        &format!("/services/{name}/{instance}"),
        &record((name, instance), port, routes),
    );
}

pub(crate) fn record((name, instance): (&str, &str), port: u16, routes: &[Value]) -> Value {
    let mut routes = routes.to_vec();
    for route in routes
        .iter_mut()
        .filter(|route| route.get("path").is_none())
    {
        route["path"] = "/".into();
    }
    json!({"version": 1, "id": instance, "instance": instance, "name": name, "node": "n", "address": "127.0.0.1",
        "addresses": [{"address": "127.0.0.1", "family": "ipv4"}], "port": port, "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "state": "up",
        "tags": [], "meta": {}, "updated_at": "", "protected_routes": routes})
}

pub(crate) fn put_value(store: &str, key: &str, value: &Value) {
    let _ = Etcdctl::new(Release::V3_5, store).run(&["put", key, &value.to_string()]);
}

/// A request as a service received it.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) service: String,
    pub(crate) target: String,
    /// Names in lower case.
    pub(crate) headers: Vec<(String, String)>,
}

impl Received {
    /// All values of a header, joined by `|`.
    pub(crate) fn header(&self, name: &str) -> String {
        let values = self.headers.iter().filter(|(key, _)| key == name);
        values
            .map(|(_, value)| value.as_str())
            .collect::<Vec<_>>()
            .join("|")
    }
}

/// Sends a GET for `target` with these header lines. Fails with the status if no service answered.
pub(crate) fn send(proxy: SocketAddr, target: &str, headers: &[&str]) -> Result<Received, u16> {
    let text = format!(
        "GET {target} HTTP/1.1\r\n{}\r\nConnection: close\r\n\r\n",
        headers.join("\r\n")
    );
    let response = http::request(proxy, &text).unwrap_or_else(|reason| panic!("{text}: {reason}"));
    if response.status != 200 {
        return Err(response.status);
    }
    let mut lines = response.body.lines();
    let service = lines.next().expect("a name").to_owned();
    let target = lines
        .next()
        .and_then(|line| line.split(' ').nth(1))
        .expect("a request line")
        .to_owned();
    let headers = lines.filter_map(|line| line.split_once(':'));
    let headers = headers.map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()));
    Ok(Received {
        service,
        target,
        headers: headers.collect(),
    })
}

/// Waits until the proxy serves everything that was registered so far, and no worker with an older file accepts.
pub(crate) fn wait_until_served(store: &str, proxy: SocketAddr) {
    register(store, "last", service("last"), &["last.test/"]);
    wait::until("the last route", wait::LONG, || {
        (0..20).try_for_each(|_| match http::get_from(proxy, "last.test", "/")? {
            response if response.body.starts_with("last\n") => Ok(()),
            response => Err(response.body),
        })
    });
}
