//! A container's secrets reach neither the registry's metadata nor the status API.

use end_to_end::{http, wait};
use registrator::Config;

use crate::fixture::{EXITS_ON_TERM, Fixture, Running};

const HASH: &str = "$apr1$hunter22$IgXLP6ewTrSuBkTrqE8wj/";

#[test]
fn secrets_stay_out_of_metadata_and_the_status_api() {
    let fixture = Fixture::new();
    let mut config = fixture.config();
    config.listen = Some(([127, 0, 0, 1], 0).into());
    config.rules.routes = Config::new(Vec::new()).rules.routes;
    let agent = Running::start(config).ready();
    let options = [
        "--env=SERVICE_DOOR=hunter22",
        "--label=SERVICE_REGION=eu",
        "--label=muster.route=a.secrets.test",
        &format!("--label=muster.route.auth=ann:{HASH}"),
        "--label=muster.route.request-header.X-Api-Key=hunter22",
        "--label=muster.route.request-header.X-Stage=live",
    ];
    let container = fixture.container(&options, EXITS_ON_TERM);
    fixture.becomes(&[&container]);
    let (_, record) = fixture.keys().remove(0);
    assert!(
        record.contains(r#""meta":{"region":"eu"}"#) && record.contains(HASH),
        "{record}"
    );
    let page = |path: &str| http::get(agent.listening(), path).map(|answer| answer.body);
    let explain = format!("/explain{}", container.inspect("{{.Name}}").trim());
    let text = wait::until("the explanation", wait::LONG, || page(&explain));
    assert!(
        text.contains("[redacted]") && text.contains("live"),
        "{text}"
    );

    // The warnings about invalid labels must not quote their values.
    let invalid = [
        "--label=muster.meta.api_key=hunter22",
        "--label=muster.route=b.secrets.test",
        "--label=muster.route.auth=ann:hunter22",
        "--label=muster.route.request-header.X-Api-Key=hunter22$",
        "--label=muster.route.forward-auth=http://ann:hunter22@login/",
        "--label=muster.rout.auth=ann:hunter22",
        "--label=traefik.http.middlewares.a.basicauth.users=ann:hunter22",
        "--label=traefik.http.middlewares.a.headers.customrequestheaders.X-Token=hunter22$",
        "--label=traefik.http.routers.a.middlewares=a",
        "--label=traefik.http.routers.a.rule=Host(`c.secrets.test`)",
    ];
    let other = fixture.container(&invalid, EXITS_ON_TERM);
    fixture.becomes(&[&container, &other]);
    let second = format!("/explain{}", other.inspect("{{.Name}}").trim());
    for path in [
        explain.as_str(),
        second.as_str(),
        "/status",
        "/metrics",
        "/journal",
        "/prometheus/targets",
    ] {
        let text = page(path).unwrap();
        assert!(!text.contains("hunter22"), "{path}: {text}");
    }
}
