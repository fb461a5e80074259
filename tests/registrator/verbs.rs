//! The output and effects of `muster registrator <verb>`: the current state, the planned state, and taking instances out of traffic.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use end_to_end::docker::{Engine, Spec};
use end_to_end::store::StoreKind;
use end_to_end::{wait, web};

use super::{Fixture, MUSTER, on_both, record};

/// A verb's output and exit status, with the fixture's own flags.
fn asked(fixture: &Fixture, words: &[&str]) -> (String, i32) {
    let mut command = fixture.agent().with(words).command();
    let output = command.output().expect("run a verb");
    let text = [&output.stdout[..], &output.stderr].concat();
    let text = String::from_utf8(text).expect("text");
    (text, output.status.code().expect("a status"))
}

#[test]
fn verbs_report_the_current_and_the_planned_state() {
    let fixture = Fixture::new(StoreKind::Muster(PathBuf::from(MUSTER)));
    let container = fixture.web_with(|spec| spec.label("muster.nmae", "x"));
    let name = container.inspect("{{.Name}}").unwrap();
    let name = name.trim_start_matches('/');
    let (text, status) = asked(&fixture, &["plan"]);
    let key = format!(
        "/services/{}/here-{}-8080",
        fixture.service.name(),
        container.short_id()
    );
    assert!(
        status == 2 && text.contains(&format!("+ {key} = {{")),
        "{status}: {text}"
    );
    let (text, status) = asked(&fixture, &["explain", name]);
    assert!(
        status == 0 && text.contains("warning: no registrator of the node here"),
        "{status}: {text}"
    );
    let _agent = fixture.agent().started();
    fixture.service.becomes(&[&container]);
    // Others' containers may come and go; this one is as it should be.
    let (text, _) = asked(&fixture, &["plan"]);
    assert!(!text.contains(&key), "{text}");
    let (text, status) = asked(&fixture, &["explain", name]);
    assert_eq!(status, 0, "{text}");
    for part in [
        "name from SERVICE_NAME",
        "its own address on network",
        &format!("key {key}: in the store"),
        "warning: label muster.nmae: is unknown; did you mean muster.name?",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
    let (text, status) = asked(&fixture, &["explain", container.short_id(), "--json"]);
    let output: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(
        output["ports"][0]["keys"][0]["same"], true,
        "{status}: {text}"
    );
    let (text, status) = asked(&fixture, &["lint", name]);
    assert!(
        status == 1 && text.contains("did you mean muster.name?"),
        "{status}: {text}"
    );
    // A guess is a warning of each verb, and fails none.
    let guessed = fixture.web_with(|spec| spec.env("MUSTER_TAGS", "a"));
    fixture.service.becomes(&[&container, &guessed]);
    for words in [
        &["explain", guessed.id()][..],
        &["lint", guessed.id()],
        &["doctor"],
    ] {
        let (text, status) = asked(&fixture, words);
        assert!(
            status == 0 && text.contains("set the label muster.tags instead"),
            "{words:?}: {status}: {text}"
        );
    }
    drop(guessed);
    fixture.service.becomes(&[&container]);
    let (text, status) = asked(&fixture, &["list"]);
    assert!(status == 0 && text.contains(&key), "{status}: {text}");
    let (text, status) = asked(&fixture, &["doctor"]);
    assert!(
        status == 0 && text.contains("ok     engine") && text.contains("ok     agent"),
        "{status}: {text}"
    );
    let (text, status) = asked(&fixture, &["explain", "nobody-has-this-name"]);
    assert!(
        status == 1 && text.contains("there is no container"),
        "{status}: {text}"
    );
    // The agent runs the health check; the verbs do not, and use the agent's result.
    let asked_for = fixture.web_with(|spec| spec.label("muster.check.http", "/"));
    fixture.service.becomes(&[&container, &asked_for]);
    let (text, _) = asked(&fixture, &["plan"]);
    assert!(!text.contains(asked_for.short_id()), "{text}");
    let (text, _) = asked(&fixture, &["explain", asked_for.short_id()]);
    assert!(text.contains("in the store"), "{text}");
    let (text, status) = asked(&fixture, &["drain", "service/no-such-service"]);
    assert!(
        status == 1 && text.contains("has no instance, so nothing was changed"),
        "{status}: {text}"
    );
    let (text, status) = asked(&fixture, &["explian", "x"]);
    assert!(
        status == 2 && text.contains("did you mean explain?"),
        "{status}: {text}"
    );
}

#[test]
fn verbs_use_the_running_agent_s_settings() {
    let fixture = Fixture::new(StoreKind::Muster(PathBuf::from(MUSTER)));
    let container = fixture.web();
    let (engine, endpoint) = (fixture.engine.address(), fixture.store.endpoint());
    let bare = ["--docker-host", &engine, "--endpoints", &endpoint];
    let ask = |words: &[&str]| outcome(&[&bare[..], &["--node", "here"], words].concat());
    // It is not published, and by the defaults only that counts.
    let (text, _) = ask(&["explain", container.short_id()]);
    assert!(text.contains("it is not published"), "{text}");
    let _agent = fixture.agent().started();
    fixture.service.becomes(&[&container]);
    // The agent publishes its settings shortly after it has applied them.
    wait::until("the agent's settings to be known", wait::LONG, || {
        let (text, _) = ask(&["explain", container.short_id()]);
        match text.contains("--internal=true") && text.contains("in the store") {
            true => Ok(()),
            false => Err(text),
        }
    });
    let (text, _) = ask(&["plan"]);
    assert!(!text.contains(container.short_id()), "{text}");
}

/// The output and exit status of `muster registrator` with these arguments.
fn outcome(words: &[&str]) -> (String, i32) {
    let mut command = std::process::Command::new(MUSTER);
    let output = command.arg("registrator").args(words).output();
    let output = output.expect("run a verb");
    let text = [&output.stdout[..], &output.stderr].concat();
    let text = String::from_utf8(text).expect("text");
    (text, output.status.code().expect("a status"))
}

#[test]
fn verbs_cover_all_engines() {
    let fixture = Fixture::new(StoreKind::Muster(PathBuf::from(MUSTER)));
    let near = fixture.engine.address();
    // The same engine by another path is another engine to the agent.
    let folder = tempfile::tempdir().expect("temporary folder");
    let far = folder.path().join("far.sock");
    std::os::unix::fs::symlink(near.trim_start_matches("unix://"), &far).expect("link");
    let engines = format!("near={near},far=unix://{}", far.display());
    let endpoint = fixture.store.endpoint();
    let settings = [
        "--docker-host",
        &engines,
        "--endpoints",
        &endpoint,
        "--internal",
    ];
    let ask = |words: &[&str]| outcome(&[&settings[..], words].concat());
    let container = fixture.web();
    let id = container.short_id();
    let keys = ["near", "far"]
        .map(|node| format!("/services/{}/{node}-{id}-8080", fixture.service.name()));
    let (text, status) = ask(&["plan"]);
    assert!(
        status == 2
            && keys
                .iter()
                .all(|key| text.contains(&format!("+ {key} = {{"))),
        "{status}: {text}"
    );
    let mut command = std::process::Command::new(MUSTER);
    command
        .arg("registrator")
        .args(settings)
        .args(["--ttl", "5"]);
    let _agent = end_to_end::process::Process::spawn("registrator", &mut command);
    let settings = [&settings[..], &["--ttl", "5"]].concat();
    let ask = |words: &[&str]| outcome(&[&settings[..], words].concat());
    wait::until("both nodes' keys", wait::LONG, || {
        let (text, status) = ask(&["list"]);
        if status == 0 && keys.iter().all(|key| text.contains(key)) {
            Ok(())
        } else {
            Err(text)
        }
    });
    let (text, _) = ask(&["plan"]);
    assert!(!text.contains(id), "{text}");
    let (text, status) = ask(&["doctor"]);
    let nodes = ["ok     node       near", "ok     node       far"];
    assert!(
        status == 0 && nodes.iter().all(|node| text.contains(node)),
        "{status}: {text}"
    );
    let (text, status) = ask(&["explain", id]);
    assert!(
        status == 0 && text.contains("in the store"),
        "{status}: {text}"
    );
}

#[test]
fn verbs_read_other_registries() {
    let engine = Engine::of_machine();
    let consul = end_to_end::consul::Consul::start();
    let zookeeper = end_to_end::zookeeper::ZooKeeper::start();
    let name = format!("t{}-others", std::process::id());
    let container = web::start_with(&engine, &Spec::web(&name));
    for (registry, layout) in [
        (format!("consul://{}", consul.address()), "consul"),
        (
            format!("consulkv://{}/kept", consul.address()),
            "registrator",
        ),
        (
            format!("zookeeper://{}/base", zookeeper.address()),
            "zookeeper",
        ),
    ] {
        let host = engine.address();
        let registry = format!("--registry={registry}");
        let settings = [
            registry.as_str(),
            "--docker-host",
            &host,
            "--internal",
            "--node",
            "here",
            "--ttl",
            "10s",
        ];
        let ask = |words: &[&str]| outcome(&[&settings[..], words].concat());
        let (text, status) = ask(&["plan"]);
        assert!(status == 2 && text.contains(&name), "{status}: {text}");
        let mut command = std::process::Command::new(MUSTER);
        command
            .arg("registrator")
            .args(settings)
            .args(["--on-stop", "revoke"]);
        let mut agent = end_to_end::process::Process::spawn("registrator", &mut command);
        let at = format!("{}:8080", container.address());
        wait::until("the registry to have it", wait::LONG, || {
            let (text, status) = ask(&["list", "--json"]);
            let rows: serde_json::Value = serde_json::from_str(&text).map_err(|_| text.clone())?;
            let row = rows
                .as_array()
                .and_then(|rows| rows.iter().find(|row| row["service"] == name.as_str()));
            match row {
                Some(row)
                    if status == 0 && row["address"] == at.as_str() && row["layout"] == layout =>
                {
                    Ok(())
                }
                _ => Err(text),
            }
        });
        let (text, _) = ask(&["plan"]);
        assert!(!text.contains(&name), "{registry}: {text}");
        let (text, status) = ask(&["explain", container.short_id(), "--json"]);
        let output: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(
            output["ports"][0]["keys"][0]["same"], true,
            "{status}: {text}"
        );
        let (text, status) = ask(&["doctor"]);
        assert!(
            status == 0 && text.contains("ok     registry   "),
            "{status}: {text}"
        );
        let offered = || ask(&["list"]).0.contains(&name);
        let becomes = |what: &str, wanted: bool| {
            wait::until(what, wait::LONG, || match offered() {
                is if is == wanted => Ok(()),
                _ => Err(ask(&["overrides"]).0),
            });
        };
        let (text, status) = ask(&["drain", container.short_id(), "--wait", "--reason", "me"]);
        assert!(status == 0 && text.contains("out of traffic"), "{text}");
        assert!(!offered(), "{registry}: drained and offered");
        let (text, _) = ask(&["overrides"]);
        assert!(
            text.contains("draining") && text.contains("me"),
            "{registry}: {text}"
        );
        let (text, status) = ask(&["undrain", container.short_id()]);
        assert!(status == 0, "{registry}: {text}");
        becomes("it to be back", true);
        assert_eq!(ask(&["overrides"]).0, "", "{registry}");
        // An override with a duration expires automatically.
        if layout != "consul" {
            let (text, status) = ask(&["maintenance", "node/here", "--for", "8s", "--wait"]);
            assert!(status == 0, "{registry}: {text}");
            let (text, status) = ask(&["drain", "node/hera", "--wait"]);
            assert!(
                status == 1 && text.contains("node/here?"),
                "{registry}: {text}"
            );
            becomes("it to be back when that is over", true);
        }
        agent.signal(end_to_end::process::Signal::TERM);
        agent.wait_exit(wait::LONG);
    }
}

#[test]
fn a_drained_container_leaves_waits_and_stops() {
    on_both(|fixture| {
        let layouts = &["--layout", "native,registrator=/compat"];
        let _agent = fixture.agent().with(layouts).started();
        let stays = fixture.web();
        let goes = fixture.web_with(|spec| spec.label("muster.drain.delay", "200ms"));
        fixture.service.becomes(&[&stays, &goes]);
        let name = goes.inspect("{{.Name}}").unwrap();
        let name = name.trim_start_matches('/');
        let compat = format!("/compat/{}/", fixture.service.name());
        let offered = || fixture.store.client().keys(&compat).expect("keys").len();
        let verb = |words: &[&str]| {
            let (text, status) = asked(fixture, &[&layouts[..], words].concat());
            assert_eq!(status, 0, "{text}");
            text
        };
        verb(&["drain", name, "--wait", "--reason", "a test"]);
        assert_eq!(offered(), 1);
        let states = |want: &str| {
            let records = fixture.service.records().expect("records");
            let states: Vec<String> = records
                .iter()
                .map(|(_, value)| record(value)["state"].to_string())
                .collect();
            assert!(states.contains(&format!("{want:?}")), "{states:?}");
        };
        states("draining");
        assert!(verb(&["overrides"]).contains("a test"));
        // It holds over a restart of the container.
        goes.docker(&["restart", "--time=0"]);
        // The record of the previous run may still be there.
        let started_at = goes.inspect("{{.State.StartedAt}}").unwrap();
        let restarted = wait::until("the record of the new run", wait::LONG, || {
            let records = fixture.service.records()?;
            let mut all = records.iter().map(|(_, value)| record(value));
            all.find(|one| one["container"]["started_at"] == started_at.as_str())
                .ok_or_else(|| format!("{records:?}"))
        });
        assert_eq!(restarted["state"], "draining");
        fixture.service.becomes(&[&stays, &goes]);
        assert_eq!(offered(), 1);
        let both_are_offered = |what: &str| {
            wait::until(what, wait::LONG, || match offered() {
                2 => Ok(()),
                other => Err(other.to_string()),
            });
        };
        verb(&["undrain", name]);
        both_are_offered("the drain to end");
        // A whole service, for a while.
        let service = format!("service/{}", fixture.service.name());
        verb(&["maintenance", &service, "--wait", "--for", "10m"]);
        states("maintenance");
        // Shortened only now: a stall could hide a state that lasts 2 s.
        verb(&["maintenance", &service, "--for", "2s"]);
        both_are_offered("the maintenance to expire");
        verb(&["weight", name, "7"]);
        wait::until("the weight", wait::LONG, || {
            let records = fixture.service.records()?;
            let found = records
                .iter()
                .any(|(_, value)| record(value)["weight"] == 7);
            if found {
                Ok(())
            } else {
                Err(format!("{records:?}"))
            }
        });
        let text = verb(&["drain", name, "--then", "stop"]);
        assert!(text.contains("stopped after"), "{text}");
        fixture.service.becomes(&[&stays]);
        assert_eq!(goes.inspect("{{.State.Status}}").unwrap(), "exited");
        goes.docker(&["start"]);
        fixture.service.becomes(&[&stays, &goes]);
        both_are_offered("the stop to have ended the drain");
    });
}

#[test]
fn a_container_that_ignores_its_stop_signal_is_stopped_within_the_timeout() {
    let fixture = Fixture::new(StoreKind::Muster(PathBuf::from(MUSTER)));
    let _agent = fixture.agent().started();
    // The stop timeout of the container, `--timeout`, and the seconds that the process may get after the signal.
    for (own, timeout, grace) in [("1", "6s", 1..=5), ("7", "6s", 7..=7)] {
        let ignoring = fixture.web_with(|spec| {
            spec.option("--stop-signal=SIGWINCH")
                .option(&format!("--stop-timeout={own}"))
        });
        fixture.service.becomes(&[&ignoring]);
        let words = [
            "drain",
            ignoring.id(),
            "--then",
            "stop",
            "--timeout",
            timeout,
        ];
        let begun = Instant::now();
        let (text, status) = asked(&fixture, &words);
        assert_eq!(status, 0, "{text}");
        let mut notes = grace.map(|seconds| format!(" has {seconds} s to finish"));
        assert!(notes.any(|note| text.contains(&note)), "{text}");
        assert!(begun.elapsed() < Duration::from_secs(50), "{text}");
        assert_eq!(ignoring.inspect("{{.State.ExitCode}}").unwrap(), "137");
    }
}
