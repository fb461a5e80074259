//! Services answer to their names: `muster dns` on a real store, asked by `dig`, by glibc's resolver, and by other clients that
//! send messages to its port.

mod forwarding;
mod relaying;
mod resolvers;
mod restart;

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::dns::Dns;
use end_to_end::docker::{Container, Engine};
use end_to_end::error_output::ErrorOutput;
use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::haproxy::Haproxy;
use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;
use end_to_end::process::{Process, Signal};
use end_to_end::registry::Service;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, programs, wait, web};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// The services to register: two tags, a port with a name, a text, a name that is not a DNS label.
const SERVICES: &str = "services:
- {name: shop, address: 10.0.0.1, port: 8080, id: shop-1, tags: [v1], meta: {txt: path=/}}
- {name: shop, address: 10.0.0.2, port: 8081, id: shop-2, tags: [v2], weight: 50}
- {name: shop, address: 10.0.0.3, port: 8082, id: shop-3, maintenance: true}
- {name: My API, address: 'fd00::7', port: 443, id: api-1}
";

/// A store, and a server that takes its names from there.
struct Fixture {
    store: Store,
    server: Agent,
    port: u16,
}

impl Fixture {
    fn new(flags: &[&str]) -> Self {
        Self::forwarding("off", flags)
    }

    fn forwarding(forward: &str, flags: &[&str]) -> Self {
        let store = Store::start(StoreKind::Muster(MUSTER.into()));
        let port = port::free();
        let listen = format!("127.0.0.1:{port}");
        let server = Agent::dns(MUSTER, &listen, &store.endpoint(), forward)
            .with(flags)
            .started();
        Self {
            store,
            server,
            port,
        }
    }

    /// The output of `dig` for these arguments, without the parts that differ between runs.
    fn dig(&self, words: &str) -> String {
        dig(&format!("-p {} @127.0.0.1 {words}", self.port))
    }

    /// The records in the answer, without their times, sorted.
    fn records_of(&self, words: &str) -> Vec<String> {
        let text = self.dig(&format!("+noall +answer +nottlid {words}"));
        let fields = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut lines: Vec<String> = text.lines().map(fields).collect();
        lines.sort();
        lines
    }

    #[track_caller]
    fn becomes(&self, words: &str, wanted: &[&str]) {
        wait::until(&format!("{words} to be {wanted:?}"), wait::LONG, || {
            let output = self.records_of(words);
            if output == wanted {
                Ok(())
            } else {
                Err(format!("{output:?}"))
            }
        });
    }

    /// The code of an answer: `NOERROR`, `SERVFAIL`, …
    fn status(&self, words: &str) -> String {
        let text = self.dig(words);
        let status = text.split("status: ").nth(1);
        let status = status.and_then(|rest| rest.split(',').next());
        status.unwrap_or_else(|| text.trim()).to_owned()
    }
}

fn put(client: &Etcdctl, key: &str, value: &str) {
    assert_eq!(client.run(&["put", key, value]).trim(), "OK");
}

pub(crate) fn dig(words: &str) -> String {
    let mut command = Command::new(programs::system("dig"));
    // Without its user's settings.
    command.args(["-r", "+tries=2", "+time=5"]);
    let output = command.args(words.split(' ')).output().expect("dig runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn dig_resolves_the_registrator_s_records() {
    let fixture = Fixture::new(&["--domain", "muster.internal,service.consul"]);
    let folder = tempfile::tempdir().expect("temporary folder");
    let endpoint = fixture.store.endpoint();
    let _registrator = Agent::registrator_of_file(MUSTER, folder.path(), &endpoint, SERVICES)
        .with(&["--ip", "192.0.2.9"])
        .started();
    fixture.becomes(
        "shop.muster.internal",
        &[
            "shop.muster.internal. IN A 10.0.0.1",
            "shop.muster.internal. IN A 10.0.0.2",
        ],
    );
    for (words, wanted) in [
        (
            "v2.shop.service.consul",
            &["v2.shop.service.consul. IN A 10.0.0.2"][..],
        ),
        (
            "AAAA my-api.muster.internal",
            &["my-api.muster.internal. IN AAAA fd00::7"],
        ),
        (
            "TXT ShOp.muster.internal",
            &["ShOp.muster.internal. IN TXT \"path=/\""],
        ),
        (
            "+tcp v1.shop.muster.internal",
            &["v1.shop.muster.internal. IN A 10.0.0.1"],
        ),
        (
            "+noedns v1.shop.muster.internal",
            &["v1.shop.muster.internal. IN A 10.0.0.1"],
        ),
        (
            "NS muster.internal",
            &["muster.internal. IN NS muster.internal."],
        ),
        ("muster.internal", &["muster.internal. IN A 127.0.0.1"]),
    ] {
        assert_eq!(fixture.records_of(words), wanted, "{words}");
    }
    let ports = fixture.records_of("SRV shop.muster.internal");
    let targets: Vec<&str> = ports
        .iter()
        .filter_map(|line| line.split(' ').nth(6))
        .collect();
    assert!(
        ports[0].contains("SRV 10 100 8080") && ports[1].contains("SRV 10 50 8081"),
        "{ports:?}"
    );
    for (target, address) in targets.iter().zip(["10.0.0.1", "10.0.0.2"]) {
        assert_eq!(fixture.dig(&format!("+short {target}")).trim(), address);
    }
    for (words, status) in [
        ("none.muster.internal", "NXDOMAIN"),
        ("MX shop.muster.internal", "NOERROR"),
        ("-t TYPE65280 shop.muster.internal", "NOERROR"),
        ("example.com", "REFUSED"),
        ("-c CH -t TXT version.bind", "REFUSED"),
        ("+opcode=notify muster.internal", "NOTIMP"),
        ("+edns=1 +noednsneg shop.muster.internal", "BADVERS"),
    ] {
        assert_eq!(fixture.status(words), status, "{words}");
    }
    assert!(
        fixture
            .dig("AXFR muster.internal")
            .contains("Transfer failed")
    );
    fixture.becomes(
        "n1.node.muster.internal",
        &["n1.node.muster.internal. IN A 192.0.2.9"],
    );
}

#[test]
fn many_instances_are_returned_over_tcp() {
    let fixture = Fixture::new(&[]);
    let client = fixture.store.client();
    for number in 1..=100 {
        let key = format!("/services/many/h:{number}:80");
        put(&client, &key, &format!("10.0.1.{number}:80"));
    }
    let all = || fixture.dig("+short many.muster.internal").lines().count();
    wait::until("all instances to be returned", wait::LONG, || match all() {
        100 => Ok(()),
        other => Err(other.to_string()),
    });
    let cut = fixture.dig("+ignore +noedns many.muster.internal");
    assert!(
        cut.contains("flags: qr aa tc rd ra;") && cut.contains("ANSWER: 29"),
        "{cut}"
    );
    // Never in the same order.
    let first = || fixture.dig("+tcp +short many.muster.internal");
    assert_ne!(first(), first());
}

#[test]
fn malformed_messages_do_not_disturb_the_server() {
    let fixture = Fixture::new(&[]);
    put(
        &fixture.store.client(),
        "/services/shop/h:a:80",
        "10.0.0.1:80",
    );
    fixture.becomes(
        "shop.muster.internal",
        &["shop.muster.internal. IN A 10.0.0.1"],
    );
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    socket
        .connect(("127.0.0.1", fixture.port))
        .expect("loopback");
    socket
        .set_read_timeout(Some(Duration::from_secs(10)))
        .expect("set");
    let question = |flags: u8, questions: u8| {
        let mut bytes = vec![7, 7, flags, 0, 0, questions, 0, 0, 0, 0, 0, 0];
        bytes.extend(b"\x04shop\x06muster\x08internal\0\0\x01\0\x01");
        bytes
    };
    let mut answer = [0; 9_000];
    // Noise, an answer, and garbage of all sizes get nothing or a refusal; the next question gets its answer.
    socket.send(b"").expect("sent");
    socket.send(&question(0x80, 1)).expect("sent");
    let mut bytes: Vec<u8> = (0..=255_u8).cycle().take(8_999).collect();
    // No answers these, or they would be ignored.
    bytes[2] = 0;
    for length in [1, 11, 12, 13, 100, 4_096, 4_097, 8_999] {
        socket.send(&bytes[..length]).expect("sent");
    }
    // Several tasks serve the socket, so responses may arrive in any order.
    let mut ask = |questions: u8| {
        socket.send(&question(0, questions)).expect("sent");
        loop {
            let length = socket.recv(&mut answer).expect("an answer");
            assert!(answer[2] & 0x80 != 0 && length <= 512);
            if answer[..2] == [7, 7] {
                break answer[..length].to_vec();
            }
        }
    };
    assert_eq!(ask(2)[3] & 0x0f, 1, "two questions are a format error");
    assert!(ask(1).ends_with(&[10, 0, 0, 1]));
}

/// The shipped template, once rendered, needs neither confd nor a reload when instances change.
#[test]
fn haproxy_follows_instances_by_itself() {
    let fixture = Fixture::new(&[]);
    let engine = Engine::of_machine();
    let service = Service::new(fixture.store.client());
    let _registrator = Agent::registrator(MUSTER, &engine, &fixture.store.endpoint()).started();
    let mut containers = vec![web::start(&engine, service.name())];
    service.becomes(&containers.iter().collect::<Vec<_>>());

    let confdir = Confdir::new();
    let template =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("templates/haproxy-dns/haproxy-dns.cfg.tera");
    let template = std::fs::read_to_string(template).expect("the template");
    let port = port::free();
    let route = format!("{{host: _, path: /, service: {}}}", service.name());
    let vars = format!(
        "vars: {{listen: '127.0.0.1:{port}', dns: '127.0.0.1:{}', domain: muster.internal, suffix: localhost, \
         routes: [{route}], balance: roundrobin, instances_max: 5, maxconn: 100, timeout: 60s, hard_stop_after: 5s}}",
        fixture.port
    );
    confdir.add("haproxy", "/services", &template, &vars);
    let endpoint = fixture.store.endpoint();
    let confd = Agent::confd_flags(MUSTER, confdir.path(), &endpoint, &["--onetime"]);
    let rendered = confd.command().output().expect("confd runs").status;
    assert!(rendered.success());
    let haproxy = Haproxy::start(&confdir.output("haproxy"));
    let worker = haproxy.worker();

    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let serves_exactly = |containers: &[Container]| {
        let expected = containers.iter().map(|one| one.short_id().to_owned());
        let expected: BTreeSet<String> = expected.collect();
        wait::until(
            "haproxy to serve exactly the running containers",
            wait::LONG,
            || web::are_behind(address, &expected),
        );
    };
    serves_exactly(&containers);
    containers.push(web::start(&engine, service.name()));
    containers.push(web::start(&engine, service.name()));
    serves_exactly(&containers);
    containers.remove(0);
    serves_exactly(&containers);
    assert_eq!(haproxy.worker(), worker, "it was not reloaded");
}

#[test]
fn nginx_follows_instances_by_itself() {
    let fixture = Fixture::new(&[]);
    let endpoint = fixture.store.endpoint();
    let start = |instance: &str| {
        let (server, port) = web::process(instance);
        let mut register = Command::new(MUSTER);
        register.args([
            "ctl",
            "--endpoints",
            &endpoint,
            "service",
            "register",
            "shop",
        ]);
        register.args(["--address", "127.0.0.1", "--port", &port.to_string()]);
        (Process::spawn("service register", &mut register), server)
    };
    let (mut registration, _first) = start("first");
    fixture.becomes(
        "shop.muster.internal",
        &["shop.muster.internal. IN A 127.0.0.1"],
    );
    let (confdir, port) = (Confdir::new(), port::free());
    let vars = format!(
        "vars: {{listen: '127.0.0.1:{port}', dns: '127.0.0.1:{}', domain: muster.internal, suffix: localhost, timeout: 60s, \
         body_max: 1m, pid: nginx.pid, error_log: stderr, access_log: 'off', temp_dir: .}}",
        fixture.port
    );
    confdir.add(
        "nginx",
        "/services",
        include_str!("../../templates/nginx-dns/nginx-dns.conf.tera"),
        &vars,
    );
    let confd = Agent::confd_flags(MUSTER, confdir.path(), &endpoint, &["--onetime"]);
    assert!(
        confd
            .command()
            .output()
            .expect("confd runs")
            .status
            .success()
    );
    let mut nginx = Command::new(programs::peer("nginx/sbin/nginx"));
    nginx
        .args([
            "-e",
            "stderr",
            "-g",
            "daemon off; master_process off; user nobody nogroup;",
            "-p",
        ])
        .arg(confdir.path());
    let _nginx = Process::spawn("nginx", nginx.arg("-c").arg(confdir.output("nginx")));
    let serves = |expected: &[&str]| {
        wait::until(&format!("nginx to serve {expected:?}"), wait::LONG, || {
            let found = web::instances_of(([127, 0, 0, 1], port).into(), "shop.localhost", 8)?;
            found
                .iter()
                .eq(expected)
                .then_some(())
                .ok_or(format!("{found:?}"))
        });
    };
    serves(&["first"]);
    let _second = start("second");
    serves(&["first", "second"]);
    registration.signal(Signal::TERM);
    serves(&["second"]);
}

/// Asks for addresses without a pause. Returns when the last query was sent whose answer had this one; sets `seen` at the first.
fn last_seen(
    port: u16,
    name: &str,
    address: [u8; 4],
    seen: &AtomicBool,
    stop: &AtomicBool,
) -> Option<Instant> {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    socket.connect(("127.0.0.1", port)).expect("loopback");
    socket
        .set_read_timeout(Some(Duration::from_secs(10)))
        .expect("set");
    let mut question = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        question.push(u8::try_from(label.len()).expect("a short label"));
        question.extend(label.bytes());
    }
    question.extend(b"\0\0\x01\0\x01");
    let mut last = None;
    let mut answer = [0; 512];
    while !stop.load(Ordering::Relaxed) {
        let sent_at = Instant::now();
        socket.send(&question).expect("sent");
        let length = socket.recv(&mut answer).expect("an answer");
        if answer[..length].windows(4).any(|bytes| bytes == address) {
            last = Some(sent_at);
            seen.store(true, Ordering::Relaxed);
        }
    }
    last
}

#[test]
fn a_container_that_stops_is_gone_from_answers_at_once() {
    let fixture = Fixture::new(&["--node", "here"]);
    let engine = Engine::of_machine();
    let service = Service::new(fixture.store.client());
    let _registrator = Agent::registrator(MUSTER, &engine, &fixture.store.endpoint()).started();
    let containers: Vec<Container> = (0..2)
        .map(|_| web::start(&engine, service.name()))
        .collect();
    let name = format!("{}.muster.internal", service.name());
    let record = |container: &Container| format!("{name}. IN A {}", container.address());
    let mut both: Vec<String> = containers.iter().map(record).collect();
    both.sort();
    fixture.becomes(&name, &both.iter().map(String::as_str).collect::<Vec<_>>());
    let [goes, stays] = &containers[..] else {
        unreachable!()
    };
    let address: std::net::Ipv4Addr = goes.address().parse().expect("an address");
    let back = fixture.dig(&format!("+short -x {address}"));
    assert!(back.ends_with(&format!("{name}.\n")), "{back}");

    let (seen, stop) = (AtomicBool::new(false), AtomicBool::new(false));
    let (gone, last) = std::thread::scope(|scope| {
        let asking = scope.spawn(|| last_seen(fixture.port, &name, address.octets(), &seen, &stop));
        // Does not panic: the scope would wait forever for the thread. A failure shows in `last`.
        let _ = wait::try_until("the first answer", wait::LONG, || {
            seen.load(Ordering::Relaxed)
                .then_some(())
                .ok_or_else(String::new)
        });
        goes.docker(&["stop", "--time=0"]);
        service.becomes(&[stays]);
        let gone = Instant::now();
        fixture.becomes(&name, &[&record(stays)]);
        stop.store(true, Ordering::Relaxed);
        (gone, asking.join().expect("it asked"))
    });
    // It takes some 2 ms; the rest is for a machine on which the server has to wait for its turn.
    let late = last
        .expect("it was there at first")
        .saturating_duration_since(gone);
    assert!(
        late < Duration::from_millis(250),
        "still returned {late:?} after its key was gone"
    );
}

#[test]
fn answers_go_on_without_the_store_for_as_long_as_allowed() {
    let status = format!("127.0.0.1:{}", port::free());
    let health: SocketAddr = status.parse().expect("an address");
    let mut fixture = Fixture::new(&["--status-listen", &status, "--stale-max", "2s"]);
    put(
        &fixture.store.client(),
        "/services/shop/h:a:80",
        "10.0.0.1:80",
    );
    let record = "shop.muster.internal. IN A 10.0.0.1";
    fixture.becomes("shop.muster.internal", &[record]);
    assert_eq!(
        http::get(health, "/healthz").expect("an answer").status,
        200
    );
    let killed_at = Instant::now();
    fixture.store.kill();
    let output = fixture.records_of("shop.muster.internal");
    // After a stall, --stale-max may already have passed.
    let is_late = killed_at.elapsed() >= Duration::from_secs(2);
    assert!(
        output == [record] || (is_late && output.is_empty()),
        "{output:?}"
    );
    wait::until("answers to end", wait::LONG, || {
        match fixture.status("shop.muster.internal").as_str() {
            "SERVFAIL" => Ok(()),
            other => Err(other.to_owned()),
        }
    });
    assert_eq!(
        http::get(health, "/healthz").expect("an answer").status,
        503
    );
    fixture.store.restart();
    fixture.becomes("shop.muster.internal", &[record]);
    let page = http::get(health, "/metrics").expect("an answer").body;
    for metric in [
        "muster_dns_queries_total{type=\"A\",outcome=\"answered\"}",
        "muster_dns_queries_total{type=\"A\",outcome=\"failed\"}",
        "muster_dns_mirror_age_seconds 0\n",
    ] {
        assert!(page.contains(metric), "{metric} in\n{page}");
    }
}

#[test]
fn other_names_are_forwarded_but_never_to_the_server_itself() {
    let upstream = Dns::start(&[("_x._tcp.example.test", 1, 2, 3, "host.example.test")]);
    let fixture = Fixture::forwarding(&upstream.address().to_string(), &[]);
    let record = "_x._tcp.example.test. IN SRV 1 2 3 host.example.test.";
    fixture.becomes("SRV _x._tcp.example.test", &[record]);
    assert_eq!(fixture.status("SRV _y._tcp.example.test"), "NXDOMAIN");
    assert_eq!(
        fixture.status("+norecurse SRV _x._tcp.example.test"),
        "REFUSED"
    );

    let port = port::free();
    let own = format!("127.0.0.1:{port}");
    let mut lone = Agent::dns(MUSTER, &own, &fixture.store.endpoint(), &own);
    lone.start()
        .wait_line("no upstream name server found", wait::LONG);
    let output = dig(&format!("-p {port} @127.0.0.1 example.test"));
    assert!(output.contains("status: SERVFAIL"), "{output}");
}

#[test]
fn a_port_in_use_is_reported_in_one_line() {
    let mut fixture = Fixture::new(&[]);
    let process = fixture.server.process();
    process.wait_line("answers DNS questions at", wait::LONG);
    let listen = format!("127.0.0.1:{}", fixture.port);
    let second = Agent::dns(MUSTER, &listen, &fixture.store.endpoint(), "off");
    let error_output = ErrorOutput::of(&mut second.command());
    let pid = fixture.server.process().pid();
    assert_eq!(
        error_output.error,
        format!(
            "listen on {listen} for DNS: Address already in use (os error 98), by muster (process {pid})"
        )
    );
    fixture.server.stop();
}

/// Runs a program in a member's network, where `resolv` replaces the machine's own file.
fn resolving(net: &Net, resolv: &Path, words: &str) -> String {
    let script = format!(
        "mount --bind {} /etc/resolv.conf && exec {words}",
        resolv.display()
    );
    let output = net
        .command(0, &programs::system("unshare"))
        .args(["--mount", "--map-root-user", "sh", "-c", &script])
        .output()
        .expect("unshare runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text + &String::from_utf8_lossy(&output.stderr)
}

#[test]
fn glibc_resolves_and_clients_outside_allowed_networks_are_refused() {
    let net = Net::new(1);
    let folder = tempfile::tempdir().expect("temporary folder");
    let resolv = folder.path().join("resolv.conf");
    let address = net.address(0);
    std::fs::write(
        &resolv,
        format!("nameserver {address}\nsearch muster.internal\n"),
    )
    .expect("written");
    let client = format!("http://{address}:2379");
    let mut store = net.command(0, Path::new(MUSTER));
    store
        .args(["store", "--data-dir"])
        .arg(folder.path().join("data"));
    store.args([
        "--listen-client-urls",
        &client,
        "--advertise-client-urls",
        &client,
    ]);
    let mut store = Process::spawn("store", &mut store);
    store.wait_line("ready to serve client requests", wait::LONG);
    // Every address of its host, at the port that resolvers ask.
    let mut command = net.command(0, Path::new(MUSTER));
    command.args(["dns", "--forward", "off", "--endpoints", &client]);
    let mut server = Process::spawn("muster dns", &mut command);
    server.wait_line(
        &format!("answers DNS questions at {address}:53"),
        wait::LONG,
    );
    let mut put = net.command(0, Path::new(MUSTER));
    put.args([
        "ctl",
        "--endpoints",
        &client,
        "put",
        "/services/shop/h:a:80",
        "10.0.0.1:80",
    ]);
    assert!(put.output().expect("it runs").status.success());

    wait::until("glibc to find the service", wait::LONG, || {
        let output = resolving(&net, &resolv, "getent ahosts shop");
        if output.starts_with("10.0.0.1 ") {
            Ok(())
        } else {
            Err(output)
        }
    });
    let back = resolving(&net, &resolv, "getent hosts 10.0.0.1");
    assert!(back.contains("h-a-80.shop.muster.internal"), "{back}");
    assert_eq!(
        resolving(&net, &resolv, "getent ahosts none.muster.internal"),
        ""
    );

    // This end of the veth pair is neither its host nor a container there.
    let outsider = dig(&format!("@{address} shop.muster.internal"));
    assert!(outsider.contains("status: REFUSED"), "{outsider}");
    server.signal(Signal::TERM);
    server.wait_exit(wait::LONG);
    command.args(["--allow", "198.18.0.0/15"]);
    let _server = Process::spawn("muster dns", &mut command);
    wait::until("outside clients to be answered", wait::LONG, || {
        let output = dig(&format!("+short @{address} shop.muster.internal"));
        if output == "10.0.0.1\n" {
            Ok(())
        } else {
            Err(output)
        }
    });
}

/// Builds the image `box`, which has only busybox.
fn build_box(engine: &Engine, folder: &Path) {
    std::fs::write(
        folder.join("Dockerfile"),
        "FROM scratch\nCOPY busybox /bin/busybox\n",
    )
    .and_then(|()| std::fs::copy(programs::busybox(), folder.join("busybox")))
    .expect("written");
    let context = folder.display().to_string();
    engine
        .run(&["build", "--tag", "box", &context])
        .expect("an image");
}

/// Each with its own resolver configuration, as people start them.
#[test]
fn containers_resolve_services_without_extra_configuration() {
    let own = OwnEngine::start(&[]);
    let engine = own.engine();
    let folder = tempfile::tempdir().expect("temporary folder");
    build_box(&engine, folder.path());

    let client = "http://127.0.0.1:2379";
    let mut store = own.beside(Path::new(MUSTER));
    store.args(["store", "--listen-client-urls", client, "--data-dir"]);
    let mut store = Process::spawn("store", store.arg(folder.path().join("data")));
    store.wait_line("ready to serve client requests", wait::LONG);
    let mut command = own.beside(Path::new(MUSTER));
    command.args(["dns", "--forward", "off", "--endpoints", client]);
    let mut server = Process::spawn("muster dns", &mut command);
    // The address of the bridge that containers are on.
    server.wait_line("answers DNS questions at 172.17.0.1:53", wait::LONG);
    let mut put = own.beside(Path::new(MUSTER));
    put.args([
        "ctl",
        "--endpoints",
        client,
        "put",
        "/services/shop/h:a:80",
        "10.0.0.1:80",
    ]);
    assert!(put.output().expect("it runs").status.success());

    let look_up = |network| {
        let run = [
            "run",
            "--rm",
            "--network",
            network,
            "--dns",
            "172.17.0.1",
            "box",
        ];
        let command = [
            "/bin/busybox",
            "nslookup",
            "-type=a",
            "shop.muster.internal",
        ];
        let output = engine.run(&[&run[..], &command].concat())?;
        output.contains("10.0.0.1").then_some(()).ok_or(output)
    };
    // On the default bridge a container sends its own queries; on other networks the engine forwards them.
    wait::until("a container to find the service", wait::LONG, || {
        look_up("bridge")
    });
    for network in ["first", "second"] {
        engine
            .run(&["network", "create", network])
            .expect("a network");
        look_up(network).expect("the first query from a new network is answered");
    }
    let file = folder.path().join("compose.yaml");
    let app = "{image: box, dns: 172.17.0.1, command: /bin/busybox nslookup -type=a shop.muster.internal}";
    std::fs::write(&file, format!("version: '3.8'\nservices:\n  app: {app}\n")).expect("written");
    let found = own.compose(&file, &["run", "--rm", "-T", "app"]);
    assert!(found.contains("10.0.0.1"), "{found}");
}

#[test]
fn up_answers_for_its_services() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let endpoint = format!("http://127.0.0.1:{}", port::free());
    let port = port::free();
    let mut command = Command::new(MUSTER);
    command.args([
        "up",
        "--without",
        "registrator,confd",
        "--listen-client-urls",
        &endpoint,
    ]);
    command.arg(format!("--dns=127.0.0.1:{port}"));
    command.arg("--data-dir").arg(folder.path());
    command
        .env("MUSTER_DNS_FORWARD", "off")
        .env("MUSTER_DNS_DOMAIN", "test.internal");
    let mut up = Process::spawn("muster up", &mut command);
    up.wait_line("muster is up", wait::LONG);
    up.wait_line("0 services below test.internal", wait::LONG);
    let client = Etcdctl::new(Release::V3_5, &endpoint);
    put(&client, "/services/shop/h:a:80", "10.0.0.1:80");
    wait::until("the service to have a name", wait::LONG, || {
        let output = dig(&format!("+short -p {port} @127.0.0.1 shop.test.internal"));
        if output == "10.0.0.1\n" {
            Ok(())
        } else {
            Err(output)
        }
    });
    up.signal(Signal::TERM);
    assert!(up.wait_exit(wait::LONG).success());
}
