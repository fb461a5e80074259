//! `muster explain ADDRESS` for containers that claim the address and get no requests.

use end_to_end::docker::{Engine, Spec};
use end_to_end::web;

use super::Fixture;

#[test]
fn explain_names_the_reason_why_a_labelled_container_gets_no_requests() {
    let fixture = Fixture::start("nginx");
    let host = |name: &str| format!("{name}-{}.localhost", fixture.proxy.port());
    let named = |name: &str| format!("{name}-{}", fixture.proxy.port());
    let routed = |name: &str| {
        let spec = Spec::web(&host(name)).label("muster.route", &host(name));
        spec.option("--name").option(&named(name))
    };
    let start = |spec: Spec| web::start_with(&Engine::of_machine(), &spec);
    let explains = |name: &str, texts: &[&str]| fixture.prints(&["explain", &host(name)], 1, texts);

    // The server listens on another port than the one that is checked.
    let checked = routed("checked")
        .env("PORT", "9")
        .label("muster.check.tcp", "true");
    let _checked = start(
        checked
            .label("muster.check.interval", "1s")
            .label("muster.check.fall", "1"),
    );
    let failed = format!("FAILED container {} on ", named("checked"));
    explains(
        "checked",
        &["ok label", &failed, "its tcp check fails", "docker logs"],
    );
    let reason = "not registered: its tcp check fails: connect to ";
    fixture.prints(&["explain", &named("checked")], 1, &[reason]);
    let from_another_host = [
        "explain",
        &host("checked"),
        "--docker-host",
        "unix:///nonexistent",
    ];
    fixture.prints(&from_another_host, 1, &[&failed, "its tcp check fails"]);

    // Without a route, a check that does not count as failing yet leaves the status at 0.
    let late = Spec::web(&named("late"))
        .option("--name")
        .option(&named("late"))
        .env("PORT", "9")
        .label("muster.check.tcp", "true");
    let _late = start(late.label("muster.check.grace", "10m"));
    let reason = "its tcp check has not passed yet: connect to ";
    fixture.prints(&["explain", &named("late")], 0, &[reason]);

    // The image has no shell, so the engine's check cannot pass.
    let health = |name, interval| {
        let spec = routed(name)
            .option("--health-cmd=false")
            .option("--health-retries=1");
        start(spec.option("--health-interval").option(interval))
    };
    let _both = [health("slow", "1h"), health("ill", "100ms")];
    explains(
        "slow",
        &[
            "ok label",
            "FAILED container",
            "has not passed yet; the engine runs it every 1h",
        ],
    );
    explains(
        "ill",
        &["ok label", "FAILED container", "its health check fails"],
    );

    let output = "its last HEALTHCHECK ended with status ";
    fixture.prints(&["explain", &named("ill")], 1, &[output]);

    let plain = start(routed("plain"));
    fixture.answers(&host("plain"), "/", &plain, "/");
    fixture.prints(&["drain", plain.id()], 0, &[]);
    let name = plain.inspect("{{.Name}}").unwrap();
    let undrain = format!(
        "`muster undrain {}` on ",
        name.trim().trim_start_matches('/')
    );
    explains("plain", &["is draining", &undrain]);
    fixture.prints(&["undrain", plain.id()], 0, &[]);
    plain.pause();
    explains("plain", &["it is paused", "docker unpause"]);
    plain.docker(&["unpause"]);
    plain.docker(&["kill"]);
    explains("plain", &["it does not run", "docker start"]);
    fixture.stop();
}

#[test]
fn explain_does_not_ask_for_a_label_when_the_registrator_is_missing() {
    let fixture = Fixture::without_engine("nginx", &[]);
    let host = format!("alone-{}.localhost", fixture.proxy.port());
    let spec = Spec::web(&host).label("muster.route", &host);
    let spec = spec.option("--publish").option("8080");
    let _container = web::start_with(&Engine::of_machine(), &spec);
    let texts = [
        "ok label",
        "runs, but has no record",
        "must list a registrator",
    ];
    fixture.prints(&["explain", &host], 1, &texts);
    fixture.stop();
}

#[test]
fn explain_names_a_wrong_port_a_missing_network_and_a_mistyped_option() {
    let fixture = Fixture::start("nginx");
    let host = |name: &str| format!("{name}-{}.test", fixture.proxy.port());
    let routed = |name: &str| Spec::web(&host(name)).label("muster.route", &host(name));
    let start = |spec: Spec| web::start_with(&Engine::of_machine(), &spec);

    let _right = start(routed("right"));
    let texts = ["ok response 200", "note name not looked up"];
    fixture.prints(&["explain", &host("right")], 0, &texts);

    // The other instance answers.
    let _second = start(routed("right").env("PORT", "3000"));
    let texts = ["ok response 200", "note port", "muster.port=3000"];
    fixture.prints(&["explain", &host("right")], 0, &texts);

    let _wrong = start(routed("wrong").env("PORT", "3000"));
    let texts = [
        "FAILED port",
        "not listen on port 8080, but on 3000",
        "muster.port=3000",
    ];
    fixture.prints(&["explain", &host("wrong")], 1, &texts);

    let apart = start(routed("apart").option("--network=none"));
    for name in [&host("apart"), apart.id()] {
        fixture.prints(
            &["explain", name],
            1,
            &["it has no network", "without --network none"],
        );
    }

    let remote = [
        "explain",
        &host("apart"),
        "--docker-host=unix:///nonexistent",
    ];
    fixture.prints(&remote, 1, &["lacks a route"]);
    fixture.prints(&["routes"], 0, &["a missing route", "it has no network"]);

    let odd = start(routed("odd").label("muster.route.x\u{1b}[2J", "1"));
    let text = "muster.route.x?[2J: is unknown; expected one of auth, allow";
    fixture.prints(&["explain", odd.id()], 1, &[text]);
    fixture.prints(&["registrator", "lint", odd.id()], 1, &[text]);
    fixture.stop();
}
