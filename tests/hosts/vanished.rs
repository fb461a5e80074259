//! A host vanishes under GETs and POSTs, with and without a majority. `--nocapture` prints the counts.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::process::Signal;
use end_to_end::wait;
use serde_json::json;

use super::{await_instances, await_voters, hosts_in};

/// Requests are sent from this long before the host vanishes until this long after.
const SPAN: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(7));
const FAILURES_END: Duration = Duration::from_secs(4);
const WAIT_MAX: Duration = Duration::from_secs(15);
/// Between the requests of each kind. Far below the proxies' idle timeout, so they keep connections to every instance.
const PAUSE: Duration = Duration::from_millis(30);
/// `shared.test` has an instance on every host, and `alone.test` only one, on the host that vanishes.
const KINDS: [(&str, &str); 3] = [("GET", "shared"), ("POST", "shared"), ("POST", "alone")];

/// Registers a server in this process as an instance on `node`, so that only that host connects to it.
fn serve(net: &Net, writer: &Host, service: &str, node: &'static str) {
    let listener = TcpListener::bind((net.outside(), 0)).unwrap();
    let at = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || {
                let reply =
                    format!("HTTP/1.1 200 OK\r\nX-Instance: {node}\r\nContent-Length: 0\r\n\r\n");
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let mut ends = lines.filter(String::is_empty);
                ends.try_for_each(|_| (&stream).write_all(reply.as_bytes()))
            });
        }
    });
    let record = json!({"version": 1, "id": node, "instance": node, "name": service, "node": node, "address": at.ip(),
        "addresses": [{"address": at.ip(), "family": "ipv4"}], "port": at.port(), "proto": "tcp", "port_name": "80",
        "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": "",
        "routes": [{"host": format!("{service}.test"), "path": "/"}]});
    writer.run(&format!(
        "muster ctl put /services/{service}/{node} '{record}'"
    ));
}

fn succeeds(front_end: SocketAddr, (method, service): (&str, &str)) -> bool {
    let mut stream = TcpStream::connect(front_end).unwrap();
    stream.set_read_timeout(Some(2 * WAIT_MAX)).unwrap();
    let head = format!("{method} / HTTP/1.1\r\nHost: {service}.test\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).is_ok() && status == *b"HTTP/1.1 200"
}

/// Each request has a thread, so that one that waits holds up no later one.
fn unplug_third_host(net: &Net, hosts: &[Host; 3], drill: &str) {
    for host in &hosts[..2] {
        await_instances(host, "shared.test", &["h1", "h2", "h3"]);
        await_instances(host, "alone.test", &["h3"]);
    }
    let (began, mut vanished, mut requests) = (Instant::now(), None::<Instant>, Vec::new());
    while vanished.is_none_or(|at| at.elapsed() < SPAN.1) {
        if vanished.is_none() && began.elapsed() >= SPAN.0 {
            net.unplug(2);
            vanished = Some(Instant::now());
        }
        for (at, kind) in [0, 1]
            .into_iter()
            .flat_map(|at| KINDS.map(|kind| (at, kind)))
        {
            let (front_end, started) = (hosts[at].front_end(), Instant::now());
            let request = thread::spawn(move || (succeeds(front_end, kind), started.elapsed()));
            requests.push((at, kind, started, request));
        }
        thread::sleep(PAUSE);
    }
    let results = Vec::from_iter(requests.into_iter().map(|(at, kind, started, request)| {
        let (has_succeeded, took) = request.join().unwrap();
        (at, kind, (!has_succeeded).then_some(started), took)
    }));
    for (at, proxy) in ["nginx", "haproxy"].into_iter().enumerate() {
        for kind in KINDS {
            let own = results.iter().filter(|one| (one.0, one.1) == (at, kind));
            let failed = own
                .clone()
                .filter_map(|one| Some(one.2? - vanished.unwrap()));
            let (last, slowest) = (failed.clone().max(), own.clone().map(|one| one.3).max());
            let (sent, failed) = (own.count(), failed.count());
            let counts = format!(
                "{drill}, {proxy}, {kind:?}: {failed} of {sent} failed, the last began after {last:.1?}; the slowest took {slowest:.1?}"
            );
            println!("{counts}");
            assert!(slowest < Some(WAIT_MAX), "{counts}");
            match kind {
                (_, "alone") => assert!(failed > sent / 2, "{counts}"),
                _ => assert!(last < Some(FAILURES_END), "{counts}"),
            }
        }
    }
}

#[test]
fn no_request_fails_four_seconds_after_a_host_has_vanished_and_none_waits_long() {
    let net = Net::new(3);
    let mut hosts: [Host; 3] = hosts_in(&net);
    let mut join = String::new();
    for (host, flags) in hosts
        .iter_mut()
        .zip(["--proxy nginx", "--proxy haproxy", ""])
    {
        host.start(&format!("muster up --without registrator {flags} {join}"));
        host.muster().wait_line("muster is up", wait::LONG);
        join = format!("--join {}", host.run("muster invite --quiet"));
    }
    await_voters(&hosts[0]);
    for node in ["h1", "h2", "h3"] {
        serve(&net, &hosts[0], "shared", node);
    }
    serve(&net, &hosts[0], "alone", "h3");
    unplug_third_host(&net, &hosts, "with a majority");
    net.heal();
    await_instances(&hosts[1], "alone.test", &["h3"]);
    hosts[1].stop(Signal::KILL);
    unplug_third_host(&net, &hosts, "without a majority");
    let write = hosts[0].try_run("muster ctl put /lost x --command-timeout 1s");
    assert!(write.is_err());
}
