//! Orders that fail, are limited or are interrupted.

use catalog::certificate::order::ELECTION;
use end_to_end::pebble::Release;
use end_to_end::{http, process, wait};
use serde_json::json;

use super::gate::{Fault, Gate, page};
use super::{Host, SHOP, acme_flags, boulder, claim, part, prints};

/// The paths of an order's requests, in their order.
const STEPS: [&str; 6] = [
    "/order-plz",
    "/authZ",
    "/chalZ",
    "/my-order",
    "/finalize-order",
    "/certZ",
];

pub(super) fn behind_gate() -> (Host, Gate) {
    let host = Host::prepare(Release::Distribution, &json!({}));
    let gate = Gate::start(&host.pebble);
    (host, gate)
}

#[test]
fn an_order_continues_after_a_server_error_at_every_step() {
    let (mut host, gate) = behind_gate();
    gate.set("/sign-me-up", Fault::Answer(page("502 Bad Gateway")));
    host.start(&mut host.with_acme(&gate.directory));
    wait::until("the registration", wait::LONG, || {
        gate.has_struck().then_some(()).ok_or_else(String::new)
    });
    for (at, step) in STEPS.into_iter().enumerate() {
        let name = format!("n{at}.example.com");
        gate.set(step, Fault::Answer(page("500 Internal Server Error")));
        claim(&host.store, &format!("n{at}"), &[&name]);
        host.serves(&name);
        assert!(gate.has_struck(), "{step}");
        assert_eq!(host.pebble.counts(), (at + 1, at + 1), "{step}");
    }
}

#[test]
fn another_process_continues_an_order_after_a_kill_at_every_step() {
    let (mut host, gate) = behind_gate();
    host.start(&mut host.command());
    let flags = acme_flags(&host.pebble, &gate.directory);
    let candidates = |count: usize| {
        wait::until("the candidates", wait::LONG, || {
            let keys = host.client().keys(ELECTION)?;
            (keys.len() == count)
                .then_some(keys)
                .ok_or_else(String::new)
        })
    };
    let mut orderer = part(&host.data(), "first", &host.store, &flags);
    for (at, step) in STEPS.into_iter().enumerate() {
        let (name, pid) = (format!("n{at}.example.com"), orderer.0.pid());
        let elected = candidates(1).remove(0);
        let successor = part(&host.data(), &format!("n{at}"), &host.store, &flags);
        candidates(2);
        gate.set(
            step,
            Fault::After(Box::new(move || process::kill_by_pid(pid))),
        );
        claim(&host.store, &format!("n{at}"), &[&name]);
        orderer.0.wait_exit(wait::LONG);
        // Only the first successor waits for the lease to end.
        if at > 0 {
            let _ = host.client().run(&["del", &elected]);
        }
        orderer = successor;
        host.serves(&name);
        // The first order's URL was lost with its response.
        assert_eq!(host.pebble.counts(), (at + 2, at + 1), "{step}");
    }
}

#[test]
fn retry_after_outlives_a_restart_and_a_request() {
    let (mut host, gate) = behind_gate();
    gate.set(
        STEPS[0],
        Fault::Answer(boulder::limit("new orders (300) from this account", 86_400)),
    );
    host.start(&mut host.with_acme(&gate.directory));
    claim(&host.store, "shop", &[SHOP]);
    let row = host.problem(SHOP, "a limit of the CA is reached: too many new orders");
    assert_eq!(host.running().lines_with("too many new orders"), 1);
    let requests = gate.requests("/");
    host.start(&mut host.with_acme(&gate.directory));
    prints(&host.store, &["certs"], 0, &["(next attempt in 2"]);
    let (status, text) = host.certs(&["renew", SHOP]);
    assert!(status == 1 && text.contains("a limit of the CA"), "{text}");
    assert_eq!(
        host.problem(SHOP, "limit")["next_attempt"],
        row["next_attempt"]
    );
    assert_eq!(gate.requests("/"), requests);
}

#[test]
fn a_limit_of_one_name_is_waited_out_and_delays_no_other() {
    const LIMIT: &str = "certificates (5) already issued for this exact set of identifiers";
    let (mut host, gate) = behind_gate();
    host.start(&mut host.with_acme(&gate.directory));
    gate.set(STEPS[0], Fault::Answer(boulder::limit(LIMIT, 3600)));
    claim(&host.store, "shop", &[SHOP]);
    host.problem(SHOP, "exact set");
    gate.set(STEPS[0], Fault::Answer(boulder::limit(LIMIT, 3)));
    claim(&host.store, "blog", &["blog.example.com"]);
    host.serves("blog.example.com");
    assert_eq!(host.pebble.counts(), (1, 1));
}

#[test]
fn a_name_that_points_elsewhere_is_explained_once_and_renewed_on_request() {
    let host = Host::started(&json!({}), &[]);
    host.pebble.point(SHOP, "127.0.0.9");
    claim(&host.store, "shop", &[SHOP, "good.example.com"]);
    host.serves("good.example.com");
    let reason = "the CA cannot reach port 80 of this name";
    host.problem(SHOP, reason);
    host.row(SHOP, |row| row["next_attempt"].is_string());
    assert_eq!(http::get_from(host.http, SHOP, "/").unwrap().status, 200);
    prints(&host.store, &["explain", SHOP], 1, &[reason]);
    let doctor = std::process::Command::new(super::MUSTER)
        .args(["doctor", "--endpoints", &host.store])
        .output();
    let doctor = String::from_utf8(doctor.unwrap().stdout).unwrap();
    assert!(
        doctor
            .lines()
            .any(|line| line.starts_with("WARN") && line.contains(reason)),
        "{doctor}"
    );
    let (status, text) = host.certs(&["renew", SHOP]);
    assert!(status == 1 && text.contains(reason), "{text}");
    assert_eq!(host.running().lines_with(reason), 1);
    let (orders, _) = host.pebble.counts();
    host.pebble.point(SHOP, "127.0.0.1");
    for _ in 0..2 {
        let (status, text) = host.certs(&["renew", "Shop.Example.com"]);
        assert!(
            status == 0 && text.contains("new certificate from Pebble"),
            "{text}"
        );
    }
    assert_eq!(host.pebble.counts(), (orders + 2, 3));
    let (status, text) = host.certs(&["renew", "other.example.com"]);
    assert!(status == 1 && text.contains("no route needs"), "{text}");
}

#[test]
fn certificates_are_ordered_again_after_the_sealing_key_is_lost() {
    let mut host = Host::started(&json!({}), &[]);
    claim(&host.store, "shop", &[SHOP]);
    host.serves(SHOP);
    let first = host.leaf(SHOP);
    std::fs::remove_file(host.data().join("sealing.key")).unwrap();
    host.start(&mut host.with_acme(&host.pebble.directory()));
    host.successor(SHOP, &first);
    host.row(SHOP, |row| {
        row["source"] == "acme" && row["proxies"] != json!([])
    });
    assert_eq!(
        host.running().lines_with("their names are ordered again"),
        1
    );
    assert_eq!(host.pebble.counts(), (2, 2));
}

#[test]
fn a_process_with_another_sealing_key_than_a_front_end_orders_nothing() {
    let mut host = Host::started(&json!({}), &[]);
    claim(&host.store, "shop", &[SHOP]);
    host.serves(SHOP);
    host.start(&mut host.command());
    let first = host.row(SHOP, |row| row["proxies"] != json!([]));
    std::fs::write(host.folder.path().join("sealing.key"), "9".repeat(64)).unwrap();
    let flags = acme_flags(&host.pebble, &host.pebble.directory());
    let mut odd = part(host.folder.path(), "odd", &host.store, &flags);
    odd.0.wait_line(
        "orders no certificates for now: it has the sealing key",
        wait::LONG,
    );
    assert_eq!(
        (host.row(SHOP, |_| true), host.pebble.counts()),
        (first, (1, 1))
    );
}

#[test]
fn a_route_that_requires_tls_is_reported_without_a_certificate_and_never_served_in_the_clear() {
    let mut host = Host::prepare(Release::Distribution, &json!({}));
    let metrics = super::local();
    host.start(host.command().arg(format!("--confd-listen={metrics}")));
    let (port, required) = (super::echo::service("shop"), json!({"tls": "required"}));
    let routes = [
        json!({"host": SHOP, "options": required}),
        json!({"host": "a.test", "path": "/admin", "options": required}),
        json!({"host": "a.test"}),
    ];
    super::echo::put(&host.store, ("shop", "old"), port, &routes);
    super::echo::put(
        &host.store,
        ("shop", "recent"),
        port,
        &[json!({"host": SHOP}), json!({"host": "last.test"})],
    );
    host.row("last.test", |row| row["source"] == "local");
    host.problem(SHOP, "its route requires TLS, and it has no certificate");
    assert_eq!(
        host.running()
            .lines_with("requires TLS and has no certificate"),
        1
    );
    for (name, path, status) in [
        (SHOP, "/", 301),
        ("a.test", "/", 200),
        ("a.test", "/admin", 301),
        ("a.test", "/ADMIN", 400),
        ("a.test", "/;x/admin", 400),
    ] {
        wait::until(&format!("{status} for {name}{path}"), wait::LONG, || {
            let found = http::get_from(host.http, name, path)?.status;
            (found == status).then_some(()).ok_or(found.to_string())
        });
    }
    super::commands::import(&host, SHOP);
    wait::until("the metric", wait::LONG, || {
        let page = http::get(metrics, "/metrics")?.body;
        let is_it = |line: &str| {
            line.starts_with("confd_certificate_lifetime_left_ratio") && line.contains(SHOP)
        };
        page.lines().any(is_it).then_some(()).ok_or(page)
    });
}
