//! Requests wait through the gap of a `stop-first` update and of its way back. The relay's unit tests cover the queue itself.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;

use end_to_end::process::{Process, Signal};
use end_to_end::wait;

use super::site::{Site, ends};

const SINGLE: &str = "
services:
  web:
    labels: {muster.name: $NAME}
    deploy: {update_config: {order: stop-first}}";
/// On a loaded machine, a gap may outlast the default.
const PATIENT: &str = "--gap-wait=5m";

fn patient(mut site: Site) -> Site {
    site.client_timeout = wait::LONG;
    site
}

fn assert_no_stand_in(site: &Site) {
    let keys = site
        .host()
        .try_run(&["ctl", "get", "--prefix", "/services/"]);
    let keys = keys.expect("the records");
    assert!(!keys.contains("stand_in_limit"), "{keys}");
}

/// Waits until a container with this variable runs. The gap has begun by then.
fn await_container(site: &Site, variable: &str) {
    let engine = end_to_end::docker::Engine::of_machine();
    wait::until(variable, wait::LONG, || {
        let name = format!("{}-web-1", site.name);
        let text = engine
            .run(&[
                "inspect",
                "--format={{.State.Status}} {{.Config.Env}}",
                &name,
            ])
            .unwrap_or_default();
        (text.starts_with("running") && text.contains(variable))
            .then_some(())
            .ok_or(text)
    });
}

#[test]
fn no_request_fails_in_an_update_or_on_the_way_back_from_a_version_that_never_listens() {
    let site = patient(Site::serving("nginx", SINGLE));
    let versions = site.without_loss(|| {
        let plan = ["requests to the routes of web", "wait for up to 5m"];
        let output = site.deploy(&format!("INSTANCE=v2 START_MS=1000 {PATIENT}"), 0, &plan);
        assert!(!output.contains("the downtime lasted"), "{output}");
        let bad = format!("INSTANCE=v3 START_MS=999999 {PATIENT}");
        site.give_up(&bad, "does not listen", &["the old version runs again"]);
    });
    assert_eq!(versions, ["v1", "v2"]);
    assert_no_stand_in(&site);
    let overrun = ["warning: the downtime lasted", "requests wait only for 1s"];
    site.deploy("INSTANCE=v4 START_MS=1500 --gap-wait=1s", 0, &overrun);
    site.deploy("--gap-wait=0 --dry-run", 0, &["no request waits"]);
}

#[test]
fn requests_wait_before_an_inner_proxy() {
    let site = patient(Site::with_stand_ins());
    site.write_project(
        "services:
  front: {<<: *app, labels: *routed, environment: [CALLS=app], depends_on: [app]}
  app: {<<: *app, environment: [VERSION]}",
    );
    site.deploy("VERSION=1", 0, &[]);
    site.await_only("(1)");
    let answers = site.under(&["GET /"], || {
        let parts = [
            "front: unchanged",
            "app: requests to the routes of front wait",
        ];
        site.deploy(&format!("VERSION=2 --yes {PATIENT}"), 0, &parts);
    });
    assert!(answers.failures.is_empty(), "{answers:?}");
    site.await_only("(2)");
    site.assert_tidy(2);
}

#[test]
fn both_proxies_and_a_link_wait_for_a_service_on_a_worker() {
    let mut site = patient(Site::new());
    site.write("compose.override.yaml", SINGLE);
    site.add_host(&["--proxy", "nginx", "--without=registrator"], &[]);
    site.add_host(&["--proxy", "haproxy", "--without=registrator"], &[]);
    site.add_host(&[], &["--worker", "--services", &site.name.clone()]);
    site.begin();
    let caller = &site.hosts[0];
    caller
        .try_run(&["grant", "add", "app", "--connect", &site.name])
        .expect("a grant");
    let call = || {
        let socket = caller.data().join(format!("grants/app/{}.sock", site.name));
        let (mut stream, mut text) = (UnixStream::connect(socket)?, String::new());
        stream.write_all(b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n")?;
        stream.read_to_string(&mut text).map(|_| text)
    };
    wait::until("the link", wait::LONG, || {
        let text = call().map_err(|error| error.to_string())?;
        text.contains("v1").then_some(()).ok_or(text)
    });
    site.without_loss(|| {
        let mut run = site.spawn(&format!("INSTANCE=v2 START_MS=2000 {PATIENT}"));
        run.wait_line("replacing", wait::LONG);
        assert!(call().expect("an answer").contains("v2"));
        ends(run, 0, &[]);
    });
    assert_no_stand_in(&site);
}

#[test]
fn after_a_kill_a_waiting_request_is_still_delivered_or_ends_at_the_limit() {
    let site = patient(Site::serving(
        "haproxy",
        &SINGLE.replace("stop-first", "stop-first, failure_action: pause"),
    ));
    let kill_in_gap = |line: &str| {
        let mut run = site.spawn(line);
        await_container(&site, line.split(' ').next().expect("a variable"));
        run.kill();
        site.ask(site.fronts[0], "POST /")
    };
    assert_eq!(
        kill_in_gap(&format!("INSTANCE=v2 START_MS=3000 {PATIENT}")).as_deref(),
        Ok("v2")
    );
    site.await_only("v2");
    let refusal =
        kill_in_gap("INSTANCE=v3 START_MS=999999 --gap-wait=1s").expect_err("no version listens");
    assert!(refusal.contains("status 50"), "{refusal}");
}

#[test]
fn haproxy_drops_the_waiting_request_of_a_client_that_has_left() {
    let site = Site::serving("haproxy", SINGLE);
    let mut run = site.spawn(&format!("START_MS=999999 --timeout=5m {PATIENT}"));
    run.wait_line("does not listen", wait::LONG);
    let mut client = TcpStream::connect(site.fronts[0]).expect("a connection");
    client
        .set_read_timeout(Some(wait::LONG))
        .expect("a timeout");
    let request = format!(
        "POST / HTTP/1.1\r\nHost: {}.test\r\nContent-Length: 0\r\n\r\n",
        site.name
    );
    client.write_all(request.as_bytes()).expect("sent");
    // The proxy cannot tell this from a close, and the test still sees the end of the request.
    client.shutdown(Shutdown::Write).expect("closed");
    let end = client.read(&mut [0]).map_err(|error| error.kind());
    assert_ne!(end, Err(ErrorKind::WouldBlock), "the request still waits");
    run.signal(Signal::INT);
    ends(run, 1, &["the old version runs again"]);
}

#[test]
fn with_a_separate_registrator_the_update_has_its_gap_and_the_plan_says_so() {
    let mut site = Site::new();
    site.write("compose.override.yaml", SINGLE);
    site.add_host(&["--proxy", "nginx", "--without=registrator"], &[]);
    let (host, routes) = (site.host(), format!("--routes={}.test", site.name));
    let words = ["registrator", "--internal", "--node", &host.name, &routes];
    let _registrator = Process::spawn(
        "registrator",
        host.command(&words).env("MUSTER_ENDPOINTS", &host.endpoint),
    );
    wait::until("the registrator's status", wait::LONG, || {
        let status = host.get(&catalog::agent::registrator_key(&host.name));
        status.contains("program").then_some(()).ok_or(status)
    });
    site.begin();
    site.deploy("INSTANCE=v2", 0, &["no request waits, because"]);
    site.await_only("v2");
}
