//! Cases that the machine's engine cannot produce, read by the agent's own client: responses of Docker 29 (API 1.52) and of
//! Podman's compatible service, and hundreds of container starts within seconds.

#![allow(clippy::unwrap_used, reason = "a test's own harness")]

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use catalog::record::Record;
use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::{http, wait};
use serde_json::{Value, json};

use crate::fixture::{Fixture, Running};

const ID: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// Waits for the agent's event stream. The agent can be ready earlier, and relies on a replay for the missed events.
fn wait_for_stream(fake: &FakeEngine) {
    wait::until("the event stream", wait::LONG, || match fake.counts() {
        counts if counts.streams > 0 => Ok(()),
        counts => Err(format!("{counts:?}")),
    });
}

/// Replaces or removes the container, and emits the event for it.
fn happens(fake: &FakeEngine, inspection: Option<Value>, event: Value) {
    match inspection {
        Some(inspection) => fake.put(inspection),
        None => fake.remove(ID),
    }
    fake.emit(event);
}

/// An inspection from engine 29: no legacy addresses, and new mount and platform types.
fn by_docker_29(service: &str) -> Value {
    json!({
        "Id": ID, "Created": "2026-11-20T04:48:43.9Z", "Name": "/web", "RestartCount": 0, "Driver": "overlayfs",
        "Platform": "linux", "Image": "sha256:00", "Path": "/bin/web", "Args": [], "LogPath": "", "MountLabel": "",
        "State": {
            "Status": "running", "Running": true, "Paused": false, "Restarting": false, "OOMKilled": false,
            "Dead": false, "Pid": 1, "ExitCode": 0, "Error": "",
            "StartedAt": "2026-11-20T04:48:44.123456789Z", "FinishedAt": "0001-01-01T00:00:00Z"
        },
        "ImageManifestDescriptor": {"mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": "sha256:00", "size": 1},
        "Storage": {"RootFS": {"Snapshot": {"Name": "overlayfs"}}},
        "Config": {
            "Hostname": "0123456789ab", "Image": "web:1", "Env": ["PATH=/bin"], "Cmd": null,
            "Labels": {"SERVICE_NAME": service}, "ExposedPorts": {"80/tcp": {}}, "StopSignal": "SIGTERM"
        },
        "HostConfig": {"NetworkMode": "front", "RestartPolicy": {"Name": "no"}, "PortBindings": {}},
        "NetworkSettings": {
            "SandboxID": "00", "SandboxKey": "/run/docker/netns/0", "Ports": {"80/tcp": null},
            "Networks": {
                "back": {"IPAddress": "10.0.2.2", "GwPriority": 0, "DNSNames": ["web"], "NetworkID": "b"},
                "front": {"IPAddress": "10.0.1.2", "GlobalIPv6Address": "fd00::2", "GwPriority": 5,
                          "DNSNames": ["web", "0123456789ab"], "NetworkID": "f"}
            }
        }
    })
}

/// An inspection from Podman's compatible service: legacy addresses, its own network, its own state names.
fn by_podman(service: &str) -> Value {
    json!({
        "Id": ID, "Created": "2026-11-20T04:48:43.9+01:00", "Name": "/web", "RestartCount": 0, "Driver": "overlay",
        "State": {
            "Status": "running", "Running": true, "Paused": false, "Restarting": false, "Pid": 1, "ExitCode": 0,
            "StartedAt": "2026-11-20T04:48:44.123456789+01:00", "FinishedAt": "0001-01-01T00:00:00Z"
        },
        "Config": {
            "Hostname": "0123456789ab", "Image": "localhost/web:1", "Env": ["container=podman"],
            "Labels": {"SERVICE_NAME": service}, "ExposedPorts": {"80/tcp": {}}, "StopSignal": "15"
        },
        "HostConfig": {"NetworkMode": "bridge", "PortBindings": {}},
        "NetworkSettings": {
            "IPAddress": "10.88.0.5", "Ports": {},
            "Networks": {"podman": {"IPAddress": "10.88.0.5", "GlobalIPv6Address": "", "NetworkID": "podman"}}
        }
    })
}

/// One line of the event stream; Podman keeps the fields that engine 29 has dropped.
fn event(action: &str, nanos: i64, attributes: &Value, podman: bool) -> Value {
    let mut event = json!({
        "Type": "container", "Action": action, "scope": "local",
        "Actor": {"ID": ID, "Attributes": attributes},
        "time": nanos / 1_000_000_000, "timeNano": nanos
    });
    if podman {
        event["status"] = json!(action);
        event["id"] = json!(ID);
        event["from"] = json!("localhost/web:1");
    }
    event
}

#[test]
fn docker_and_podman_event_formats_are_understood() {
    for (podman, address, end) in [(false, "10.0.1.2", "die"), (true, "10.88.0.5", "died")] {
        let fixture = Fixture::new();
        let fake = FakeEngine::start();
        let mut config = fixture.config();
        config.docker_host = fake.address();
        let _agent = Running::start(config).ready();
        wait_for_stream(&fake);
        let container = |service: &str| {
            if podman {
                by_podman(service)
            } else {
                by_docker_29(service)
            }
        };
        // 2026-11-20T04:48:44.2Z, just after the start time in the inspection.
        let start = 1_795_150_124_200_000_000;
        let running = container(&fixture.service);
        happens(
            &fake,
            Some(running.clone()),
            event("start", start, &json!({"name": "web"}), podman),
        );
        let address_is = |want: Option<&str>| {
            wait::until("the right address", wait::LONG, || {
                let found: Vec<String> = fixture
                    .keys()
                    .iter()
                    .map(|(_, value)| {
                        Record::from_json(value.as_bytes())
                            .unwrap()
                            .address
                            .to_string()
                    })
                    .collect();
                if found == want.into_iter().collect::<Vec<_>>() {
                    Ok(())
                } else {
                    Err(format!("podman {podman}: {found:?}"))
                }
            });
        };
        address_is(Some(address));
        // Another address after a network was changed.
        let mut moved = running;
        for network in ["front", "podman"] {
            if moved["NetworkSettings"]["Networks"].get(network).is_some() {
                moved["NetworkSettings"]["Networks"][network]["IPAddress"] = json!("10.7.7.7");
            }
        }
        let connect = json!({
            "Type": "network", "Action": "connect", "scope": "local", "time": start / 1_000_000_000 + 1,
            "timeNano": start + 1_000_000_000_i64,
            "Actor": {"ID": "f", "Attributes": {"container": ID, "name": "front", "type": "bridge"}}
        });
        happens(&fake, Some(moved), connect);
        address_is(Some("10.7.7.7"));
        let status = if podman {
            "containerExitCode"
        } else {
            "exitCode"
        };
        happens(
            &fake,
            None,
            event(end, start + 2_000_000_000, &json!({status: "0"}), podman),
        );
        address_is(None);
    }
}

/// 300 containers within 5 s, each with a health check that the engine runs five times a second in the container: three
/// events for each time, of which the agent wants none.
const CONTAINER_COUNT: usize = 300;
const START_PERIOD: Duration = Duration::from_secs(5);
const CHECK_PERIOD: Duration = Duration::from_millis(200);

fn id_of(number: usize) -> String {
    format!("{number:012x}{:052x}", 0)
}

fn crowded(fixture: &Fixture, number: usize, health: &str) -> Value {
    let address = format!("10.9.{}.{}", number / 250, number % 250 + 1);
    let name = format!("crowd-{number}");
    let mut found = fake_engine::container(&id_of(number), &name, &address, Some(health));
    found["Config"]["Labels"] = json!({"SERVICE_NAME": fixture.service});
    if number.is_multiple_of(2) {
        // Registered at once, so that only the agent's own time is measured.
        found["Config"]["Labels"]["muster.gate"] = json!("off");
    }
    found
}

/// Starts one after the other in time, and runs the health checks of all that run; the first one makes it healthy.
fn start_crowd(fixture: &Fixture, fake: &FakeEngine) {
    let begun = Instant::now();
    let mut checked = vec![Duration::ZERO; CONTAINER_COUNT];
    let mut healthy = vec![false; CONTAINER_COUNT];
    let mut started = 0;
    while healthy.contains(&false) {
        let now = begun.elapsed();
        while started < CONTAINER_COUNT
            && now >= START_PERIOD * u32::try_from(started).unwrap() / CONTAINER_COUNT as u32
        {
            fake.put(crowded(fixture, started, "starting"));
            fake.emit_action("start", &id_of(started));
            checked[started] = now;
            started += 1;
        }
        for number in 0..started {
            if now < checked[number] + CHECK_PERIOD {
                continue;
            }
            let id = id_of(number);
            for action in ["exec_create: true", "exec_start: true", "exec_die"] {
                fake.emit_action(action, &id);
            }
            if !std::mem::replace(&mut healthy[number], true) {
                fake.put(crowded(fixture, number, "healthy"));
                fake.emit_action("health_status: healthy", &id);
            }
            checked[number] = now;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn three_hundred_in_five_seconds_with_busy_health_checks() {
    let fixture = Fixture::new();
    let fake = FakeEngine::start();
    let mut config = fixture.config();
    config.docker_host = fake.address();
    config.listen = Some(([127, 0, 0, 1], 0).into());
    let agent = Running::start(config).ready();
    wait_for_stream(&fake);
    let before = fake.counts();
    let begun = Instant::now();
    start_crowd(&fixture, &fake);
    let started = begun.elapsed();
    let want: BTreeSet<String> = (0..CONTAINER_COUNT)
        .map(|number| id_of(number)[..12].to_owned())
        .collect();
    wait::until("all of them", wait::LONG, || {
        let keys = fixture.keys();
        let found: BTreeSet<String> = keys
            .iter()
            .map(|(_, value)| {
                let record = Record::from_json(value.as_bytes()).unwrap();
                record.container.unwrap().id[..12].to_owned()
            })
            .collect();
        if found == want && keys.len() == CONTAINER_COUNT {
            Ok(())
        } else {
            let missing: Vec<_> = want.difference(&found).take(5).collect();
            Err(format!("{} keys, missing {missing:?}", keys.len()))
        }
    });
    let all = begun.elapsed();
    // Of those that nothing held back.
    let summary = wait::until("their times", wait::LONG, || {
        let (summary, events) = (agent.status().start_to_key, agent.status().counts.events);
        // The last event may be about one that is registered already.
        if summary.count >= CONTAINER_COUNT as u64 / 2 && events >= 2 * CONTAINER_COUNT as u64 {
            Ok(summary)
        } else {
            Err(format!("{events} events, {summary:?}"))
        }
    });
    let (counts, status) = (fake.counts(), agent.status());
    println!(
        "{CONTAINER_COUNT} started in {started:?}, registered after {all:?}: {summary:?}\n{counts:?}"
    );
    let metrics = http::get(agent.listening(), "/metrics").unwrap().body;
    let lines = metrics.lines();
    for line in lines.filter(|line| line.starts_with("muster_registrator_start_to_key_seconds")) {
        println!("{line}");
    }
    // Nothing was lost or missed, and events caused only by commands run in containers never reached the agent.
    assert_eq!((counts.lost, counts.streams), (0, 1), "{counts:?}");
    assert_eq!(status.counts.events, (counts.queued - before.queued) as u64);
    assert_eq!(
        status.counts.events,
        2 * CONTAINER_COUNT as u64,
        "{:?}",
        status.actions
    );
    assert_eq!(
        (
            status.counts.overflows,
            status.counts.gaps,
            status.counts.conflicts
        ),
        (0, 0, 0)
    );
    assert!(counts.events > 10 * CONTAINER_COUNT, "no storm: {counts:?}");
}

#[test]
fn a_start_without_an_event_is_found_by_the_resync() {
    let fixture = Fixture::new();
    let fake = FakeEngine::start();
    let mut config = fixture.config();
    config.docker_host = fake.address();
    config.resync = Duration::from_secs(1);
    let _agent = Running::start(config).ready();
    let registered = |count: usize| {
        wait::until(
            "the resync to update the keys",
            wait::LONG,
            || match fixture.keys() {
                keys if keys.len() == count => Ok(()),
                keys => Err(format!("{keys:?}")),
            },
        );
    };
    fake.put(crowded(&fixture, 0, "healthy"));
    registered(1);
    fake.remove(&id_of(0));
    registered(0);
}

#[test]
fn an_engine_that_makes_its_socket_again_is_found_again() {
    let fixture = Fixture::new();
    let mut fake = FakeEngine::start();
    let mut config = fixture.config();
    config.docker_host = fake.address();
    config.resync = Duration::from_secs(3600);
    let _agent = Running::start(config).ready();
    for round in 0..3 {
        fake.make_socket_again();
        fake.put(crowded(&fixture, round, "healthy"));
        fake.emit_action("start", &id_of(round));
        wait::until("the container", wait::LONG, || match fixture.keys() {
            keys if keys.len() == round + 1 => Ok(()),
            keys => Err(format!("{keys:?}")),
        });
    }
}
