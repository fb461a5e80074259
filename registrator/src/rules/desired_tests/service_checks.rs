//! The health checks in `SERVICE_CHECK_*` and in Traefik's labels.

use super::*;
use crate::rules::service_check::needs_consul;

/// A container with port 80. Settings that begin with `muster.` are labels, and the others are variables.
fn container(settings: &str) -> Container {
    let mut container = base();
    container.exposed.insert(port("80/tcp"));
    for setting in settings.split_whitespace() {
        match setting.split_once('=') {
            Some((name, value)) if name.starts_with("muster.") => {
                container.labels.insert(name.to_owned(), value.to_owned());
            }
            _ => container.env.push(format!("SERVICE_{setting}")),
        }
    }
    container
}

fn internal(kind: Kind) -> Rules {
    Rules {
        internal: true,
        context: Context::for_all_proxies(),
        ..Rules::new("h1", vec![Layout::new(kind, "s")])
    }
}

#[test]
fn http_and_tcp_checks_are_run() {
    for (settings, expected) in [
        ("CHECK_HTTP=/ping", "http 10000 10000 1"),
        (
            "80_CHECK_HTTPS=/ CHECK_INTERVAL=1m30s",
            "https 90000 10000 1",
        ),
        ("CHECK_TCP=true 80_CHECK_TIMEOUT=2s", "tcp 10000 2000 1"),
        ("CHECK_TCP=true CHECK_HTTP=/", "http 10000 10000 1"),
        ("CHECK_HTTP=/ muster.check.fall=4", "http 10000 10000 4"),
        ("CHECK_HTTP=/ muster.check.tcp=true", "tcp 10000 5000 3"),
        ("CHECK_HTTP=/up?token=x", "http 10000 10000 1"),
        ("CHECK_HTTP=/ CHECK_HTTP_METHOD=POST", ""),
        ("CHECK_HTTP=/ muster.gate=off", ""),
        ("81_CHECK_HTTP=/", ""),
        ("CHECK_TCP=false", ""),
        ("CHECK_TTL=30s", ""),
    ] {
        let rules = internal(Kind::Native);
        let evaluation = evaluate(&container(settings), &rules, State::Up, "now");
        let shown = evaluation.checks.iter().map(|Check { spec, .. }| {
            let (name, fall) = (spec.probe.name(), spec.fall);
            format!("{name} {} {} {fall}", spec.interval_ms, spec.timeout_ms)
        });
        assert_eq!(shown.collect::<String>(), expected, "{settings}");
        // An instance is registered only after its check has passed.
        assert_eq!(evaluation.wanted.is_empty(), !expected.is_empty());
    }
}

#[test]
fn a_service_that_does_not_listen_yet_is_not_reported_as_failing() {
    let rules = internal(Kind::Native);
    let evaluation = evaluate(&container("CHECK_HTTP=/"), &rules, State::Up, "now");
    assert_eq!(evaluation.checks[0].spec.grace_ms, 30_000);
}

#[test]
fn an_invalid_interval_is_reported_under_its_own_name() {
    let container = container("CHECK_TCP=true CHECK_INTERVAL=soon");
    let text = decide(&container, &internal(Kind::Native));
    assert!(text.contains("SERVICE_CHECK_INTERVAL: \"soon\""), "{text}");
}

#[test]
fn a_check_is_left_to_consul_or_found_if_nobody_runs_it() {
    for (settings, kind, checks, is_unrun) in [
        ("CHECK_HTTP=/", Kind::Native, 1, false),
        ("80_CHECK_TCP=1", Kind::Registrator, 1, false),
        ("CHECK_HTTP=/", Kind::Consul, 0, false),
        ("CHECK_SCRIPT=true", Kind::Native, 0, true),
        (
            r#"CHECK_HTTP=/ CHECK_HEADER={"X-Token":["x"]}"#,
            Kind::Native,
            0,
            true,
        ),
        ("CHECK_HTTP=/ muster.gate=off", Kind::Native, 0, false),
        ("CHECK_INTERVAL=5s", Kind::Native, 0, false),
        (
            "CHECK_TTL=5s muster.check.tcp=true muster.gate=mark",
            Kind::Native,
            1,
            false,
        ),
    ] {
        let (container, rules) = (container(settings), internal(kind));
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        let found = (
            evaluation.checks.len(),
            needs_consul(&container, &rules, &evaluation),
        );
        assert_eq!(found, (checks, is_unrun), "{settings} {kind:?}");
    }
}

/// A container whose Traefik service has port 81, the check `/up`, and these further settings.
fn checked_by_traefik(settings: &str) -> Container {
    let mut container = container("");
    container.exposed.insert(port("81/tcp"));
    let rule = ("traefik.http.routers.a.rule", "Host(`a.test`)");
    container.labels.insert(rule.0.into(), rule.1.into());
    for setting in format!("server.port=81 healthcheck.path=/up {settings}").split_whitespace() {
        let (key, value) = setting.split_once('=').unwrap();
        let key = format!("traefik.http.services.a.loadbalancer.{key}");
        container.labels.insert(key, value.into());
    }
    container
}

#[test]
fn traefiks_health_check_is_run_at_the_port_of_its_service_and_the_rest_is_reported() {
    let plain = "81 http 30000 5000";
    for (settings, expected, reported) in [
        ("healthCheck.timeout=1s", "81 http 30000 1000", 0),
        ("healthcheck.interval=2s", "81 http 2000 5000", 0),
        ("healthcheck.port=81", plain, 0),
        ("healthcheck.port=0", plain, 0),
        ("healthcheck.port=9000", "9000 http 30000 5000", 0),
        ("server.scheme=https", "81 https 30000 5000", 0),
        (
            "server.scheme=h2c healthcheck.mode=grpc",
            "81 grpc 30000 5000",
            0,
        ),
        (
            "healthcheck.mode=grpc healthcheck.status=200",
            "81 grpc 30000 5000",
            1,
        ),
        ("healthcheck.unhealthyinterval=1s", plain, 1),
        ("healthcheck.headers.Host=b.test", plain, 1),
        ("healthcheck.status=fine", "", 2),
        ("healthcheck.invented=1", "", 2),
        ("server.scheme=h2c", "", 1),
    ] {
        let (container, mut rules) = (checked_by_traefik(settings), internal(Kind::Native));
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        let shown = evaluation.checks.iter().map(|check| {
            let (spec, name) = (&check.spec, check.spec.probe.name());
            let port = check.options.port.unwrap_or(check.address.port());
            format!("{port} {name} {} {}", spec.interval_ms, spec.timeout_ms)
        });
        assert_eq!(shown.collect::<String>(), expected, "{settings}");
        assert_eq!(evaluation.unsupported.len(), reported, "{settings}");
        // Labels that give no route belong to a Traefik that runs the check itself.
        rules.context = Context::default();
        assert_eq!(evaluate(&container, &rules, State::Up, "now").checks, []);
    }
}

#[test]
fn traefiks_health_check_has_the_request_of_its_labels() {
    let check_of = |settings: &str| {
        let rules = internal(Kind::Native);
        let mut evaluation = evaluate(&checked_by_traefik(settings), &rules, State::Up, "now");
        evaluation.checks.remove(0)
    };
    let plain = check_of("");
    assert!(plain.options.follows_redirects);
    assert_eq!(plain.host.as_deref(), Some("a.test"));
    let settings = "healthcheck.hostname=b.test healthcheck.method=head healthcheck.headers.X-Token=a healthcheck.status=401 \
                    healthcheck.followRedirects=false";
    let expected = crate::rules::check::ProbeOptions {
        port: None,
        hostname: Some("b.test".to_owned()),
        method: Some("HEAD".to_owned()),
        headers: vec![("x-token".to_owned(), "a".to_owned())],
        status: Some(401),
        follows_redirects: false,
    };
    assert_eq!(check_of(settings).options, expected);
}

#[test]
fn another_port_of_traefiks_health_check_must_be_published_like_the_service() {
    let mut container = checked_by_traefik("healthcheck.port=9000");
    let mut rules = internal(Kind::Native);
    (rules.internal, rules.host.configured) = (false, vec![[192, 0, 2, 1].into()]);
    for (inner, outer, expected) in [("81", 8081, None), ("9000", 9001, Some(9001))] {
        let bindings = vec![binding(&format!("0.0.0.0:{outer}"))];
        container.published.insert(port(inner), bindings);
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        let ports = evaluation.checks.first().map(|check| check.options.port);
        assert_eq!(ports, expected.map(Some));
        assert_eq!(evaluation.unsupported.is_empty(), expected.is_some());
    }
}

#[test]
fn traefiks_health_check_is_run_beside_a_route_of_musters_own() {
    let path = "services.a.loadbalancer.healthcheck.path=/up";
    let rule = "routers.a.rule=Host(`a.test`)";
    let header = "services.a.loadbalancer.healthcheck.headers.token=a";
    let own_port = "services.a.loadbalancer.healthcheck.port=80";
    let unknown = "services.a.loadbalancer.healthcheck.invented=1";
    for context in [Context::default(), Context::for_all_proxies()] {
        for (settings, checks) in [
            (&[path][..], 1),
            (&[path, rule], 1),
            (&[path, header], 1),
            (&[path, own_port], 1),
            (&[path, unknown], 0),
        ] {
            let mut container = container("muster.route=m.test");
            for setting in settings {
                let (key, value) = setting.split_once('=').unwrap();
                container
                    .labels
                    .insert(format!("traefik.http.{key}"), value.into());
            }
            let rules = Rules {
                context: context.clone(),
                ..internal(Kind::Native)
            };
            let evaluation = evaluate(&container, &rules, State::Up, "now");
            assert_eq!(evaluation.checks.len(), checks, "{settings:?}");
            let mut unsupported = evaluation.unsupported.iter();
            let is_reported = unsupported.any(|text| text.contains("healthcheck.path"));
            assert_eq!(is_reported, checks == 0, "{settings:?}");
        }
    }
}
