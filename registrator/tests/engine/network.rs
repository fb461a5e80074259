//! Containers attached in other ways than to one bridge, a store that is down at the wrong moment, and many at once.

#![allow(clippy::unwrap_used, reason = "a test's own harness")]

use std::time::Instant;

use end_to_end::{port, wait};

use crate::fixture::{Container, EXITS_ON_TERM, Fixture, Running};

/// A network of the engine, removed when dropped; containers on it have to go first.
struct Network<'a> {
    fixture: &'a Fixture,
    name: String,
}

impl<'a> Network<'a> {
    fn new(fixture: &'a Fixture, name: &str) -> Self {
        let name = format!("{}-{name}", fixture.service);
        fixture.engine.run(&["network", "create", &name]).unwrap();
        Self { fixture, name }
    }

    fn docker(&self, verb: &str, container: &Container) {
        let words = ["network", verb, &self.name, &container.id];
        self.fixture.engine.run(&words).unwrap();
    }

    fn address_of(&self, container: &Container) -> String {
        let format = format!(
            "{{{{(index .NetworkSettings.Networks {:?}).IPAddress}}}}",
            self.name
        );
        container.inspect(&format)
    }
}

impl Drop for Network<'_> {
    fn drop(&mut self) {
        let _ = self.fixture.engine.run(&["network", "rm", &self.name]);
    }
}

/// Waits until the one record of the fixture has this address, or no record exists.
fn address_becomes(fixture: &Fixture, want: Option<&str>) {
    wait::until("the address", wait::LONG, || {
        let keys = fixture.keys();
        let found: Vec<String> = keys
            .iter()
            .map(|(_, value)| {
                let record: serde_json::Value = serde_json::from_str(value).unwrap();
                record["address"].as_str().unwrap_or_default().to_owned()
            })
            .collect();
        if found.iter().map(String::as_str).eq(want) {
            Ok(())
        } else {
            Err(format!("{found:?}, want {want:?}"))
        }
    });
}

#[test]
fn networks_that_come_and_go() {
    let fixture = Fixture::new();
    let _agent = fixture.agent().ready();
    let network = Network::new(&fixture, "back");
    let label = format!("muster.network={}", network.name);
    let container = fixture.container(&["--label", &label], EXITS_ON_TERM);
    address_becomes(&fixture, None);
    network.docker("connect", &container);
    address_becomes(&fixture, Some(&network.address_of(&container)));
    network.docker("disconnect", &container);
    address_becomes(&fixture, None);
    network.docker("connect", &container);
    address_becomes(&fixture, Some(&network.address_of(&container)));
    drop(container);
    address_becomes(&fixture, None);
}

#[test]
fn a_container_on_another_one_s_network() {
    let fixture = Fixture::new();
    let _agent = fixture.agent().ready();
    let owner = fixture.container(&["--label", "muster.enable=false"], EXITS_ON_TERM);
    let on = format!("container:{}", owner.id);
    let container = fixture.container(&["--network", &on], EXITS_ON_TERM);
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    address_becomes(&fixture, Some(&owner.inspect(format)));
    owner.docker(&["stop"]);
    address_becomes(&fixture, None);
    drop(container);
}

#[test]
fn listening_ports_are_registered_on_the_host_network() {
    let fixture = Fixture::new();
    let mut config = fixture.config();
    config.rules.host.configured = vec!["127.0.0.1".parse().unwrap()];
    let _agent = Running::start(config).ready();
    let number = port::free().to_string();
    let script = format!("until test -e /go; do sleep 0.1; done; exec httpd -f -p {number} -h /");
    let container = fixture.container(&["--network", "host", "--expose", &number], &script);
    let closed_port = port::free().to_string();
    let silent = fixture.container(
        &["--network", "host", "--expose", &closed_port],
        "sleep 1000",
    );
    fixture
        .engine
        .run(&["exec", &container.id, "/bin/busybox", "touch", "/go"])
        .unwrap();
    wait::until("the port that listens", wait::LONG, || {
        let keys = fixture.keys_below("/services/");
        let of = |id: &str| -> Vec<&String> {
            let mine = keys.iter().map(|(key, _)| key);
            mine.filter(|key| key.contains(&id[..12])).collect()
        };
        // Another process may listen on port 80, which the image declares.
        let has =
            |id: &str, port: &str| of(id).iter().any(|key| key.ends_with(&format!("-{port}")));
        if has(&container.id, &number) && !has(&silent.id, &closed_port) {
            Ok(())
        } else {
            Err(format!("{keys:?}"))
        }
    });
}

#[test]
fn a_store_that_is_away_while_a_container_with_two_ports_starts() {
    let mut fixture = Fixture::new();
    let agent = fixture.agent().ready();
    fixture.store.kill();
    wait::until("the agent to notice", wait::LONG, || {
        match agent.status().store.up {
            true => Err("up".to_owned()),
            false => Ok(()),
        }
    });
    let container = fixture.container(&["--expose", "81"], EXITS_ON_TERM);
    fixture.store.restart();
    wait::until("both ports", wait::LONG, || {
        let keys = fixture.keys_below(&format!("/services/{}-", fixture.service));
        if keys.len() == 2
            && keys
                .iter()
                .all(|(key, _)| key.contains(&container.id[..12]))
        {
            Ok(())
        } else {
            Err(format!("{keys:?}"))
        }
    });
    // Both came in one transaction: there is one revision.
    let _agent = agent.ready();
}

/// As many as a slow machine starts within seconds; `MUSTER_CROWD=300` asks for more and prints how long it took. (`fake.rs` covers
/// more starts than an engine on two cores manages within five seconds.)
const CROWD_DEFAULT: usize = 24;
/// 8 ms between two health checks of them all: each is a process that the engine starts, and an engine that has to start
/// more than its cores can does nothing else any more.
const CHECK_MS: usize = 8;

#[test]
fn many_at_once_with_busy_health_checks() {
    let many = std::env::var("MUSTER_CROWD").map_or(CROWD_DEFAULT, |text| text.parse().unwrap());
    let fixture = Fixture::new();
    let agent = fixture.agent().ready();
    let interval = format!("{}ms", many * CHECK_MS);
    let checked = ["--health-cmd", "true", "--health-interval", &interval];
    let begun = Instant::now();
    let containers: Vec<Container> = std::thread::scope(|scope| {
        let starting: Vec<_> = (0..4)
            .map(|_| {
                scope.spawn(|| {
                    (0..many / 4)
                        .map(|_| fixture.container(&checked, EXITS_ON_TERM))
                        .collect::<Vec<_>>()
                })
            })
            .collect();
        starting
            .into_iter()
            .flat_map(|all| all.join().unwrap())
            .collect()
    });
    let started = begun.elapsed();
    fixture.becomes(&containers.iter().collect::<Vec<_>>());
    let status = agent.status();
    println!(
        "{many} containers: the engine took {started:?}, all registered {:?} after the first, {} overflows, {} gaps",
        begun.elapsed(),
        status.counts.overflows,
        status.counts.gaps
    );
    assert_eq!(status.counts.conflicts, 0);
    // All at once again, in the other direction.
    let ids: Vec<&str> = containers
        .iter()
        .map(|container| container.id.as_str())
        .collect();
    fixture.engine.run(&[&["kill"], &ids[..]].concat()).unwrap();
    fixture.becomes(&[]);
}

#[test]
fn a_port_that_is_published_for_ipv6_alone() {
    let fixture = Fixture::new();
    let mut config = fixture.config();
    config.rules.internal = false;
    config.rules.host.configured = vec!["10.9.9.9".parse().unwrap(), "fd00:9::9".parse().unwrap()];
    let agent = Running::start(config).ready();
    let container = fixture.container(&["--publish=[::]:0:80"], EXITS_ON_TERM);
    address_becomes(&fixture, Some("fd00:9::9"));
    let published =
        container.inspect(r#"{{(index (index .NetworkSettings.Ports "80/tcp") 0).HostPort}}"#);
    let record: serde_json::Value = serde_json::from_str(&fixture.keys()[0].1).unwrap();
    assert_eq!(record["port"].to_string(), published.trim());
    assert_eq!(record["addresses"].as_array().unwrap().len(), 1, "{record}");
    drop(container);
    address_becomes(&fixture, None);
    agent.kill();

    // A host that has no such address offers nothing, rather than an address that leads elsewhere.
    let mut config = fixture.config();
    config.rules.internal = false;
    config.rules.host.configured = vec!["10.9.9.9".parse().unwrap()];
    let agent = Running::start(config).ready();
    let _container = fixture.container(&["--publish=[::]:0:80"], EXITS_ON_TERM);
    wait::until("the port to be left out", wait::LONG, || {
        let skipped = agent.status().skipped;
        let is_reported = skipped
            .iter()
            .any(|one| one.why.contains("not published for the address family"));
        if is_reported {
            Ok(())
        } else {
            Err(format!("{skipped:?}"))
        }
    });
    assert_eq!(fixture.keys(), []);
}
