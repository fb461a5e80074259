//! The agent against a real Docker engine and a real etcd. After any fault of containers, agent or store, the keys converge to the
//! running containers.

mod bad_input;
mod consul;
mod engines;
mod fake;
mod fixture;
mod health;
mod idle;
mod layouts;
mod network;
mod podman;
mod rights;
mod secrets;
mod slow;
mod swarm;
mod zookeeper;

use std::time::Duration;

use catalog::layout::{Kind, Layout};
use catalog::record::{Record, State, eq_ignoring_time};
use end_to_end::{http, wait};
use registrator::{Config, StopPolicy};
use store_client::endpoint::Endpoint;

use fixture::{EXITS_ON_TERM, Fixture, IGNORES_TERM, Running};

#[test]
fn before_during_and_after_the_first_sync() {
    let fixture = Fixture::new();
    let before = fixture.container(&[], EXITS_ON_TERM);
    let agent = fixture.agent();
    let during = fixture.container(&[], EXITS_ON_TERM);
    fixture.becomes(&[&before, &during]);
    let _agent = agent.ready();
    let after = fixture.container(&[], EXITS_ON_TERM);
    fixture.becomes(&[&before, &during, &after]);
    let (key, value) = fixture.keys().remove(0);
    let record = Record::from_json(value.as_bytes()).unwrap();
    assert_eq!(
        key,
        format!("/services/{}/{}", fixture.service, record.instance)
    );
    assert_eq!((record.port, record.state), (80, State::Up));
}

#[test]
fn stopped_containers_are_deregistered_and_restarted_ones_registered() {
    let fixture = Fixture::new();
    let _agent = fixture.agent().ready();
    let stays = fixture.container(&[], EXITS_ON_TERM);
    for verb in [&["kill"][..], &["stop"], &["rm", "--force"]] {
        let stopped = fixture.container(&[], EXITS_ON_TERM);
        fixture.becomes(&[&stays, &stopped]);
        stopped.docker(verb);
        fixture.becomes(&[&stays]);
    }
    stays.docker(&["restart"]);
    fixture.becomes(&[&stays]);
    stays.docker(&["pause"]);
    fixture.becomes(&[]);
    stays.docker(&["unpause"]);
    fixture.becomes(&[&stays]);
    stays.docker(&["stop"]);
    fixture.becomes(&[]);
    stays.docker(&["start"]);
    fixture.becomes(&[&stays]);
}

#[test]
fn a_container_is_deregistered_on_its_stop_signal_before_it_exits() {
    let fixture = Fixture::new();
    let _agent = fixture.agent().ready();
    // Its shutdown takes much longer than the deregistration.
    let slow = fixture.container(
        &["--stop-timeout", "300"],
        "trap 'sleep 300; exit 0' TERM; while :; do sleep 1 & wait $!; done",
    );
    fixture.becomes(&[&slow]);
    slow.docker(&["kill", "--signal", "TERM"]);
    fixture.becomes(&[]);
    assert_eq!(slow.inspect("{{.State.Running}}"), "true");
}

#[test]
fn other_signals_change_nothing() {
    let fixture = Fixture::new();
    let _agent = fixture.agent().ready();
    let container = fixture.container(&[], "trap : HUP USR1; while :; do sleep 1 & wait $!; done");
    fixture.becomes(&[&container]);
    let before = fixture.revision();
    for signal in ["HUP", "USR1"] {
        container.docker(&["kill", "--signal", signal]);
    }
    // A newcomer is registered by events that came later on the same stream.
    let new_container = fixture.container(&[], EXITS_ON_TERM);
    fixture.becomes(&[&container, &new_container]);
    let events = fixture.events_since(before);
    assert_eq!(events.len(), 1, "{events:?}");
}

#[test]
fn a_container_that_ignores_its_stop_signal_comes_back() {
    let fixture = Fixture::new();
    let _agent = fixture.agent().ready();
    let ignoring = fixture.container(&["--stop-timeout", "1"], IGNORES_TERM);
    fixture.becomes(&[&ignoring]);
    ignoring.docker(&["kill", "--signal", "TERM"]);
    fixture.becomes(&[]);
    fixture.becomes(&[&ignoring]);
}

#[test]
fn an_agent_killed_and_started_again_writes_nothing() {
    let fixture = Fixture::new();
    let mut config = fixture.config();
    config.ttl_seconds = 8;
    let agent = Running::start(config.clone()).ready();
    let (first, second) = (
        fixture.container(&[], EXITS_ON_TERM),
        fixture.container(&[], EXITS_ON_TERM),
    );
    fixture.becomes(&[&first, &second]);
    let before = fixture.revision();
    agent.kill();
    let agent = Running::start(config).ready();
    // Long enough for the lease to end without keep-alives.
    wait::stays(
        "no key is lost",
        Duration::from_secs(10),
        || match fixture.keys().len() {
            2 => Ok(()),
            count => Err(format!("{count} keys")),
        },
    );
    assert_eq!(fixture.events_since(before), []);
    fixture.becomes(&[&first, &second]);
    assert_eq!(fixture::faults_of(&agent.status(), &[&first, &second]), []);
}

#[test]
fn changes_made_while_the_agent_was_down_are_applied_at_its_start() {
    let fixture = Fixture::new();
    // A lease that outlives the time the engine needs to remove and start a container.
    let mut config = fixture.config();
    config.ttl_seconds = 60;
    let agent = Running::start(config.clone()).ready();
    let (stays, stopped) = (
        fixture.container(&[], EXITS_ON_TERM),
        fixture.container(&[], EXITS_ON_TERM),
    );
    fixture.becomes(&[&stays, &stopped]);
    agent.kill();
    stopped.docker(&["rm", "--force"]);
    let comes = fixture.container(&[], EXITS_ON_TERM);
    let before = fixture.revision();
    let _agent = Running::start(config);
    fixture.becomes(&[&stays, &comes]);
    let touched = fixture.events_since(before);
    assert!(
        touched
            .iter()
            .all(|(_, key)| !key.contains(&stays.id[..12])),
        "{touched:?}"
    );
}

#[test]
fn an_agent_that_stays_away_loses_its_keys() {
    let fixture = Fixture::new();
    let mut config = fixture.config();
    config.ttl_seconds = 3;
    let agent = Running::start(config).ready();
    let container = fixture.container(&[], EXITS_ON_TERM);
    fixture.becomes(&[&container]);
    agent.kill();
    fixture.becomes(&[]);
    let _agent = fixture.agent();
    fixture.becomes(&[&container]);
}

#[test]
fn the_stop_policy_keeps_or_revokes_the_keys() {
    let fixture = Fixture::new();
    let container = fixture.container(&[], EXITS_ON_TERM);
    let agent = fixture.agent();
    fixture.becomes(&[&container]);
    agent.stop(StopPolicy::Keep);
    assert_eq!(fixture.keys().len(), 1);
    let agent = fixture.agent().ready();
    agent.stop(StopPolicy::Revoke);
    assert_eq!(fixture.keys().len(), 0);
}

#[test]
fn a_stopped_crash_loop_leaves_no_registration() {
    let fixture = Fixture::new();
    let _agent = fixture.agent().ready();
    let container = fixture.container(&["--restart", "always"], "sleep 0.05; exit 1");
    wait::until("some crashes", wait::LONG, || {
        let count = container.inspect("{{.RestartCount}}");
        if count.parse::<u32>().is_ok_and(|count| count >= 4) {
            Ok(())
        } else {
            Err(count)
        }
    });
    let steady = fixture.container(&[], EXITS_ON_TERM);
    container.docker(&["stop"]);
    fixture.becomes(&[&steady]);
}

#[test]
fn the_agent_catches_up_after_a_store_outage() {
    let mut fixture = Fixture::new();
    let agent = fixture.agent().ready();
    let (stays, stopped) = (
        fixture.container(&[], EXITS_ON_TERM),
        fixture.container(&[], EXITS_ON_TERM),
    );
    fixture.becomes(&[&stays, &stopped]);
    fixture.store.kill();
    stopped.docker(&["kill"]);
    let comes = fixture.container(&[], EXITS_ON_TERM);
    wait::until("the agent to notice", wait::LONG, || {
        let status = agent.status();
        if status.store.up {
            Err(format!("{status:?}"))
        } else {
            Ok(())
        }
    });
    fixture.store.restart();
    fixture.becomes(&[&stays, &comes]);
    let _agent = agent.ready();
}

#[test]
fn keys_deleted_or_overwritten_externally_are_restored() {
    let fixture = Fixture::new();
    let mut config = fixture.config();
    config.resync = Duration::from_secs(1);
    let _agent = Running::start(config).ready();
    let (first, second) = (
        fixture.container(&[], EXITS_ON_TERM),
        fixture.container(&[], EXITS_ON_TERM),
    );
    fixture.becomes(&[&first, &second]);
    let before = fixture.keys();
    fixture.delete(&before[0].0);
    fixture.put(&before[1].0, "nonsense");
    wait::until("the same records", wait::LONG, || {
        let same = |(a, b): (&(String, String), &(String, String))| {
            a.0 == b.0 && eq_ignoring_time(a.1.as_bytes(), b.1.as_bytes())
        };
        let keys = fixture.keys();
        if keys.len() == 2 && keys.iter().zip(&before).all(same) {
            Ok(())
        } else {
            Err(format!("{keys:?}"))
        }
    });
}

#[test]
fn published_ports_in_the_layout_of_registrator() {
    let fixture = Fixture::new();
    let mut config = fixture.config();
    config.rules.internal = false;
    config.rules.host.configured = vec!["127.0.0.1".parse().unwrap()];
    config.rules.layouts = vec![Layout::new(Kind::Registrator, "/compat")];
    let agent = Running::start(config);
    let name = format!("{}-name", fixture.service);
    let container = fixture.container(
        &["--name", &name, "--publish", "127.0.0.1::80"],
        EXITS_ON_TERM,
    );
    let unpublished = fixture.container(&[], EXITS_ON_TERM);
    let port =
        container.inspect("{{(index (index .NetworkSettings.Ports \"80/tcp\") 0).HostPort}}");
    let node = &fixture.service;
    let want = (
        format!("/compat/{node}/{node}:{name}:80"),
        format!("127.0.0.1:{port}"),
    );
    wait::until("the key", wait::LONG, || {
        let keys = fixture.keys_below(&format!("/compat/{node}/"));
        if keys == [want.clone()] {
            Ok(())
        } else {
            Err(format!("{keys:?}, want {want:?}"))
        }
    });
    // A rename moves the key.
    let renamed = format!("{name}-2");
    fixture
        .engine
        .run(&["rename", &container.id, &renamed])
        .unwrap();
    let want = (format!("/compat/{node}/{node}:{renamed}:80"), want.1);
    wait::until("the renamed key", wait::LONG, || {
        let keys = fixture.keys_below(&format!("/compat/{node}/"));
        if keys == [want.clone()] {
            Ok(())
        } else {
            Err(format!("{keys:?}, want {want:?}"))
        }
    });
    let why = wait::until("the reason", wait::LONG, || {
        let skipped = agent.status().skipped;
        let name = unpublished.inspect("{{.Name}}");
        let found = skipped
            .iter()
            .find(|skipped| name.ends_with(&skipped.container));
        found
            .map(|skipped| skipped.why.clone())
            .ok_or_else(|| format!("{skipped:?}"))
    });
    assert!(why.contains("not published"), "{why}");
}

#[test]
fn start_to_key_latency_is_measured_for_consecutive_starts() {
    let fixture = Fixture::new();
    let agent = fixture.agent().ready();
    let containers: Vec<_> = (0..10)
        .map(|_| fixture.container(&[], EXITS_ON_TERM))
        .collect();
    fixture.becomes(&containers.iter().collect::<Vec<_>>());
    // The picture follows within its period.
    let summary = wait::until("ten measurements", wait::LONG, || {
        let summary = agent.status().start_to_key;
        if summary.count >= 10 {
            Ok(summary)
        } else {
            Err(format!("{summary:?}"))
        }
    });
    println!("start to key: {summary:?}");
}

#[test]
fn an_agent_without_engine_and_store_reports_faults_and_can_be_stopped() {
    let mut config = Config::new(Endpoint::parse_list("http://127.0.0.1:9").unwrap());
    config.docker_host = "unix:///nowhere/docker.sock".to_owned();
    config.listen = Some(([127, 0, 0, 1], 0).into());
    let nameless = Running::start(config.clone());
    let subjects = |agent: &Running| {
        let faults = agent.status().faults;
        let subjects: Vec<String> = faults.iter().map(|fault| fault.subject.clone()).collect();
        (subjects, format!("{faults:?}"))
    };
    wait::until("the missing engine", wait::LONG, || {
        match subjects(&nameless) {
            (subjects, text) if subjects == ["engine"] && text.contains("docker.sock") => Ok(()),
            (_, text) => Err(text),
        }
    });
    nameless.stop(StopPolicy::Revoke);
    config.node = Some("named".to_owned());
    let named = Running::start(config);
    wait::until("both missing", wait::LONG, || match subjects(&named) {
        (subjects, text)
            if subjects == ["engine", "store"]
                && text.contains("docker.sock")
                && text.contains("127.0.0.1:9") =>
        {
            Ok(())
        }
        (_, text) => Err(text),
    });
    assert!(!named.status().is_ready());
    let api = named.listening();
    assert_eq!(http::get(api, "/livez").unwrap().status, 200);
    let unready = http::get(api, "/readyz").unwrap();
    assert_eq!(unready.status, 503);
    let status = http::get(api, "/status").unwrap();
    assert_eq!(status.status, 200);
    named.stop(StopPolicy::Revoke);
}

#[test]
fn services_from_a_file_without_any_engine() {
    let fixture = Fixture::new();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("services.yaml");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let open = listener.local_addr().unwrap().port();
    let write = |rest: &str| {
        let name = &fixture.service;
        let checked = format!(
            "{{name: {name}, address: 127.0.0.1, port: {open}, check: {{tcp: true, interval: 100ms, fall: 1}}}}"
        );
        std::fs::write(&file, format!("services:\n  - {checked}\n{rest}")).unwrap();
    };
    write("");
    let mut config = fixture.config();
    config.docker_host = "none".to_owned();
    config.services = Some(file.clone());
    config.resync = Duration::from_millis(200);
    let _agent = Running::start(config).ready();
    let ports_become = |want: &[u16]| {
        wait::until("the ports", wait::LONG, || {
            let keys = fixture.keys();
            let mut found: Vec<u16> = keys
                .iter()
                .map(|(_, value)| Record::from_json(value.as_bytes()).unwrap().port)
                .collect();
            found.sort_unstable();
            if found == want {
                Ok(())
            } else {
                Err(format!("{keys:?}"))
            }
        });
    };
    ports_become(&[open]);
    // One more service, and an invalid one that affects no other.
    write(&format!(
        "  - {{name: {}, address: 10.0.0.9, port: 1}}\n  - {{name: x}}\n",
        fixture.service
    ));
    ports_become(&[1, open]);
    // An unreadable file changes nothing. A service is deregistered when it is removed from the file or stops responding.
    std::fs::write(&file, "services: nonsense").unwrap();
    wait::stays("both stay", Duration::from_secs(1), || {
        match fixture.keys().len() {
            2 => Ok(()),
            other => Err(other.to_string()),
        }
    });
    write("");
    ports_become(&[open]);
    drop(listener);
    ports_become(&[]);
}

#[test]
fn an_address_in_use_is_refused_at_once() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut config = Config::new(Endpoint::parse_list("http://127.0.0.1:9").unwrap());
    config.listen = Some(taken.local_addr().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _guard = runtime.enter();
    let error = registrator::Agent::start(config).unwrap_err();
    assert!(
        error.to_string().contains("listen on 127.0.0.1:"),
        "{error}"
    );
    assert!(error.hint().unwrap().contains("--listen"));
}
