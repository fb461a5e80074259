//! The registrator and an engine that comes and goes: restarted, killed, changed while the agent cannot see it. On an engine of the
//! test's own, so that the machine's is not disturbed.

use std::path::PathBuf;
use std::time::Duration;

use end_to_end::agents::Agent;
use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::fake_engine::FakeEngine;
use end_to_end::own_engine::OwnEngine;
use end_to_end::process::kill_by_pid;
use end_to_end::registry::Service;
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

struct Fixture {
    // Dropped in this order: containers go before the engine they run on.
    agent: Agent,
    own: OwnEngine,
    engine: Engine,
    service: Service,
    _store: Store,
}

impl Fixture {
    fn new(options: &[&str]) -> Self {
        let own = OwnEngine::start(options);
        let engine = own.engine();
        engine
            .build_web_image()
            .unwrap_or_else(|reason| panic!("{reason}"));
        let store = Store::start(StoreKind::Muster(PathBuf::from(MUSTER)));
        let service = Service::new(store.client());
        let agent = Agent::registrator(MUSTER, &engine, &store.endpoint()).started();
        Self {
            agent,
            own,
            engine,
            service,
            _store: store,
        }
    }

    fn web(&self, restart: &str) -> Container {
        self.engine
            .start(&Spec::web(self.service.name()).option(restart))
    }
}

#[test]
fn registrations_converge_after_engine_restarts_under_churn() {
    let mut fixture = Fixture::new(&[]);
    let returns: Vec<Container> = (0..3).map(|_| fixture.web("--restart=always")).collect();
    let ends: Vec<Container> = (0..2).map(|_| fixture.web("--restart=no")).collect();
    let all: Vec<&Container> = returns.iter().chain(&ends).collect();
    fixture.service.becomes(&all);
    for round in 0..2 {
        // Containers come and go until the moment the engine goes, and from the moment it is back.
        drop(fixture.web("--restart=no"));
        let _doomed = fixture.web("--restart=no");
        fixture.own.stop();
        fixture.own.restart();
        let fresh = fixture.web("--restart=no");
        let mut expected: Vec<&Container> = returns.iter().collect();
        expected.push(&fresh);
        fixture.service.becomes(&expected);
        assert!(fixture.agent.process().exited().is_none(), "round {round}");
    }
    fixture.service.becomes(&returns.iter().collect::<Vec<_>>());
}

#[test]
fn changes_made_while_a_killed_engine_was_down_are_detected() {
    let mut fixture = Fixture::new(&["--live-restore"]);
    let stays = fixture.web("--restart=no");
    let dies = fixture.web("--restart=no");
    fixture.service.becomes(&[&stays, &dies]);
    let pid = dies
        .inspect("{{.State.Pid}}")
        .unwrap()
        .parse()
        .expect("a pid");
    fixture.own.kill();
    // The container keeps running without the engine, and dies without an event.
    kill_by_pid(pid);
    let watch = fixture.service.watch();
    fixture.agent.process().wait_line("engine", wait::LONG);
    fixture.own.restart();
    fixture.service.becomes(&[&stays]);
    let survivor = format!("{}-8080", stays.short_id());
    assert!(
        watch.events().iter().all(|line| !line.contains(&survivor)),
        "{:?}",
        watch.events()
    );
}

/// Six times the TTL: the agent keeps its lease alive meanwhile, for the containers still serve.
const AWAY: Duration = Duration::from_secs(30);

#[test]
fn a_long_engine_outage_removes_no_registration() {
    let mut fixture = Fixture::new(&["--live-restore"]);
    let stays = fixture.web("--restart=no");
    let dies = fixture.web("--restart=no");
    let goes = fixture.web("--restart=no");
    fixture.service.becomes(&[&stays, &dies, &goes]);
    let pid = dies
        .inspect("{{.State.Pid}}")
        .unwrap()
        .parse()
        .expect("a pid");
    fixture.own.kill();
    let watch = fixture.service.watch();
    kill_by_pid(pid);
    wait::stays("registered while the engine is down", AWAY, || {
        watch.holds()
    });
    fixture.own.restart();
    drop(goes);
    drop(fixture.web("--restart=no"));
    let comes = fixture.web("--restart=no");
    fixture.service.becomes(&[&stays, &comes]);
    let survivor = format!("{}-8080", stays.short_id());
    assert!(
        watch.events().iter().all(|line| !line.contains(&survivor)),
        "{:?}",
        watch.events()
    );
}

#[test]
fn an_old_engine_is_reported() {
    let store = Store::start(StoreKind::Muster(PathBuf::from(MUSTER)));
    let fake = FakeEngine::start();
    fake.report_old_version();
    let engine = Engine::at(fake.address());
    let mut agent = Agent::registrator(MUSTER, &engine, &store.endpoint()).started();
    let line = agent
        .process()
        .wait_line("older than Docker 20.10", wait::LONG);
    assert!(
        line.contains("17.03.2-ce") && line.contains("upgrade"),
        "{line}"
    );
}
