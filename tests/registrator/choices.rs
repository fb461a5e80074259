//! Which containers the registrator registers with its default settings, and at which address. The engine is a mock.

use end_to_end::agents::Agent;
use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;
use serde_json::{Value, json};

use super::MUSTER;
use crate::routes::prints;

struct Fixture {
    store: Store,
    engine: FakeEngine,
}

impl Fixture {
    fn new() -> Self {
        Self {
            store: Store::start(StoreKind::Muster(MUSTER.into())),
            engine: FakeEngine::start(),
        }
    }

    fn agent(&self) -> Agent {
        Agent::registrator_at(MUSTER, &self.engine.address(), &self.store.endpoint(), "h1")
    }

    #[track_caller]
    fn prints(&self, line: &str, status: i32, texts: &[&str]) {
        let words: Vec<&str> = line.split(' ').collect();
        prints(&self.store.endpoint(), &words, status, texts);
    }

    /// Waits until the registry has this many records.
    #[track_caller]
    fn has_records(&self, count: usize) {
        let line = "ctl get --prefix /services/ --count-only -w fields";
        self.prints(line, 0, &[&format!(r#""Count" : {count}"#)]);
    }
}

/// The container `web-NUMBER` at 172.17.0.NUMBER.
fn container(number: u8, labels: Value) -> Value {
    let (id, name) = (format!("{number:a<64}"), format!("web-{number}"));
    let mut container = fake_engine::container(&id, &name, &format!("172.17.0.{number}"), None);
    container["Config"]["Labels"] = labels;
    container
}

#[test]
fn a_container_of_compose_run_or_of_a_hook_is_not_registered() {
    let fixture = Fixture::new();
    for (number, is_one_off) in [(2, "True"), (3, "False")] {
        let labels = json!({"com.docker.compose.oneoff": is_one_off, "muster.route": "shop.test"});
        fixture.engine.put(container(number, labels));
    }
    let hook = json!({"com.docker.compose.hook": "pre_start", "muster.route": "shop.test"});
    fixture.engine.put(container(4, hook));
    let _agent = fixture.agent().started();
    let status = "ctl get /muster/status/registrator/h1";
    fixture.prints(status, 0, &[r#""instances":1"#, r#""pending":0"#]);
    fixture.prints("services web", 0, &["172.17.0.3"]);
    fixture.has_records(1);
}

#[test]
fn a_network_that_the_engine_lacks_is_an_error_where_it_would_decide() {
    let fixture = Fixture::new();
    let networks = ["back", "front"].map(|name| json!({"Name": name, "Driver": "bridge"}));
    fixture.engine.report_networks(json!(networks));
    let mut on_both = container(2, json!({}));
    on_both["NetworkSettings"]["Networks"]["back"] = json!({"IPAddress": "172.18.0.2"});
    fixture.engine.put(on_both);
    fixture.engine.put(container(3, json!({})));

    let mut agent = fixture.agent().with(&["--network", "fornt"]).started();
    let error = "--network names fornt, but the engine has no such network; did you mean front?";
    agent.process().wait_line(error, wait::LONG);
    fixture.prints("services web", 0, &["172.17.0.3"]);
    fixture.has_records(1);
    agent.stop();

    let _agent = fixture
        .agent()
        .with(&["--network", "elsewhere,front"])
        .started();
    fixture.prints("services web", 0, &["172.17.0.2", "172.17.0.3"]);
}
