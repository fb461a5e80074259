//! Slow, large, long and unusual requests through every front end, with Traefik as the reference.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::wait;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

use super::echo;
use super::fronts::{Front, Kind, assert_rows};
use super::service::Service;

struct Traffic {
    front: Front,
    /// Two instances of the routes `pair.test` and `timed.test`. The first also has all other routes.
    services: [Service; 2],
}

impl Traffic {
    fn start(kind: Kind) -> Self {
        let services = ["one", "two"].map(Service::start);
        let front = Front::start(kind, false, |store| {
            let shared = [
                json!({"host": "pair.test"}),
                json!({"host": "timed.test", "timeout_seconds": 1}),
            ];
            for (instance, service) in ["a", "b"].into_iter().zip(&services) {
                echo::put(store, ("pair", instance), service.port, &shared);
            }
            let routes = [
                json!({"host": "site.test"}),
                json!({"host": "secure.test"}),
                json!({"host": "*.wild.test"}),
                json!({"host": "small.test", "body_bytes_max": 1000}),
                json!({"host": "site.test", "path": "/api", "strip": true}),
            ];
            echo::put(store, ("site", "a"), services[0].port, &routes);
            let routes = [json!({"host": "site.test", "path": "/app/"})];
            echo::put(store, ("app", "a"), services[1].port, &routes);
            // The store is a gRPC server.
            let port = store.rsplit(':').next().unwrap().parse().unwrap();
            let routes = [
                json!({"host": "localhost", "options": {"http2": true}}),
                json!({"host": "localhost", "path": "/rpc", "strip": true, "options": {"http2": true}}),
            ];
            echo::put(store, ("grpc", "a"), port, &routes);
        });
        Self { front, services }
    }

    fn summary(&self, url: &str, options: &[&str]) -> String {
        self.front.curl(url, options).summary()
    }

    /// Sends the head of a request, and returns the open connection.
    fn open(&self, request: &str, host: &str, headers: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.front.plain).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(20)))
            .unwrap();
        let head = format!("{request} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        stream
    }

    fn socket(&self, host: &str) -> TcpStream {
        let stream = self.open(
            "GET /socket",
            host,
            "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n",
        );
        assert_eq!(status(&stream), "101");
        stream
    }

    /// The status of a request that fails, how often it arrived, and the instances that answer afterwards.
    fn after_failure(&self, host: &str, method: &str, path: &str) -> String {
        let status = self.summary(&format!("http://{host}{path}"), &["--request", method]);
        let line = format!("{method} {path}");
        let count: usize = self.services.iter().map(|one| one.count(&line)).sum();
        let answers = (0..8).map(|_| self.summary(&format!("http://{host}/"), &[]));
        let answers: BTreeSet<String> = answers.collect();
        let answers = answers
            .iter()
            .map(|answer| answer.trim_end_matches(" GET /"));
        format!(
            "{status}, sent {count}, then {}",
            answers.collect::<Vec<_>>().join(" ")
        )
    }

    /// The first line of a stream that does not end.
    fn first_event(&self, url: &str) -> String {
        let mut command = Command::new("curl");
        let to = self.front.address_for(url);
        command.args(["--silent", "--no-buffer", "--max-time", "10", "--insecure"]);
        command.args(["--connect-to", &format!("::{to}"), url]);
        let mut curl = command.stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(curl.stdout.take().unwrap()).lines().next();
        curl.kill().unwrap();
        curl.wait().unwrap();
        line.map(Result::unwrap).unwrap_or_default()
    }

    /// The service must see the request before its body is complete.
    fn upload(&self) -> String {
        let mut stream = self.open(
            "PUT /upload",
            "site.test",
            &format!("Content-Length: {}\r\n", 70 << 20),
        );
        let piece = vec![b'x'; 1 << 20];
        let first = stream.write_all(&piece);
        let arrived = wait::try_until("the upload", Duration::from_secs(20), || {
            (self.services[0].count("PUT /upload") == 1)
                .then_some(())
                .ok_or_else(String::new)
        });
        let rest = (1..70).try_for_each(|_| stream.write_all(&piece));
        let streams = first.is_ok() && arrived.is_ok() && rest.is_ok();
        format!(
            "{}, {}",
            status(&stream),
            if streams { "streams" } else { "stored" }
        )
    }

    fn unread_download(&self) -> String {
        let _unread = self.open("GET /download", "site.test", "");
        let ends = ["held back", "stored"];
        let end = wait::until("the download to end", wait::LONG, || {
            let end = ends.iter().find(|end| self.services[0].count(end) > 0);
            end.ok_or_else(String::new)
        });
        (*end).to_owned()
    }

    fn chunked(&self, bytes: usize) -> String {
        let body = "x".repeat(bytes);
        let options = ["--header", "Transfer-Encoding: chunked", "--data", &body];
        self.summary("http://small.test/", &options)
    }

    /// haproxy closes the connection after its refusal. curl gives up if that cuts its upload short, so this reads on.
    fn refusal_of_chunked(&self, bytes: usize) -> String {
        let mut stream = TcpStream::connect(self.front.plain).unwrap();
        stream.set_read_timeout(Some(wait::LONG)).unwrap();
        let head = "POST / HTTP/1.1\r\nHost: small.test\r\nTransfer-Encoding: chunked";
        let body = "x".repeat(bytes);
        let request = format!("{head}\r\n\r\n{bytes:x}\r\n{body}\r\n0\r\n\r\n");
        let _ = stream.write_all(request.as_bytes());
        status(&stream)
    }

    fn grpc(&self) -> String {
        let client = Etcdctl::new(
            Release::V3_5,
            &format!("https://localhost:{}", self.front.tls.port()),
        );
        let authority = self.front.file("ca.pem").display().to_string();
        let key = client.run(&[
            "--cacert",
            &authority,
            "get",
            "--keys-only",
            "/services/grpc/a",
        ]);
        key.trim().to_owned()
    }

    /// Whether the store knows the method that it receives for a path.
    fn knows_method(&self, path: &str) -> bool {
        let options = [
            "--header",
            "Content-Type: application/grpc",
            "--header",
            "TE: trailers",
            "--data",
            "",
        ];
        let answer = self
            .front
            .curl(&format!("https://localhost{path}"), &options);
        // 12 is UNIMPLEMENTED.
        !["12", ""].contains(&answer.header("grpc-status").as_str())
    }

    /// Whether two requests on one connection reach the service on one.
    fn reuse(&self) -> String {
        // A pause of the machine may outlast the idle connection.
        let is_reused = (0..5).any(|_| {
            let both = self
                .front
                .curl("http://site.test/", &["http://site.test/"])
                .body;
            let senders = both.split("connection-from: ").skip(1);
            let senders: Vec<_> = senders.map(|rest| rest.split("HTTP/").next()).collect();
            senders.len() == 2 && senders[0] == senders[1]
        });
        is_reused.to_string()
    }
}

/// Reads a response's head.
pub(super) fn status(stream: &TcpStream) -> String {
    let lines = BufReader::with_capacity(1, stream)
        .lines()
        .map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let status = head.first().and_then(|line| line.split(' ').nth(1));
    status.unwrap_or("none").to_owned()
}

pub(super) fn echoes(mut socket: &TcpStream) -> bool {
    let mut byte = [0];
    socket.write_all(b"x").is_ok() && socket.read_exact(&mut byte).is_ok() && byte == *b"x"
}

/// If a reused connection to the instance ends without a response, haproxy 3 closes the client's too. Its threads decide
/// which connection is reused.
fn closed_as_502(kind: Kind, result: &str) -> String {
    let version = Command::new(end_to_end::programs::system("haproxy"))
        .arg("-v")
        .output()
        .unwrap();
    let may_close = kind.proxy() == "haproxy"
        && !String::from_utf8_lossy(&version.stdout).contains("version 2.");
    match result.strip_prefix("none,") {
        Some(rest) if may_close => format!("502,{rest}"),
        _ => result.to_owned(),
    }
}

fn table_holds_for(kind: Kind) {
    let traffic = Traffic::start(kind);
    let (t, front) = (&traffic, &traffic.front);
    let large = "x".repeat(32_768);
    let secure = |url: &str, options: &[&str]| {
        t.summary(url, options)
            .replace(&front.tls.port().to_string(), "PORT")
    };
    #[rustfmt::skip]
    assert_rows(kind, &[
        ("a slow GET", &|| t.after_failure("timed.test", "GET", "/silence"), "504, sent 1, then one two"),
        ("a slow DELETE", &|| t.after_failure("timed.test", "DELETE", "/silence"), "504, sent 1, then one two"),
        ("a POST that crashes its handler", &|| closed_as_502(kind, &t.after_failure("timed.test", "POST", "/crash")), "502, sent 1, then one two"),
        ("the request after a GET that crashes every instance's handler", &|| {
            let statuses = ["crash", "", ""].map(|path| front.curl(&format!("http://pair.test/{path}"), &[]).status());
            statuses.join(" ")
        }, "502 200 200"),
        ("events over HTTPS", &|| t.first_event("https://secure.test/events"), "data: 1"),
        ("events without chunks", &|| t.first_event("http://site.test/unchunked-events"), "data: 1"),
        ("32 KB of response cookies", &|| front.curl("http://site.test/cookies", &[]).header("set-cookie").len().to_string(), "32023"),
        ("a request header of 32 KiB", &|| t.summary("http://site.test/", &["--header", &format!("Cookie: {large}")]), "one GET /"),
        ("the same over HTTP/2", &|| t.summary("https://secure.test/", &["--header", &format!("Cookie: {large}")]), "one GET /"),
        ("a URL of 32 KiB", &|| front.curl(&format!("http://site.test/api/{large}"), &[]).status(), "200"),
        ("an upload of 70 MiB", &|| t.upload(), "200, streams"),
        ("a download that is not read", &|| t.unread_download(), "held back"),
        ("a chunked body within body-max", &|| t.chunked(900), "one POST /"),
        ("a chunked body over body-max", &|| t.refusal_of_chunked(100_000), "413"),
        ("HTTP/2", &|| front.curl("https://secure.test/", &[]).head.split(' ').next().unwrap().to_owned(), "HTTP/2"),
        ("gRPC", &|| t.grpc(), "/services/grpc/a"),
        ("gRPC below a stripped path", &|| t.knows_method("/rpc/etcdserverpb.KV/Range").to_string(), "true"),
        ("the same with an encoded line break, which must not end the path", &|| t.knows_method("/rpc/etcdserverpb.KV/Range%0ax").to_string(), "false"),
        ("a WebSocket", &|| echoes(&t.socket("site.test")).to_string(), "true"),
        ("a WebSocket that is idle for the route's timeout", &|| format!("{:?}", t.socket("timed.test").read(&mut [0]).ok()), "Some(0) | = | -"),
        ("an encoded slash after a stripped path", &|| t.summary("http://site.test/api/a%2Fb%2B?c=%26", &[]), "one GET /a%2Fb%2B?c=%26"),
        ("two slashes after it", &|| t.summary("http://site.test/api/a//b", &[]), "one GET /a//b | = | one GET /a/b"),
        ("only a query after it", &|| t.summary("http://site.test/api?a", &[]), "one GET /?a"),
        ("an encoded letter in it", &|| t.summary("http://site.test/%61pi/a", &[]), "400 | one GET /%61pi/a | one GET /a"),
        ("HTTPS for a name below a wildcard route", &|| t.summary("https://one.wild.test/", &[]), "one GET /"),
        ("HTTP for that name", &|| t.summary("http://one.wild.test/", &[]), "one GET /"),
        ("a GET over HTTP to an HTTPS host", &|| secure("http://secure.test/a?b", &[]), "301 https://secure.test:PORT/a?b | = | -"),
        ("a POST over HTTP to an HTTPS host", &|| secure("http://secure.test/a", &["--data", "x"]), "308 https://secure.test:PORT/a | = | -"),
        ("a POST to /app beside the route /app/", &|| t.summary("http://site.test/app", &["--data", "x"]), "one POST /app"),
        ("the route /app/", &|| t.summary("http://site.test/app/x", &[]), "two GET /app/x"),
        ("a header with an underscore", &|| front.curl("http://site.test/", &["--header", "api_key: 1"]).received("api_key"), "1"),
        ("a header with a dot", &|| front.curl("http://site.test/", &["--header", "a.b: 1"]).received("a.b").len().to_string(), "0 | 1"),
        ("a response with X-Accel-Redirect", &|| t.summary("http://site.test/internal", &[]), "one GET /internal"),
        ("a service's status 599", &|| front.curl("http://site.test/599", &[]).status(), "599"),
        ("connections to the service are reused", &|| t.reuse(), "true"),
    ]);
}

#[test]
fn built_in_nginx_carries_the_traffic() {
    table_holds_for(Kind::BuiltIn("nginx"));
}

#[test]
fn built_in_haproxy_carries_the_traffic() {
    table_holds_for(Kind::BuiltIn("haproxy"));
}

#[test]
fn additions_change_no_result() {
    table_holds_for(Kind::Extended("nginx"));
    table_holds_for(Kind::Extended("haproxy"));
}

#[test]
fn nginx_carries_the_traffic_to_another_host() {
    table_holds_for(Kind::Fleet("nginx"));
}

#[test]
fn haproxy_carries_the_traffic_to_another_host() {
    table_holds_for(Kind::Fleet("haproxy"));
}

#[test]
fn the_shipped_nginx_template_carries_the_traffic() {
    table_holds_for(Kind::Shipped("nginx"));
}

#[test]
fn the_shipped_haproxy_template_carries_the_traffic() {
    table_holds_for(Kind::Shipped("haproxy"));
}

#[test]
fn peer_nginx_carries_the_traffic() {
    table_holds_for(Kind::NewNginx);
}

#[test]
fn peer_traefik_gives_the_reference_results() {
    table_holds_for(Kind::Traefik);
}

#[test]
fn more_websockets_than_the_soft_limit_of_files_are_held() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )
    .unwrap();
    for proxy in ["nginx", "haproxy"] {
        let traffic = Traffic::start(Kind::BuiltIn(proxy));
        let sockets: Vec<TcpStream> = (0..1_500).map(|_| traffic.socket("site.test")).collect();
        assert_eq!(
            traffic.summary("http://site.test/", &[]),
            "one GET /",
            "{proxy}"
        );
        assert!(sockets.iter().all(echoes), "{proxy}");
    }
}

#[test]
fn an_idle_websocket_outlasts_the_usual_timeouts() {
    let fronts = ["nginx", "haproxy"].map(|proxy| Traffic::start(Kind::BuiltIn(proxy)));
    let sockets = fronts.each_ref().map(|traffic| traffic.socket("site.test"));
    std::thread::sleep(Duration::from_secs(80));
    assert_eq!(sockets.each_ref().map(echoes), [true; 2]);
}

#[test]
fn a_reload_of_haproxy_logs_no_line_for_each_route() {
    let traffic = Traffic::start(Kind::BuiltIn("haproxy"));
    let store = traffic.front.store.endpoint();
    for name in ["new", "newer"] {
        let host = format!("{name}.test");
        echo::put(
            &store,
            (name, "a"),
            traffic.services[0].port,
            &[json!({"host": host})],
        );
        wait::until("the new route", wait::LONG, || {
            match traffic.summary(&format!("http://{host}/"), &[]) {
                found if found == "one GET /" => Ok(()),
                found => Err(found),
            }
        });
    }
    let lines = traffic.front.process.lines();
    let about_routes: Vec<_> = lines
        .iter()
        .filter(|line| line.contains("route_site.test"))
        .collect();
    assert_eq!(about_routes, [""; 0]);
}
