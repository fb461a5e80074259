//! `muster up`: all three parts in one process, from start to stop.

use std::path::PathBuf;
use std::process::Command;

use end_to_end::confdir::Confdir;
use end_to_end::docker::Engine;
use end_to_end::error_output::ErrorOutput;
use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::process::{Process, Signal};
use end_to_end::registry::Service;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, wait, web};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// A data folder, a port and a folder of resources.
struct Fixture {
    data: tempfile::TempDir,
    confdir: Confdir,
    endpoint: String,
}

impl Fixture {
    fn new() -> Self {
        let endpoint = format!("http://127.0.0.1:{}", port::free());
        let data = tempfile::tempdir().expect("temporary folder");
        Self {
            data,
            confdir: Confdir::new(),
            endpoint,
        }
    }

    fn command(&self) -> Command {
        let mut command = Command::new(MUSTER);
        command.args([
            "up",
            "--internal",
            "--ttl",
            "5s",
            "--listen-client-urls",
            &self.endpoint,
        ]);
        command.arg("--data-dir").arg(self.data.path());
        command.arg("--confdir").arg(self.confdir.path());
        command
    }

    fn start(&self) -> Process {
        let mut process = Process::spawn("muster up", &mut self.command());
        process.wait_line("muster is up", wait::LONG);
        process
    }

    fn client(&self) -> Etcdctl {
        Etcdctl::new(Release::V3_5, &self.endpoint)
    }
}

fn stop(mut process: Process) -> Vec<String> {
    process.signal(Signal::TERM);
    let status = process.wait_exit(wait::LONG);
    assert!(status.success(), "{status}: {}", process.tail());
    process.lines()
}

const LIST: &str =
    "{% for one in services(name=vars.service, state='up') %}{{ one.hostport }}\n{% endfor %}";

#[test]
fn up_registers_renders_prints_its_status_and_stops_in_order() {
    let fixture = Fixture::new();
    let service = Service::new(fixture.client());
    let vars = format!("vars: {{service: {}}}", service.name());
    fixture.confdir.add("list", "/services", LIST, &vars);
    let mut process = fixture.start();
    let container = web::start(&Engine::of_machine(), service.name());
    let address = format!("{}:8080", container.address());
    fixture.confdir.becomes("list", &format!("{address}\n"));
    process.wait_line(
        &format!("service {}: 1 instance, + {address}", service.name()),
        wait::LONG,
    );
    container.docker(&["kill"]);
    fixture.confdir.becomes("list", "");
    process.wait_line(&format!("service {}: gone", service.name()), wait::LONG);
    let output = stop(process);
    assert!(output.iter().any(|line| line == "stopped"), "{output:?}");
    let block = output.join("\n");
    for part in [
        format!("store        {}", fixture.endpoint),
        "registrator  ".into(),
        "confd        ".into(),
    ] {
        assert!(
            block.contains(&part),
            "`{part}` is not in the block:\n{block}"
        );
    }
}

#[test]
fn a_deep_key_fails_only_the_render_that_nests_it_also_after_a_restart() {
    let fixture = Fixture::new();
    let (confdir, client) = (&fixture.confdir, fixture.client());
    confdir.add("nested", "/app", "{{ tree(prefix='/app') | length }}", "");
    confdir.add("flat", "/app", "{{ ls(path='/app') | length }}", "");
    let start = || {
        let mut command = fixture.command();
        let mut process = Process::spawn("muster up", command.arg("--without=registrator"));
        process.wait_line("muster is up", wait::LONG);
        process
    };
    let mut process = start();
    assert_eq!(client.run(&["put", "/app/x", "1"]), "OK\n");
    confdir.becomes("nested", "1");
    let deep = format!("/app{}", "/a".repeat(60_000));
    assert_eq!(client.run(&["put", &deep, "1"]), "OK\n");
    process.wait_line("deeper than the limit of 200 levels", wait::LONG);
    confdir.becomes("flat", "2");
    stop(process);

    let _process = start();
    assert_eq!(client.run(&["put", "/app/y", "1"]), "OK\n");
    confdir.becomes("flat", "3");
    assert_eq!(confdir.rendered("nested").as_deref(), Some("1"));
    assert_eq!(client.run(&["del", &deep]), "1\n");
    confdir.becomes("nested", "2");
}

#[test]
fn a_quick_restart_rewrites_no_registration() {
    let fixture = Fixture::new();
    let service = Service::new(fixture.client());
    let process = fixture.start();
    let container = web::start(&Engine::of_machine(), service.name());
    service.becomes(&[&container]);
    let revision = || {
        let json =
            fixture
                .client()
                .run(&["get", "--prefix", &service.prefix(), "--write-out=json"]);
        let answer: serde_json::Value = serde_json::from_str(&json).expect("JSON");
        (
            answer["kvs"][0]["create_revision"].clone(),
            answer["kvs"][0]["mod_revision"].clone(),
        )
    };
    let before = revision();
    stop(process);
    let mut process = fixture.start();
    assert_eq!(revision(), before);
    // And the same after a crash.
    process.kill();
    let _process = fixture.start();
    service.becomes(&[&container]);
    assert_eq!(revision(), before);
}

#[test]
fn without_an_engine_up_runs_reports_the_fault_and_recovers() {
    let fixture = Fixture::new();
    let service = Service::new(fixture.client());
    let socket = fixture.data.path().join("docker.sock");
    let container = web::start(&Engine::of_machine(), service.name());
    let mut command = fixture.command();
    command.args(["--docker-host", &format!("unix://{}", socket.display())]);
    let mut process = Process::spawn("muster up", &mut command);
    process.wait_line("muster is up", wait::LONG);
    process.wait_line("wrong", wait::LONG);
    process.wait_line("engine", wait::LONG);
    let real = Engine::of_machine().address();
    std::os::unix::fs::symlink(real.trim_start_matches("unix://"), &socket).expect("link");
    service.becomes(&[&container]);
    process.wait_line("no longer: engine", wait::LONG);
    stop(process);
}

#[test]
fn a_part_can_be_left_out_and_the_store_be_elsewhere() {
    for store_kind in [StoreKind::Etcd, StoreKind::Muster(PathBuf::from(MUSTER))] {
        let store = Store::start(store_kind);
        let service = Service::new(store.client());
        let fixture = Fixture::new();
        let mut command = fixture.command();
        command.args(["--endpoints", &store.endpoint(), "--without", "confd"]);
        let mut process = Process::spawn("muster up", &mut command);
        process.wait_line("muster is up", wait::LONG);
        let container = web::start(&Engine::of_machine(), service.name());
        service.becomes(&[&container]);
        let output = stop(process).join("\n");
        assert!(
            !output.contains("store  ") && !output.contains("confd  "),
            "{output}"
        );
    }
}

#[test]
fn a_second_signal_forces_the_exit() {
    let fixture = Fixture::new();
    // The stop waits for this reload, which ends only when the test removes its folder.
    let mark = fixture.confdir.output("reloading");
    fixture.confdir.add(
        "slow",
        "/x",
        "{{ getv(key='/x', default='-') }}",
        &format!(
            "reload_cmd: \"printf on >{0}; while test -e {0}; do sleep 1; done\"",
            mark.display()
        ),
    );
    let mut process = fixture.start();
    fixture.confdir.becomes("reloading", "on");
    process.signal(Signal::INT);
    process.wait_line("once more to force", wait::LONG);
    process.signal(Signal::INT);
    let status = process.wait_exit(wait::LONG);
    // It may have been quicker than the second signal.
    assert!(
        matches!(status.code(), Some(0 | 130)),
        "{status}: {}",
        process.tail()
    );
}

#[test]
fn invalid_options_are_refused() {
    let fixture = Fixture::new();
    let refused = |more: &[&str]| ErrorOutput::of(fixture.command().args(more));
    refused(&["--without", "store"]).names(&["--without store"]);
    refused(&["--without", "nginx"]).names(&["nginx"]);
    refused(&["--endpoints", "nonsense://x"]).names(&["nonsense"]);
    let error_output = refused(&["--confdri"]);
    assert!(error_output.hint.contains("--confdir"), "{error_output:?}");
    let refused = |more: &[&str]| ErrorOutput::of(Command::new(MUSTER).arg("up").args(more));
    refused(&["--confdir", "/no/such/folder"]).names(&["/no/such/folder"]);
    refused(&["--ttl", "soon"]).names(&["soon"]);
    // With one running: neither its port nor its folder can be had again.
    let running = fixture.start();
    let taken = fixture.endpoint.trim_start_matches("http://").to_owned();
    ErrorOutput::of(&mut fixture.command()).names(&[&taken]);
    let elsewhere = format!("http://127.0.0.1:{}", port::free());
    let mut same_folder = Command::new(MUSTER);
    same_folder.args([
        "up",
        "--listen-client-urls",
        &elsewhere,
        "--without",
        "confd",
        "--data-dir",
    ]);
    let folder = fixture.data.path().display().to_string();
    ErrorOutput::of(same_folder.arg(fixture.data.path())).names(&[&folder]);
    stop(running);
}
