//! The registrator on a real Docker engine: after any fault of containers or of the agent itself, the store converges to the
//! running containers. Each test runs against our store and against a real etcd. Its verbs are in `registrator/verbs.rs`.

mod choices;
mod engine;
mod verbs;

use std::path::PathBuf;

use end_to_end::agents::{Agent, TTL_SECONDS};
use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::error_output::ErrorOutput;
use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::process::Process;
use end_to_end::registry::Service;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{wait, web};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// One store, one unique service name, and the machine's engine.
struct Fixture {
    store: Store,
    engine: Engine,
    service: Service,
}

impl Fixture {
    fn new(store_kind: StoreKind) -> Self {
        let store = Store::start(store_kind);
        let service = Service::new(store.client());
        Self {
            store,
            engine: Engine::of_machine(),
            service,
        }
    }

    fn agent(&self) -> Agent {
        Agent::registrator(MUSTER, &self.engine, &self.store.endpoint())
    }

    fn web(&self) -> Container {
        web::start(&self.engine, self.service.name())
    }

    fn web_with(&self, change: impl FnOnce(Spec) -> Spec) -> Container {
        web::start_with(&self.engine, &change(Spec::web(self.service.name())))
    }
}

/// Runs a test against both stores.
fn on_both(test: impl Fn(&Fixture)) {
    for store_kind in [StoreKind::Muster(PathBuf::from(MUSTER)), StoreKind::Etcd] {
        test(&Fixture::new(store_kind));
    }
}

#[test]
fn containers_started_before_during_and_after_the_first_sync_are_registered() {
    on_both(|fixture| {
        let before = fixture.web();
        let mut agent = fixture.agent();
        let during = std::thread::scope(|scope| {
            let starting = scope.spawn(|| (0..3).map(|_| fixture.web()).collect::<Vec<_>>());
            agent.start();
            starting.join().expect("containers")
        });
        let mut all: Vec<&Container> = during.iter().collect();
        all.push(&before);
        fixture.service.becomes(&all);
        let after = fixture.web();
        all.push(&after);
        fixture.service.becomes(&all);
    });
}

#[test]
fn killed_stopped_and_removed_containers_leave_and_restarted_ones_return() {
    on_both(|fixture| {
        let _agent = fixture.agent().started();
        let stays = fixture.web();
        for verb in [&["kill"][..], &["stop", "--time=0"], &["rm", "--force"]] {
            let goes = fixture.web();
            fixture.service.becomes(&[&stays, &goes]);
            goes.docker(verb);
            fixture.service.becomes(&[&stays]);
        }
        stays.docker(&["restart", "--time=0"]);
        fixture.service.becomes(&[&stays]);
        stays.docker(&["stop", "--time=0"]);
        fixture.service.becomes(&[]);
        stays.docker(&["start"]);
        fixture.service.becomes(&[&stays]);
    });
}

#[test]
fn a_paused_container_is_not_offered_and_comes_back() {
    on_both(|fixture| {
        let _agent = fixture.agent().started();
        let container = fixture.web();
        fixture.service.becomes(&[&container]);
        container.pause();
        // Gone, or marked as not up: either way it gets no traffic.
        wait::until("the paused container not to be offered", wait::LONG, || {
            let records = fixture.service.records()?;
            if records
                .iter()
                .all(|(_, value)| !value.contains("\"state\":\"up\""))
            {
                Ok(())
            } else {
                Err(format!("{records:?}"))
            }
        });
        container.docker(&["unpause"]);
        wait::until("the container to be offered again", wait::LONG, || {
            let records = fixture.service.records()?;
            if records
                .iter()
                .any(|(_, value)| value.contains("\"state\":\"up\""))
            {
                Ok(())
            } else {
                Err(format!("{records:?}"))
            }
        });
    });
}

#[test]
fn a_stopped_crash_loop_leaves_no_registration() {
    on_both(|fixture| {
        let _agent = fixture.agent().started();
        let container =
            fixture.web_with(|spec| spec.env("CRASH_MS", "100").option("--restart=always"));
        wait::until("a few crashes", wait::LONG, || {
            let count = container.inspect("{{.RestartCount}}")?;
            if count.parse::<u32>().is_ok_and(|count| count >= 4) {
                Ok(())
            } else {
                Err(count)
            }
        });
        container.docker(&["stop", "--time=0"]);
        fixture.service.becomes(&[]);
    });
}

#[test]
fn an_agent_killed_and_started_again_changes_nothing_that_did_not_change() {
    on_both(|fixture| {
        let mut agent = fixture.agent().started();
        let first = fixture.web();
        let second = fixture.web();
        fixture.service.becomes(&[&first, &second]);
        let watch = fixture.service.watch();
        agent.kill();
        agent.start();
        // It is back when it registers a new container; another service's container, so that this one stays untouched.
        let other = Service::new(fixture.store.client());
        let new_container = web::start(&fixture.engine, other.name());
        other.becomes(&[&new_container]);
        // Longer than the lease would have lived without keep-alives.
        let span = std::time::Duration::from_secs(u64::from(TTL_SECONDS) + 3);
        wait::stays("no event for containers that did not change", span, || {
            watch.holds()
        });
        fixture.service.becomes(&[&first, &second]);
    });
}

#[test]
fn changes_made_while_the_agent_was_down_are_applied_at_its_start() {
    on_both(|fixture| {
        let mut agent = fixture.agent().started();
        let stays = fixture.web();
        let goes = fixture.web();
        fixture.service.becomes(&[&stays, &goes]);
        agent.kill();
        goes.docker(&["rm", "--force"]);
        let comes = fixture.web();
        agent.start();
        fixture.service.becomes(&[&stays, &comes]);
    });
}

#[test]
fn an_agent_that_stays_away_loses_its_keys_after_the_ttl() {
    on_both(|fixture| {
        let mut agent = fixture.agent().started();
        let container = fixture.web();
        fixture.service.becomes(&[&container]);
        agent.kill();
        // etcd's lessor adds up to a second or two of its own.
        fixture.service.becomes(&[]);
        agent.start();
        fixture.service.becomes(&[&container]);
    });
}

#[test]
fn a_record_that_another_client_changes_or_deletes_is_repaired_without_a_resync() {
    on_both(|fixture| {
        let _agent = fixture.agent().with(&["--resync=1h"]).started();
        let container = fixture.web();
        fixture.service.becomes(&[&container]);
        let client = fixture.store.client();
        let (key, _) = fixture.service.records().unwrap().remove(0);
        for change in [
            &["del", &key][..],
            &["put", &key, "other"],
            &["put", "--ignore-lease", &key, "other"],
        ] {
            drop(client.run(change));
            wait::until("the record is repaired", wait::LONG, || {
                match client.value(&key)? {
                    Some(value) if value.contains(container.short_id()) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    });
}

#[test]
fn an_agent_exits_cleanly_on_a_stop_signal() {
    on_both(|fixture| {
        let mut agent = fixture.agent().started();
        let container = fixture.web();
        fixture.service.becomes(&[&container]);
        agent.stop();
    });
}

#[test]
fn a_container_without_ports_is_skipped_and_affects_no_other() {
    on_both(|fixture| {
        let mut agent = fixture.agent().started();
        // The image exposes 8080; host networking leaves it without an address of its own.
        let without = fixture.web_with(|spec| spec.option("--network=none"));
        let with = fixture.web();
        fixture.service.becomes(&[&with]);
        drop(without);
        assert!(agent.process().exited().is_none());
    });
}

#[test]
fn two_containers_with_one_name_are_two_instances_of_one_service() {
    on_both(|fixture| {
        let _agent = fixture.agent().started();
        let containers: Vec<Container> = (0..3).map(|_| fixture.web()).collect();
        fixture
            .service
            .becomes(&containers.iter().collect::<Vec<_>>());
        let records = fixture.service.records().unwrap();
        let addresses: std::collections::BTreeSet<_> = records
            .iter()
            .map(|(_, value)| record(value)["address"].to_string())
            .collect();
        assert_eq!(addresses.len(), 3, "{records:?}");
    });
}

fn record(value: &str) -> serde_json::Value {
    serde_json::from_str(value).unwrap_or_else(|cause| panic!("{cause}: {value}"))
}

#[test]
fn values_with_quotes_and_newlines_arrive_whole() {
    on_both(|fixture| {
        let _agent = fixture.agent().started();
        let awkward = "say \"hi\"\nthen {{ leave }} \\ and ünïcödé";
        let container = fixture.web_with(|spec| {
            spec.label("SERVICE_AWKWARD", awkward)
                .label("SERVICE_TAGS", "a,b \"c\"")
        });
        fixture.service.becomes(&[&container]);
        let (_, value) = fixture.service.records().unwrap().remove(0);
        let record = record(&value);
        assert_eq!(
            record["meta"]["AWKWARD"]
                .as_str()
                .or(record["meta"]["awkward"].as_str()),
            Some(awkward),
            "{value}"
        );
        assert_eq!(
            record["tags"],
            serde_json::json!(["a", "b \"c\""]),
            "{value}"
        );
    });
}

#[test]
fn the_layout_of_registrator_writes_address_and_port() {
    on_both(|fixture| {
        let _agent = fixture.agent().with(&["--layout", "registrator"]).started();
        let container = fixture.web();
        let expected = format!("{}:8080", container.address());
        wait::until("a key with address and port", wait::LONG, || {
            let client = fixture.store.client();
            let all = client.keys("/")?;
            for key in all
                .iter()
                .filter(|key| key.contains(fixture.service.name()))
            {
                if client.value(key)?.as_deref() == Some(expected.as_str()) {
                    return Ok(());
                }
            }
            Err(format!("{all:?}"))
        });
    });
}

#[test]
fn a_store_that_comes_late_or_goes_and_returns_is_waited_for() {
    let mut store = Store::prepare(StoreKind::Muster(PathBuf::from(MUSTER)));
    let engine = Engine::of_machine();
    let service = Service::new(store.client());
    let mut agent = Agent::registrator(MUSTER, &engine, &store.endpoint()).started();
    let first = web::start(&engine, service.name());
    store.restart();
    service.becomes(&[&first]);
    store.kill();
    let second = web::start(&engine, service.name());
    first.docker(&["kill"]);
    assert!(agent.process().exited().is_none());
    store.restart();
    service.becomes(&[&second]);
}

#[test]
fn a_docker_socket_that_is_not_there_is_waited_for() {
    let store = Store::start(StoreKind::Muster(PathBuf::from(MUSTER)));
    let folder = tempfile::tempdir().expect("temporary folder");
    let socket = folder.path().join("docker.sock");
    let service = Service::new(store.client());
    let container = web::start(&Engine::of_machine(), service.name());
    let absent = Engine::at(format!("unix://{}", socket.display()));
    let mut agent = Agent::registrator(MUSTER, &absent, &store.endpoint()).started();
    agent
        .process()
        .wait_line(&socket.display().to_string(), wait::LONG);
    // The engine appears: a link to the machine's own socket is one.
    let real = Engine::of_machine().address();
    std::os::unix::fs::symlink(real.trim_start_matches("unix://"), &socket).expect("link");
    service.becomes(&[&container]);
}

#[test]
fn gliderlabs_command_line_writes_gliderlabs_keys() {
    on_both(|fixture| {
        let folder = tempfile::tempdir().expect("temporary folder");
        let link = folder.path().join("registrator");
        std::os::unix::fs::symlink(MUSTER, &link).expect("link");
        let endpoint = fixture.store.endpoint();
        let host = endpoint.trim_start_matches("http://");
        let mut command = std::process::Command::new(&link);
        command
            .env("DOCKER_HOST", fixture.engine.address())
            .args([
                "-internal",
                "-ttl",
                "20",
                "-ttl-refresh=5",
                "-resync",
                "0",
                "-cleanup",
            ])
            .args([
                "-deregister",
                "always",
                "-retry-attempts",
                "-1",
                "-tags",
                "a,b",
            ])
            .arg(format!("etcd://{host}/compat"));
        let container = web::start_with(
            &fixture.engine,
            &Spec::web(fixture.service.name()).env("SERVICE_8080_TCP_REGION", "eu"),
        );
        let node = fixture
            .engine
            .run(&["info", "--format", "{{.Name}}"])
            .unwrap();
        let name = container.inspect("{{.Name}}").unwrap();
        let client = fixture.store.client();
        // Keys that upstream left, and keys that only look similar: on a lease, with another value, of another host, elsewhere.
        let lease = client.run(&["lease", "grant", "600"]);
        let lease = format!("--lease={}", lease.split(' ').nth(1).expect("an id"));
        let left = format!("/compat/gone/{node}:gone:80");
        let container_name = name.trim_start_matches('/');
        let service = fixture.service.name();
        let key = format!("/compat/{service}/{node}:{container_name}:8080");
        let _ = client.run(&["put", &left, "10.0.0.9:80"]);
        let _ = client.run(&["put", &key, "10.0.0.9:80"]);
        let others = [
            format!("/compat/gone/{node}:leased:80"),
            format!("/compat/gone/{node}:said:80"),
            format!("/compat/gone/other-{node}:gone:80"),
            "/compat/gone/chosen".to_owned(),
            format!("/elsewhere/gone/{node}:gone:80"),
        ];
        let _ = client.run(&["put", &lease, &others[0], "10.0.0.9:80"]);
        let _ = client.run(&["put", &others[1], "see 10.0.0.9:80"]);
        for other in &others[2..] {
            let _ = client.run(&["put", other, "10.0.0.9:80"]);
        }
        let _agent = Process::spawn("registrator", &mut command);
        let value = format!("{}:8080", container.address());
        wait::until("upstream's key", wait::LONG, || {
            let client = fixture.store.client();
            match client.value(&key)? {
                Some(found) if found == value => Ok(()),
                other => Err(format!(
                    "{key} is {other:?}; {:?}",
                    client.keys("/compat/")?
                )),
            }
        });
        wait::until(
            "the leftover keys to be removed",
            wait::LONG,
            || match client.value(&left)? {
                None => Ok(()),
                Some(_) => Err(left.clone()),
            },
        );
        for other in &others {
            assert!(client.value(other).unwrap().is_some(), "{other} went");
        }
        container.docker(&["kill"]);
        wait::until("the key to go", wait::LONG, || {
            match fixture.store.client().value(&key)? {
                None => Ok(()),
                Some(_) => Err(key.clone()),
            }
        });
    });
}

#[test]
fn an_agent_without_an_engine_never_displaces_the_containers_of_its_node() {
    on_both(|fixture| {
        let start = |engine: &str| {
            let mut command = std::process::Command::new(MUSTER);
            command
                .args([
                    "registrator",
                    "--internal",
                    "--node",
                    "here",
                    "--ttl",
                    "300",
                ])
                .args(["--endpoints", &fixture.store.endpoint()]);
            Process::spawn("registrator", command.args(["--docker-host", engine]))
        };
        let mut early = start("none");
        wait::until("the presence key", wait::LONG, || {
            let found = fixture.store.client().value("/muster/agents/here")?;
            found.ok_or_else(|| early.tail())
        });
        let mut of_host = start(&fixture.engine.address());
        let container = fixture.web();
        fixture.service.becomes(&[&container]);
        early.kill();
        of_host.kill();
        let mut late = start("none");
        late.wait_line("has no engine, its own --node-id", wait::LONG);
        fixture.service.becomes(&[&container]);
    });
}

#[test]
fn a_second_agent_for_one_node_becomes_a_standby() {
    on_both(|fixture| {
        // A standby may adopt the lease with only a third of the TTL left. That third must outlast a stall.
        let start = |more: &[&str]| {
            let mut command = std::process::Command::new(MUSTER);
            command
                .args(["registrator", "--internal", "--node", "here", "--ttl", "10"])
                .args(["--endpoints", &fixture.store.endpoint()])
                .args(["--docker-host", &fixture.engine.address()]);
            Process::spawn("registrator", command.args(more))
        };
        let mut first = start(&[]);
        let container = fixture.web();
        fixture.service.becomes(&[&container]);
        let watch = fixture.service.watch();
        // The watch is another process and lags behind the store.
        let has_events = |count: usize| {
            let events = wait::until("the watch to catch up", wait::LONG, || {
                match watch.events() {
                    events if events.len() >= count => Ok(events),
                    events => Err(format!("{events:?}")),
                }
            });
            assert_eq!(events.len(), count, "{events:?}");
        };
        let mut second = start(&[]);
        let mentions = "standing by: another agent is active for node here";
        assert!(second.wait_line(mentions, wait::LONG).contains("node-id"));
        // It writes nothing and takes nothing away, also when the first one keeps working.
        let new_container = fixture.web();
        fixture.service.becomes(&[&container, &new_container]);
        has_events(1);
        // When the first one dies, the second takes over automatically.
        first.kill();
        let third = fixture.web();
        fixture
            .service
            .becomes(&[&container, &new_container, &third]);
        has_events(2);
        // A third agent takes over because of its flag; the second then becomes a standby.
        let status = std::net::SocketAddr::from(([127, 0, 0, 1], end_to_end::port::free()));
        let mut successor = start(&["--takeover", "--listen", &status.to_string()]);
        successor.wait_line("taking over from process", wait::LONG);
        // That line precedes the write. The second agent notices only when one of its keys changes.
        let pid = format!("\"pid\":{},", successor.pid());
        wait::until("the third agent's presence key", wait::LONG, || {
            let found = fixture.store.client().value("/muster/agents/here")?;
            let found = found.unwrap_or_default();
            found.contains(&pid).then_some(()).ok_or(found)
        });
        // A container that ends during its first inspection has no process, which would change its record.
        wait::until("the third agent to be in sync", wait::LONG, || {
            let response = end_to_end::http::get(status, "/readyz")?;
            (response.status == 200).then_some(()).ok_or(response.body)
        });
        drop(third);
        second.wait_line("has taken over this node", wait::LONG);
        fixture.service.becomes(&[&container, &new_container]);
        has_events(3);
        let log = second.lines().join("\n");
        assert!(!log.contains("not reachable"), "{log}");
    });
}

/// A build without optimisation takes 18.2 MiB for a thousand containers, their expectations and the agent itself.
const ALLOCATED_KIB_MAX: u64 = 19 << 10;

#[test]
fn a_thousand_containers_take_little_memory() {
    const CONTAINERS: usize = 1_000;
    let store = Store::start(StoreKind::Muster(PathBuf::from(MUSTER)));
    let service = Service::new(store.client());
    let fake = FakeEngine::start();
    for number in 0..CONTAINERS {
        let id = format!("{number:012x}{:052x}", 0);
        let address = format!("10.9.{}.{}", number / 250, number % 250 + 1);
        let name = format!("web-{number}");
        let mut found = fake_engine::container(&id, &name, &address, None);
        found["Config"]["Labels"] = serde_json::json!({
            "SERVICE_NAME": service.name(), "SERVICE_TAGS": "blue,eu", "com.docker.compose.project": "crowd",
            "com.docker.compose.service": name, "com.docker.compose.container-number": "1",
            "com.docker.compose.config-hash": "4f53cda18c2baa0c0354bb5f9a3ecbe5ed12ab4d8e11ba873c2f11161202b945",
            "com.docker.compose.project.working_dir": "/srv/crowd", "com.docker.compose.version": "2.40.0",
        });
        fake.put(found);
    }
    let engine = Engine::at(fake.address());
    let mut agent = Agent::registrator(MUSTER, &engine, &store.endpoint()).started();
    let mut registered = 0;
    while registered < CONTAINERS {
        registered = wait::until("more of them", wait::LONG, || {
            match service.records()?.len() {
                more if more > registered => Ok(more),
                same => Err(format!("{same} keys")),
            }
        });
    }
    wait::until("little memory", wait::LONG, || {
        let process = agent.process();
        let (allocated, resident) = (process.anonymous_kib(), process.resident_kib());
        println!("{allocated} KiB allocated, {resident} KiB resident");
        if allocated <= ALLOCATED_KIB_MAX {
            Ok(())
        } else {
            Err(format!("{allocated} KiB"))
        }
    });
}

#[test]
fn wrong_flags_are_refused_with_a_suggestion() {
    let error_output = ErrorOutput::of(std::process::Command::new(MUSTER).args([
        "registrator",
        "--endpoint",
        "x",
    ]));
    error_output.names(&["--endpoint"]);
    assert!(
        error_output.hint.contains("--endpoints"),
        "{error_output:?}"
    );
}
