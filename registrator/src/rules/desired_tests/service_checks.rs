//! `SERVICE_CHECK_*` with and without `--service-checks`.

use super::*;
use crate::rules::service_check::{Ignored, ignored};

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

fn internal(kind: Kind, service_checks: bool) -> Rules {
    Rules {
        internal: true,
        service_checks,
        ..Rules::new("h1", vec![Layout::new(kind, "s")])
    }
}

#[test]
fn the_flag_runs_http_and_tcp_checks() {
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
        let rules = internal(Kind::Native, true);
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
    let rules = internal(Kind::Native, true);
    let evaluation = evaluate(&container("CHECK_HTTP=/"), &rules, State::Up, "now");
    assert_eq!(evaluation.checks[0].spec.grace_ms, 30_000);
}

#[test]
fn an_invalid_interval_is_reported_under_its_own_name() {
    let container = container("CHECK_TCP=true CHECK_INTERVAL=soon");
    let text = decide(&container, &internal(Kind::Native, true));
    assert!(text.contains("SERVICE_CHECK_INTERVAL: \"soon\""), "{text}");
}

#[test]
fn a_check_that_nobody_runs_is_found() {
    use Ignored::{NeedsConsul, NeedsFlag};
    for (settings, kind, has_flag, expected) in [
        ("CHECK_HTTP=/", Kind::Native, false, Some(NeedsFlag)),
        ("80_CHECK_TCP=1", Kind::Registrator, false, Some(NeedsFlag)),
        ("CHECK_SCRIPT=true", Kind::Native, true, Some(NeedsConsul)),
        (
            r#"CHECK_HTTP=/ CHECK_HEADER={"X-Token":["x"]}"#,
            Kind::Native,
            true,
            Some(NeedsConsul),
        ),
        ("CHECK_HTTP=/", Kind::Native, true, None),
        ("CHECK_HTTP=/", Kind::Consul, false, None),
        ("CHECK_HTTP=/ muster.gate=off", Kind::Native, false, None),
        ("CHECK_INTERVAL=5s", Kind::Native, false, None),
        (
            "CHECK_TTL=5s muster.check.tcp=true muster.gate=mark",
            Kind::Native,
            false,
            None,
        ),
    ] {
        let (container, rules) = (container(settings), internal(kind, has_flag));
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        let actual = ignored(&container, &rules, &evaluation);
        assert_eq!(actual, expected, "{settings} {kind:?} {has_flag}");
    }
}
