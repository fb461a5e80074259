//! What the everyday commands have in common when they run: one message if muster is stopped, and only JSON with `--json`.
//! `src/help/conventions.rs` checks their declarations.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, wait};
use serde_json::Value;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// `DATA` in the line stands for the data folder.
fn muster(store: &str, data: &Path, line: &str) -> Command {
    let mut command = Command::new(MUSTER);
    let line = line.replace("DATA", &format!("--data-dir={}", data.display()));
    command.env_clear().env("MUSTER_ENDPOINTS", store);
    command.env("DOCKER_HOST", "unix:///no/engine");
    command.args(line.split(' '));
    command
}

#[test]
fn every_command_says_the_same_if_muster_is_stopped() {
    let store = format!("127.0.0.1:{}", port::free());
    let data = tempfile::tempdir().expect("a folder");
    let lines = [
        "routes",
        "services",
        "status",
        "hosts",
        "agents",
        "traffic",
        "certs",
        "policy ls",
        "grant ls",
        "ui",
        "config ls",
        "explain shop.test",
        "explain shop",
        "drain service/shop --node h1",
        "registrator overrides",
        "invite ls DATA",
        "hosts rm h2 DATA",
        "doctor",
    ];
    // Each one waits for seconds, in case muster is just starting.
    let runs = lines.map(|line| {
        let mut command = muster(&store, data.path(), line);
        let run = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        run.spawn().expect("muster runs")
    });
    for (line, run) in lines.into_iter().zip(runs) {
        let output = run.wait_with_output().expect("muster ends");
        let text = [output.stderr, output.stdout].concat();
        let text = String::from_utf8_lossy(&text);
        let place = if line.contains("DATA") {
            data.path().display().to_string()
        } else {
            store.clone()
        };
        for part in [
            "muster does not answer at ",
            &place,
            "systemctl start muster",
        ] {
            assert!(text.contains(part), "{line}: {text}");
        }
        let status = if line == "doctor" { 3 } else { 1 };
        assert_eq!(output.status.code(), Some(status), "{line}: {text}");
    }
}

#[test]
fn with_json_standard_output_holds_only_json() {
    let store = format!("http://127.0.0.1:{}", port::free());
    let data = tempfile::tempdir().expect("a folder");
    let line = format!("up DATA --without=registrator --listen-client-urls={store}");
    let mut up = Process::spawn("muster up", &mut muster(&store, data.path(), &line));
    up.wait_line("muster is up", wait::LONG);
    let json = |line: &str| {
        let output: Output = muster(&store, data.path(), line).output().expect("it runs");
        serde_json::from_slice::<Value>(&output.stdout)
            .unwrap_or_else(|error| panic!("{line}: {error}: {output:?}"))
    };
    // A service with an override can be drained.
    json("ctl put /muster/overrides/service/shop {} -w json");
    for line in [
        "routes",
        "services",
        "status",
        "hosts ls",
        "agents",
        "certs ls",
        "policy ls",
        "grant ls",
        "config set /shop/a=1",
        "config ls",
        "config rm /shop/a",
        "config log",
        "drain service/shop --node h1",
        "undrain service/shop --node h1",
        "upgrade --check",
        "version",
    ] {
        json(&format!("{line} --json"));
    }
    assert!(json("doctor -w json").is_array());

    let route = json("explain shop.test --json");
    assert_eq!(
        (&route["ok"], &route["sections"][0]["kind"]),
        (&false.into(), &"route".into())
    );
    let steps = route["sections"][0]["steps"].as_array().expect("steps");
    assert!(
        steps.iter().any(|step| step["verdict"] == "failed"),
        "{route}"
    );
    assert_eq!(json("explain shop --json")["sections"][0]["kind"], "dns");

    let address = format!("127.0.0.1:{}", port::free());
    let invited = json(&format!("invite DATA --fleet-address={address} --json"));
    assert!(invited["token"].is_string(), "{invited}");
    assert_eq!(json("invite list DATA --json")[0]["id"], invited["id"]);
    let id = invited["id"].as_str().expect("an id");
    assert_eq!(
        json(&format!("invite rm {id} DATA --json"))["result"],
        "revoked"
    );
    assert_eq!(json("invite ls DATA --json"), Value::Array(Vec::new()));
    assert_eq!(json("hosts voters DATA --json")["voters"], 3);
}

#[test]
fn two_confds_with_the_same_relative_folder_are_two_agents() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let homes = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let _agents = homes.each_ref().map(|home| {
        std::fs::create_dir_all(home.path().join("confd/conf.d")).expect("a folder");
        let line = "confd --confdir confd --state-dir state";
        let mut confd = muster(&store.endpoint(), home.path(), line);
        Process::spawn("confd", confd.current_dir(home))
    });
    wait::until("both agents", wait::LONG, || {
        let output = muster(&store.endpoint(), Path::new(""), "agents").output();
        let table = String::from_utf8(output.expect("muster runs").stdout).expect("text");
        let folders = homes.iter().map(|home| home.path().join("confd"));
        let mut cells = folders.map(|folder| format!("0 files ({})", folder.display()));
        let has_both = cells.all(|cell| table.contains(&cell));
        has_both.then_some(()).ok_or(table)
    });
}
