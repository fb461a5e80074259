//! `muster services`, `muster agents` and `muster status` over real agents, with our store and with an etcd: their output once, as
//! JSON, and in watch mode.

use std::process::{Command, Output};
use std::time::Duration;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::process::{Process, Signal, on_terminal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;
use serde_json::Value;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");
/// 60 s: an agent publishes its changes every few seconds, and a busy machine takes its time.
const TIMEOUT: Duration = Duration::from_secs(60);

fn muster(endpoint: &str, words: &[&str]) -> Command {
    let mut command = Command::new(MUSTER);
    // A slow member must not count as unreachable.
    command.env_clear().args(words).args([
        "--endpoints",
        endpoint,
        "--command-timeout",
        "20s",
        "--dial-timeout",
        "20s",
    ]);
    command
}

fn output(endpoint: &str, words: &[&str]) -> Output {
    muster(endpoint, words).output().expect("muster runs")
}

fn text(endpoint: &str, words: &[&str]) -> String {
    let output = output(endpoint, words);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn json(endpoint: &str, words: &[&str]) -> Value {
    let words = [words, &["--json"]].concat();
    let text = text(endpoint, &words);
    serde_json::from_str(&text).unwrap_or_else(|cause| panic!("{cause}: {text}"))
}

/// A registrator without an engine that registers one instance of `web`.
fn registrator(folder: &std::path::Path, endpoint: &str) -> Agent {
    let services = "services:\n  - {name: web, address: 10.0.0.9, port: 80}\n";
    Agent::registrator_of_file(MUSTER, folder, endpoint, services).started()
}

#[test]
fn services_agents_and_status_are_shown_for_muster_and_etcd() {
    for store_kind in [StoreKind::Muster(MUSTER.into()), StoreKind::Etcd] {
        let store = Store::start(store_kind);
        let endpoint = store.endpoint();
        let confdir = Confdir::new();
        confdir.add("good", "/app", "{{ getv(key='/app/a') }}", "");
        confdir.add("bad", "/app", "x", "check_cmd: 'false'");
        let _ = store.client().run(&["put", "/app/a", "1"]);

        let mut live = Process::spawn(
            "muster services --watch",
            &mut muster(&endpoint, &["services", "--watch"]),
        );
        let mut objects = Process::spawn(
            "muster agents --watch",
            &mut muster(&endpoint, &["agents", "--watch", "--json"]),
        );
        let mut registrator = registrator(confdir.path(), &endpoint);
        let name = ["--status-name", "n1"];
        let mut confd = Agent::confd(MUSTER, confdir.path(), &endpoint)
            .with(&name)
            .started();
        live.wait_line("+ web up 10.0.0.9:80", TIMEOUT);
        objects.wait_line(r#"{"change":"added","agent":"registrator""#, TIMEOUT);

        let agents = wait::until("both agents with their resources", TIMEOUT, || {
            let agents = json(&endpoint, &["agents", "n1"]);
            let of = |agent: &str| {
                let mut all = agents.as_array().into_iter().flatten();
                all.find(|one| one["agent"] == agent).cloned()
            };
            let (Some(registrator), Some(confd)) = (of("registrator"), of("confd")) else {
                return Err(agents.to_string());
            };
            let failed = &confd["resources"][0]["failure"]["step"];
            let done = registrator["instances"] == 1
                && registrator["pending"] == 0
                && failed == "check"
                && confd["resources"][1]["state"] == "current";
            if done {
                Ok((registrator, confd))
            } else {
                Err(agents.to_string())
            }
        });
        let (registrar, renderer) = agents;
        assert_eq!(registrar["program"], env!("CARGO_PKG_VERSION"));
        assert!(registrar["revision"].as_i64() > Some(1), "{registrar}");
        assert_eq!(renderer["resources"].as_array().map(Vec::len), Some(2));
        assert!(
            renderer["resources"][1]["revision"].as_i64() > Some(1),
            "{renderer}"
        );
        let page = text(&endpoint, &["agents"]);
        let files = format!(
            "2 files, 1 failing ({})",
            renderer["confdir"].as_str().expect("a folder")
        );
        for part in ["NODE", "registrator", &files, "check for"] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(!page.contains('\x1b'), "no colours in a pipe: {page:?}");

        let services = json(&endpoint, &["services", "web"]);
        assert_eq!(services[0]["record"]["node"], "n1", "{services}");
        assert_eq!(services[0]["state"], "up", "{services}");
        assert_eq!(json(&endpoint, &["services", "db"]), Value::Array(vec![]));
        for (words, name) in [(["services", "wbe"], "web"), (["agents", "n11"], "n1")] {
            let output = Command::new(env!("CARGO_BIN_EXE_muster"))
                .args(words)
                .args(["--endpoints", &endpoint])
                .output()
                .expect("it runs");
            let (status, error) = (
                output.status.code(),
                String::from_utf8_lossy(&output.stderr),
            );
            assert!(
                status == Some(1) && error.contains(&format!("did you mean {name}?")),
                "{error}"
            );
        }
        let page = text(&endpoint, &["services"]);
        assert!(page.ends_with("1 service, 1 instance: 1 up\n"), "{page}");
        assert_eq!(json(&endpoint, &["services", "ls"])[0]["state"], "up");

        let _ = store.client().run(&["compaction", "2"]);
        let status = json(&endpoint, &["status"]);
        assert_eq!(
            (&status["healthy"], &status["compacted_revision"]),
            (&Value::Bool(true), &Value::from(1)),
            "{status}"
        );
        assert_eq!(status["members"][0]["role"], "leader", "{status}");
        // One of the registrator's, one of confd's.
        assert_eq!(status["leases"]["count"], 2, "{status}");
        let page = text(&endpoint, &["status"]);
        assert!(page.contains("kept from 2 on"), "{page}");

        // Agents that stop cleanly remove their status.
        confd.stop();
        objects.wait_line(r#"{"change":"removed","agent":"confd""#, TIMEOUT);
        registrator.stop();
        live.wait_line("- web up 10.0.0.9:80", TIMEOUT);
        objects.wait_line(r#"{"change":"removed","agent":"registrator""#, TIMEOUT);
        let page = text(&endpoint, &["agents"]);
        assert!(page.starts_with("no agents: "), "{page}");
        live.kill();
        objects.kill();
    }
}

#[test]
fn agents_with_publish_status_off_are_not_listed() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let endpoint = store.endpoint();
    let confdir = Confdir::new();
    confdir.add("one", "/app", "x", "");
    let mut silent = Agent::confd(MUSTER, confdir.path(), &endpoint)
        .with(&["--publish-status=false"])
        .started();
    confdir.becomes("one", "x");
    // An agent that publishes its status would have done so long before this one.
    let mut speaking = registrator(confdir.path(), &endpoint);
    wait::until("a registrator that speaks", TIMEOUT, || {
        match json(&endpoint, &["agents"]).as_array() {
            Some(agents) if agents.len() == 1 && agents[0]["agent"] == "registrator" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    speaking.stop();
    silent.stop();
}

/// One instance of the service `s`.
fn record(state: &str) -> String {
    let record = r#"{"version":1,"id":"i","instance":"i","name":"s","node":"n","address":"10.0.0.1","addresses":[{"address":"10.0.0.1","family":"ipv4"}],"port":1,"proto":"tcp","port_name":"1","weight":1,"priority":1,"state":"up","tags":[],"meta":{},"updated_at":"2026-11-20T04:48:44.123Z"}"#;
    record.replace(r#""state":"up""#, &format!(r#""state":"{state}""#))
}

/// On a terminal (that of script(1)) the page is drawn over the one before, in the lines there are.
#[test]
fn a_watched_page_is_redrawn_on_a_terminal() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let endpoint = store.endpoint();
    let shown = |name: &str| {
        on_terminal(&format!(
            "stty rows 6 cols 100; exec {MUSTER} {name} --watch --endpoints {endpoint} --dial-timeout 20s"
        ))
    };
    let mut coloured = Process::spawn("services --watch", shown("services").env_remove("NO_COLOR"));
    let mut plain = Process::spawn("without colours", shown("services").env("NO_COLOR", "1"));
    let _ = store.client().run(&["put", "/services/s/i", &record("up")]);
    for live in [&mut coloured, &mut plain] {
        live.wait_line("10.0.0.1:1", TIMEOUT);
    }
    // More than there is room for.
    for number in 0..9 {
        let other = record("draining").replace(r#""i""#, &format!(r#""i{number}""#));
        let _ = store
            .client()
            .run(&["put", &format!("/services/s/i{number}"), &other]);
    }
    for live in [&mut coloured, &mut plain] {
        live.wait_line("more lines", TIMEOUT);
        live.wait_line("draining", TIMEOUT);
        let lines = live.lines();
        // The cursor returns home, after the area below the previous page is cleared.
        assert!(
            lines.iter().any(|line| line.contains("\x1b[J\x1b[H")),
            "{lines:?}"
        );
    }
    let painted = |process: &Process| process.lines().iter().any(|line| line.contains("\x1b[3"));
    assert!(painted(&coloured), "{:?}", coloured.lines());
    assert!(!painted(&plain), "{:?}", plain.lines());
    for mut live in [coloured, plain] {
        live.signal(Signal::TERM);
        live.wait_exit(TIMEOUT);
    }
}

/// As a store in a container is seen from its host: the name it advertises means something to other containers only.
#[test]
fn a_member_is_found_where_it_was_asked() {
    let mut store = Store::prepare(StoreKind::Muster(MUSTER.into()))
        .with_option("--advertise-client-urls=http://nowhere.invalid:2379");
    store.restart();
    let printed = json(&store.endpoint(), &["status"]);
    assert_eq!(printed["members"][0]["role"], "leader", "{printed}");
    let printed = output(&store.endpoint(), &["doctor", "--json"]);
    let found: Value = serde_json::from_slice(&printed.stdout).expect("JSON");
    let wrong = |one: &&Value| one["what"] != "address" && one["severity"] == "wrong";
    let found = found.as_array().expect("a list");
    assert_eq!(found.iter().find(wrong), None);
}

#[test]
fn an_unreachable_store_is_reported_in_one_line() {
    let mut store = Store::start(StoreKind::Muster(MUSTER.into()));
    let endpoint = store.endpoint();
    let mut live = Process::spawn(
        "muster services --watch",
        &mut muster(&endpoint, &["services", "--watch", "--json"]),
    );
    let _ = store.client().run(&["put", "/services/s/i", &record("up")]);
    live.wait_line(r#"{"change":"added","service":"s""#, TIMEOUT);
    store.kill();
    live.wait_line("trying again", TIMEOUT);
    let short = ["--command-timeout", "1s", "--dial-timeout", "1s"];
    for name in ["services", "agents", "status"] {
        let mut command = Command::new(MUSTER);
        command.env_clear().arg(name).args(short);
        let output = command.args(["--endpoints", &endpoint]).output();
        let output = output.expect("muster runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        assert!(
            stderr.starts_with("error: muster does not answer at "),
            "{stderr}"
        );
        assert_eq!(output.stdout, b"", "{stderr}");
    }
    store.restart();
    let gone = store.client();
    let _ = gone.run(&["del", "/services/s/i"]);
    live.wait_line(r#"{"change":"removed","service":"s""#, TIMEOUT);
    live.kill();
}
