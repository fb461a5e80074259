//! Drains of hosts and containers that could take the wrong one, or the last one, out of traffic.

use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::process::{Process, on_terminal};
use end_to_end::wait;

use super::commands::prints;
use super::{Host, fleet_of};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

fn overrides(host: &Host) -> Vec<String> {
    let keys = host.try_run(&[
        "ctl",
        "get",
        "--prefix",
        "--keys-only",
        "/muster/overrides/",
    ]);
    let keys = keys.expect("the overrides");
    let names = keys
        .lines()
        .filter_map(|key| key.strip_prefix("/muster/overrides/"));
    names.map(str::to_owned).collect()
}

#[test]
fn waiting_for_a_host_that_does_not_exist_fails_and_changes_nothing() {
    let [h1, _h2] = fleet_of();
    for verb in ["drain", "maintenance"] {
        let words = |node| ["registrator", verb, node, "--wait", "--docker-host=none"];
        let refusal = h1.try_run(&words("node/h22")).unwrap_err();
        assert!(refusal.contains("did you mean node/h2?"), "{refusal}");
        // It runs no agent and has no instance.
        assert!(
            h1.try_run(&words("node/h2"))
                .unwrap()
                .contains("out of traffic")
        );
        assert_eq!(overrides(&h1), ["node/h2"]);
    }
    let undrain = ["undrain", "node/h1", "--docker-host=none"];
    prints(&h1, &undrain, &[0], &["node h1 had no override"]);
}

#[test]
fn a_drained_host_is_shown_and_its_overrides_are_removed_with_it() {
    let [h1, _h2] = fleet_of();
    h1.try_run(&["drain", "node/h2", "--docker-host=none"])
        .unwrap();
    let others = [
        "container/h2/single:db",
        "container/h22/web",
        "node/h22",
        "service/h2",
    ];
    for name in others
        .into_iter()
        .chain(["container/h2/api", "container/h2/web"])
    {
        h1.put(&format!("/muster/overrides/{name}"), r#"{"weight":1}"#);
    }
    let hint = "`muster undrain node/h2`";
    prints(&h1, &["hosts"], &[0], &["member, draining copy", hint]);
    prints(
        &h1,
        &["hosts", "--json"],
        &[0],
        &[r#""override":"draining""#],
    );
    let found = prints(&h1, &["doctor", "--strict"], &[1], &["WARN drain", hint]);
    assert!(!found.contains("h22"), "{found}");
    h1.ask(&["hosts", "remove", "h2"]);
    assert_eq!(overrides(&h1), others);
}

/// A drain would wait for its proxy, and `doctor` would report its containers as missing.
#[test]
fn the_statuses_of_a_host_s_agents_are_removed_with_it() {
    let [h1, _h2] = fleet_of();
    let keys = |names: &str| -> Vec<String> {
        let names = names.split(' ');
        names.map(|name| format!("/muster/status/{name}")).collect()
    };
    let own = keys("confd/h2/proxy dns/h2/53 registrator/h2 registrator/h2/expected");
    let others = keys("confd/h22/proxy registrator/h22 registrator/h22/expected");
    for key in own.iter().chain(&others) {
        h1.put(key, "{}");
    }
    h1.ask(&["hosts", "remove", "h2"]);
    let left = h1.try_run(&["ctl", "get", "--prefix", "--keys-only", "/muster/status/"]);
    let left = left.unwrap();
    assert_eq!(left.split_whitespace().collect::<Vec<_>>(), others);
}

#[test]
fn a_drained_host_is_no_warning() {
    let mut host = Host::new("h1");
    host.start();
    // Without an agent, only a fleet knows the host's name.
    host.invite(&[]);
    host.try_run(&["drain", "node/h1", "--docker-host=none"])
        .unwrap();
    prints(&host, &["doctor"], &[0], &["ok drain note:"]);
}

/// A single host on the machine's engine, and a service name that no other test has.
fn host_with_engine() -> (Host, String) {
    let mut host = Host::new("h1").with(&["--without=confd", "--internal"]);
    host.start();
    let service = format!("service-{}", end_to_end::port::free());
    (host, service)
}

fn start(host: &Host, spec: Spec) -> Container {
    let engine = Engine::of_machine();
    let container = end_to_end::web::start_with(&engine, &spec.env("DRAIN_MS", "0"));
    let records = ["ctl", "get", "--prefix", "/services/"];
    prints(host, &records, &[0], &[container.id()]);
    container
}

fn status(container: &Container) -> Result<String, String> {
    container.inspect("{{.State.Status}}")
}

#[test]
fn a_mistyped_name_is_an_error_that_names_the_nearest_one() {
    let (host, service) = host_with_engine();
    let _container = start(&host, Spec::web(&service));
    for (typo, meant) in [
        (format!("service/{service}x"), format!("service/{service}")),
        ("node/h11".to_owned(), "node/h1".to_owned()),
    ] {
        let hint = format!("did you mean {meant}?");
        for words in [
            &["drain"][..],
            &["drain", "--wait"],
            &["undrain"],
            &["registrator", "maintenance"],
        ] {
            prints(&host, &[words, &[typo.as_str()]].concat(), &[1], &[&hint]);
        }
        host.try_run(&["undrain", &meant]).unwrap();
    }
    assert_eq!(overrides(&host), [""; 0]);
    let drain = |name: &str| host.try_run(&["drain", &format!("service/{name}"), "--wait"]);
    for _ in 0..2 {
        assert!(drain(&service).unwrap().contains("out of traffic"));
    }
}

#[test]
fn the_last_instance_stays_also_if_the_other_one_fails_during_the_drain() {
    let (host, service) = host_with_engine();
    let old = start(
        &host,
        Spec::web(&service).label("muster.drain.delay", "10s"),
    );
    let drain = [
        "drain",
        old.id(),
        "--node=h1",
        "--unless-last",
        "--then=stop",
    ];
    let reason = format!("no other instance of {service} is up");
    let refusal = host.try_run(&[&drain[..], &["--timeout=1s"]].concat());
    assert!(refusal.unwrap_err().contains(&reason));
    assert_eq!(overrides(&host), [""; 0]);

    let new = start(&host, Spec::web(&service));
    let mut process = Process::spawn("drain", &mut host.command(&drain));
    process.wait_line("out of traffic", wait::LONG);
    new.docker(&["kill"]);
    assert_eq!(process.wait_exit(wait::LONG).code(), Some(1));
    process.wait_line(&reason, wait::LONG);
    assert_eq!(overrides(&host), [""; 0]);
    assert_eq!(status(&old).as_deref(), Ok("running"));
}

#[test]
fn the_last_instance_with_an_open_route_stays() {
    let (host, service) = host_with_engine();
    let route = format!("{service}.test");
    let routed = |label: &str| Spec::web(&service).label("muster.route", label);
    let old = start(&host, routed(&route));
    let _closed = start(
        &host,
        routed(&route).label("muster.route.auth", "ann:plain"),
    );
    let _renamed = start(&host, routed(&format!("new-{route}")));
    let drain = [
        "drain",
        old.id(),
        "--node=h1",
        "--unless-last",
        "--then=stop",
    ];
    let refusal = host
        .try_run(&[&drain[..], &["--timeout=6s"]].concat())
        .unwrap_err();
    assert!(
        refusal.contains(&format!("serves the route {route}")),
        "{refusal}"
    );
    assert_eq!(overrides(&host), [""; 0]);
    assert_eq!(status(&old).as_deref(), Ok("running"));

    let _new = start(&host, routed(&route));
    host.try_run(&drain).unwrap();
    assert_eq!(status(&old).as_deref(), Ok("exited"));
}

#[test]
fn an_operator_is_asked_before_the_last_instance_stops_and_a_script_is_not() {
    let (host, service) = host_with_engine();
    // `set -m` gives the shell the job control of an interactive one.
    let drain = |shell: &str, container: &Container, then: &str, answer: &str| {
        let id = container.id();
        let line = format!("{shell}; '{MUSTER}' drain {id} --node h1 --then {then}; exit $?");
        let mut command = on_terminal(&line);
        command.env("ETCDCTL_ENDPOINTS", &host.endpoint);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.expect("script runs");
        let mut input = child.stdin.take().expect("a pipe");
        writeln!(input, "{answer}").expect("write the answer");
        let output = child.wait_with_output().expect("script ends");
        let shown = String::from_utf8_lossy(&output.stdout);
        println!("{shown}");
        (shown.contains("Stop the last one?"), output.status.code())
    };
    let typed = start(&host, Spec::web(&service));
    assert_eq!(drain("set -m", &typed, "stop", "n"), (true, Some(1)));
    assert_eq!(status(&typed).as_deref(), Ok("running"));
    assert_eq!(overrides(&host), [""; 0]);
    assert_eq!(drain("set -m", &typed, "stop", "y"), (true, Some(0)));
    assert_eq!(status(&typed).as_deref(), Ok("exited"));

    let scripted = start(&host, Spec::web(&service).option("--rm"));
    assert_eq!(drain("set +m", &scripted, "remove", "n"), (false, Some(0)));
    assert!(status(&scripted).is_err());
}

#[test]
fn a_crash_loop_is_named_between_its_restarts_until_the_container_is_stopped() {
    let (host, service) = host_with_engine();
    let route = format!("{service}.test");
    let spec = Spec::web(&service).label("muster.route", &route);
    let spec = spec.env("PORT", "none").option("--restart=always");
    let crashing = end_to_end::web::start_with(&Engine::of_machine(), &spec);
    // As on another host.
    let explain = ["explain", &route, "--docker-host=unix:///nonexistent"];
    let reason = "gets no requests: it died 5 times";
    prints(&host, &explain, &[1], &[reason]);
    wait::stays("the reason", Duration::from_secs(7), || {
        let shown = host.try_run(&explain).unwrap_err();
        shown.contains(reason).then_some(()).ok_or(shown)
    });
    prints(
        &host,
        &["routes", &service],
        &[0],
        &[&route, "it died 5 times"],
    );
    crashing.docker(&["stop"]);
    // Shorter than the interval between the agent's full listings.
    wait::until("the end of the report", Duration::from_secs(20), || {
        let shown = host.try_run(&explain).unwrap_err();
        (!shown.contains(reason)).then_some(()).ok_or(shown)
    });
}
