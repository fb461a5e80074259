//! `muster explain` for a service that has no route and that a custom template lists. The engine is a mock.

use std::io::{ErrorKind, Write as _};
use std::net::TcpListener;
use std::process::Command;

use end_to_end::confdir::Confdir;
use end_to_end::fake_engine::{FakeEngine, container};
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, wait};
use serde_json::json;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");
/// The mock finds a container only by its id.
const ID: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";

/// The binary with only the store and the engine in its environment.
fn muster(store: &str, engine: &str, line: &str) -> Command {
    let mut command = Command::new(MUSTER);
    command.args(line.split(' ')).env_clear();
    command.envs([("MUSTER_ENDPOINTS", store), ("DOCKER_HOST", engine)]);
    command
}

/// The exit status and all output.
fn run(mut command: Command) -> (i32, String) {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

/// An engine whose container `web-1` of the service `web` publishes this port on loopback.
fn engine_with_web(port: u16) -> FakeEngine {
    let mut web = container(ID, "web-1", "10.0.0.7", None);
    web["Config"]["Labels"] = json!({"muster.name": "web"});
    web["NetworkSettings"]["Ports"]["80/tcp"] =
        json!([{"HostIp": "127.0.0.1", "HostPort": port.to_string()}]);
    let engine = FakeEngine::start();
    engine.put(web);
    engine
}

#[test]
fn explain_shows_the_record_the_file_and_on_request_the_connection() {
    let listener = TcpListener::bind(("127.0.0.1", port::free())).unwrap();
    let address = listener.local_addr().unwrap();
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let mock = engine_with_web(address.port());
    let (endpoint, engine) = (store.endpoint(), mock.address());
    let confdir = Confdir::new();
    let template = "{% for instance in services(name='web', state='up') %}server {{ instance.hostport }};{% endfor %}";
    confdir.add("app", "/services/", template, "");
    let folder = confdir.path().display();
    let confd = format!("confd --confdir {folder} --state-dir {folder}/state --status-name edge");
    let _agents = ["registrator --ip 127.0.0.1", &confd]
        .map(|line| Process::spawn(line, &mut muster(&endpoint, &engine, line)));
    let no_engine = format!("unix://{folder}/missing.sock");
    let shows = |engine: &str, line: &str, status: i32, parts: &[&str]| {
        wait::until(line, wait::LONG, || {
            let (actual, text) = run(muster(&endpoint, engine, line));
            let is_shown = actual == status && parts.iter().all(|part| text.contains(part));
            is_shown.then_some(()).ok_or(format!("{actual}: {text}"))
        });
    };

    let record = format!("web-1 on fake is up at {address}");
    let file = format!("(edge/app) lists web-1 at {address}");
    let steps = [&record, &file, "add --connect"];
    shows(&no_engine, "explain web", 0, &steps);
    shows(&engine, &format!("explain {ID}"), 0, &steps);
    let steps = ["`muster explain web`", "not looked up", "missing.sock"];
    shows(&no_engine, "explain web-1", 1, &steps);
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    listener.set_nonblocking(false).unwrap();
    let server = std::thread::spawn(move || {
        listener.accept().unwrap().0.write_all(b"hello").unwrap();
    });
    let line = "explain web --connect";
    shows(&no_engine, line, 0, &["accepts a connection from here"]);
    server.join().unwrap();
    shows(&no_engine, line, 1, &["FAILED connection", ": refused"]);

    shows(&engine, &format!("drain {ID}"), 0, &["draining"]);
    let steps = ["is draining", "(edge/app) does not list web-1"];
    shows(&no_engine, "explain web", 1, &steps);
}

#[test]
fn an_unreachable_store_is_not_reported_as_not_registered() {
    let engine = FakeEngine::start();
    // Its port is not published, which is right for an agent with --internal.
    let mut web = container(ID, "web-1", "10.0.0.7", None);
    web["Config"]["Labels"] = json!({"muster.name": "web"});
    engine.put(web);
    let closed = format!("127.0.0.1:{}", port::free());
    for verb in ["explain", "drain", "undrain"] {
        let line = format!("{verb} {ID}");
        let (status, text) = run(muster(&closed, &engine.address(), &line));
        assert_eq!(status, 1, "{text}");
        assert!(text.contains(&closed), "{text}");
        assert!(text.contains("MUSTER_ENDPOINTS"), "{text}");
        assert!(!text.contains("not registered"), "{text}");
    }
}

#[test]
fn the_registrator_s_doctor_names_an_invalid_label() {
    let engine = FakeEngine::start();
    let mut web = container(ID, "web-1", "10.0.0.7", None);
    web["Config"]["Labels"] = json!({"muster.nmae": "web"});
    engine.put(web);
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let doctor = muster(&store.endpoint(), &engine.address(), "registrator doctor");
    let (_, text) = run(doctor);
    assert!(text.contains("did you mean muster.name?"), "{text}");
}
