//! Unrelated Compose projects on two hosts, whose service has the name of their image.

use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::net::Net;
use end_to_end::wait;
use serde_json::json;

use super::{hosts_in, start_pair};

#[test]
fn projects_that_share_a_service_by_their_image_are_named() {
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let _engines = [(0, "staging"), (1, "shop")].map(|(at, project)| {
        let engine = FakeEngine::start();
        let id = format!("{at:a<64}");
        let mut container = fake_engine::container(&id, project, "172.17.0.2", None);
        container["Config"]["Image"] = "redis:7".into();
        container["Config"]["Labels"] = json!({"com.docker.compose.project": project});
        engine.put(container);
        engine.report_name(&hosts[at].name);
        hosts[at].engine = engine.address();
        engine
    });
    start_pair(&mut hosts, "--internal --dns=127.0.0.1:5353");
    let expected = "the Compose projects shop, staging share the service redis";
    hosts[0].muster().wait_line(expected, wait::LONG);
    for line in ["muster services", "muster doctor", "muster explain redis"] {
        let text = hosts[0].try_run(line).unwrap_or_else(|text| text);
        assert!(
            text.contains(expected) && text.contains("muster.name"),
            "{text}"
        );
    }
}
