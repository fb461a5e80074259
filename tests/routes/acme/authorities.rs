//! What real CAs do and Pebble does not: replicas that lag, limits, pauses, test certificates and private domains.

use std::io::Write as _;
use std::net::{Shutdown, TcpListener, TcpStream};

use catalog::certificate::order::{ACCOUNT_PREFIX, ELECTION, ORDER_PREFIX};
use certs::Leaf;
use end_to_end::authority::{Authority, Holder};
use end_to_end::pebble::Release;
use end_to_end::wait;
use serde_json::{Value, json};

use super::faults::behind_gate;
use super::gate::{Fault, Gate, page, read_request, response};
use super::{Host, SHOP, boulder, claim, prints};

fn started() -> (Host, Gate) {
    let (mut host, gate) = behind_gate();
    host.start(&mut host.with_acme(&gate.directory));
    (host, gate)
}

#[track_caller]
fn renew(host: &Host, name: &str) {
    let (status, text) = host.certs(&["renew", name]);
    assert!(status == 0 && text.contains("new certificate"), "{text}");
}

#[test]
fn a_replica_that_lags_or_a_garbled_answer_costs_no_order() {
    let (host, gate) = started();
    let missing = |detail| Fault::Answer(boulder::not_found(detail));
    let stale = |text: String| {
        let body = &text[text.find('{').unwrap()..=text.rfind('}').unwrap()];
        let mut order: Value = serde_json::from_str(body).unwrap();
        order["status"] = "ready".into();
        response("200 OK", &order.to_string())
    };
    let faults = [
        ("/certZ", missing("Certificate not found")),
        ("/certZ", Fault::Answer(page("403 Forbidden"))),
        ("/certZ", Fault::Answer(page("200 OK"))),
        ("/authZ", missing("No such authorization")),
        ("/chalZ", missing("No such challenge")),
        ("/my-order", missing("No order for ID 1")),
        ("/finalize-order", Fault::Answer(boulder::not_ready())),
        ("/finalize-order", Fault::Edit(Box::new(stale))),
    ];
    for (at, (path, fault)) in faults.into_iter().enumerate() {
        let name = format!("n{at}.example.com");
        gate.set(path, fault);
        claim(&host.store, &format!("n{at}"), &[&name]);
        host.serves(&name);
        assert!(gate.has_struck(), "{name}");
        assert_eq!(host.pebble.counts(), (at + 1, at + 1), "{name}");
    }
    assert_eq!(host.running().lines_with("failed to get"), 0);
}

#[test]
fn an_issued_certificate_outlasts_failed_downloads_a_restart_and_a_lost_election() {
    let (mut host, gate) = started();
    gate.set(
        "/certZ",
        Fault::Always(boulder::not_found("Certificate not found")),
    );
    claim(&host.store, "shop", &[SHOP]);
    host.problem(SHOP, "Certificate not found");
    host.start(&mut host.with_acme(&gate.directory));
    let client = host.client();
    let depose = move |response| {
        let _ = client.run(&["del", "--prefix", ELECTION]);
        response
    };
    gate.set("/certZ", Fault::Edit(Box::new(depose)));
    gate.clear();
    host.serves(SHOP);
    assert!(gate.has_struck());
    assert_eq!(host.pebble.counts(), (1, 1));
}

#[test]
fn an_issued_certificate_outlasts_its_order_its_account_and_a_change_of_the_ca() {
    let (mut host, gate) = started();
    for (at, ended) in ["order", "account", "ca"].into_iter().enumerate() {
        let name = format!("{ended}.example.com");
        gate.clear();
        gate.set("/certZ", Fault::Always(page("500 Internal Server Error")));
        claim(&host.store, ended, &[&name]);
        host.problem(&name, "internal error");
        if ended == "account" {
            let _ = host.client().run(&["del", "--prefix", ACCOUNT_PREFIX]);
        }
        host.muster = None;
        gate.clear();
        let mut directory = gate.directory.clone();
        match ended {
            "order" => gate.set(
                "/my-order",
                Fault::Always(boulder::not_found("No order for ID 1")),
            ),
            "ca" => directory = host.pebble.directory(),
            _ => {}
        }
        host.start(&mut host.with_acme(&directory));
        host.serves(&name);
        assert_eq!(host.pebble.counts(), (at + 1, at + 1), "{ended}");
    }
    assert_eq!(gate.requests("/sign-me-up"), 2);
}

#[test]
fn a_limit_that_names_nothing_pauses_all_names_only_after_three_domains() {
    let (mut host, gate) = started();
    let limit = || page("429 Too Many Requests\r\nRetry-After: 3600");
    gate.set("/order-plz", Fault::Answer(limit()));
    claim(&host.store, "app", &["app.abc.de"]);
    host.problem("app.abc.de", "a limit of the CA");
    claim(&host.store, "shop", &[SHOP]);
    host.serves(SHOP);
    gate.set("/order-plz", Fault::Always(limit()));
    claim(
        &host.store,
        "more",
        &["example.de", "example.net", "example.org"],
    );
    let muster = &mut host.muster.as_mut().unwrap().0;
    muster.wait_line("no certificate can be ordered", wait::LONG);
}

#[test]
fn the_limit_of_a_short_domain_stops_no_other_domain() {
    let (host, gate) = started();
    let limit = boulder::limit("certificates (50) already issued for \"abc.de\"", 10_800);
    gate.set("/order-plz", Fault::Answer(limit));
    claim(&host.store, "app", &["app.abc.de"]);
    host.problem("app.abc.de", "already issued");
    claim(&host.store, "shop", &[SHOP]);
    host.serves(SHOP);
    assert_eq!(host.pebble.counts(), (1, 1));
}

#[test]
fn a_polling_hint_of_a_day_is_no_limit() {
    let (host, gate) = started();
    let hint = |text: String| text.replacen("\r\n", "\r\nRetry-After: 86400\r\n", 1);
    gate.set("/chalZ", Fault::Edit(Box::new(hint)));
    claim(&host.store, "shop", &[SHOP]);
    host.serves(SHOP);
    assert!(gate.has_struck());
}

#[test]
fn a_paused_name_shows_its_whole_link_and_is_ordered_on_request() {
    let (host, gate) = started();
    let (answer, link) = boulder::paused(SHOP);
    gate.set("/order-plz", Fault::Answer(answer));
    claim(&host.store, "shop", &[SHOP]);
    host.problem(SHOP, &link);
    prints(&host.store, &["certs"], 0, &[&link]);
    prints(&host.store, &["explain", SHOP], 1, &[&link]);
    // The link's token is a credential, so only the commands show it.
    assert_eq!(host.running().lines_with("/unpause?jwt=[redacted]"), 1);
    assert_eq!(host.running().lines_with(&link), 0);
    renew(&host, SHOP);
}

#[test]
fn an_account_is_kept_until_another_exists() {
    let (host, gate) = started();
    claim(&host.store, "shop", &[SHOP]);
    host.serves(SHOP);
    let key = host.client().keys(ACCOUNT_PREFIX).unwrap().remove(0);
    let credentials = || host.value(&key).unwrap()["credentials"].clone();
    let first = credentials();
    gate.set("/certZ", Fault::Answer(boulder::no_account()));
    assert_eq!(host.certs(&["renew", SHOP]).0, 1);
    assert_eq!(credentials(), first);
    wait::until("the download", wait::LONG, || {
        let order = host.value(&format!("{ORDER_PREFIX}{SHOP}"))?;
        order["pending"]
            .is_null()
            .then_some(())
            .ok_or_else(|| host.running().0.tail())
    });
    assert_eq!(host.pebble.counts(), (2, 2));
    let refuse = |count: usize| {
        for _ in 0..count {
            gate.set("/order-plz", Fault::Answer(boulder::no_account()));
            let (status, text) = host.certs(&["renew", SHOP]);
            assert!(
                status == 1 && text.contains("does not know the account"),
                "{text}"
            );
        }
    };
    // A binding that is valid only once.
    gate.set("/sign-me-up", Fault::Always(page("403 Forbidden")));
    refuse(3);
    let _ = host.certs(&["renew", SHOP]);
    assert_eq!(
        (gate.requests("/sign-me-up"), credentials()),
        (2, first.clone())
    );
    gate.clear();
    renew(&host, SHOP);
    assert_eq!(credentials(), first);
    refuse(3);
    renew(&host, SHOP);
    assert_ne!(credentials(), first);
}

/// Gives the leaf an issuer like those of Let's Encrypt's staging CA.
fn as_staging() -> Fault {
    issued_by(b"(STAGING)")
}

/// Replaces the start of the issuer's name, so that the leaf has no root.
fn issued_by(start: &'static [u8; 9]) -> Fault {
    Fault::Edit(Box::new(move |text| {
        let mut der = Leaf::from_pem(&text).unwrap().der;
        let at = der
            .windows(9)
            .position(|part| part == b"Pebble In")
            .unwrap();
        der[at..at + 9].copy_from_slice(start);
        response("200 OK", &Leaf::parse(&der).unwrap().to_pem())
    }))
}

#[test]
fn a_staging_certificate_does_not_displace_a_trusted_one() {
    let (mut host, gate) = behind_gate();
    host.start(&mut host.with_acme(&host.pebble.directory()));
    claim(&host.store, "shop", &[SHOP]);
    host.serves(SHOP);
    let trusted = host.leaf(SHOP);
    host.start(&mut host.with_acme(&gate.directory));
    gate.set("/certZ", as_staging());
    let text = wait::until("the orderer", wait::LONG, || {
        match host.certs(&["renew", SHOP]) {
            (_, text) if text.contains("no process orders") => Err(text),
            (_, text) => Ok(text),
        }
    });
    assert!(text.contains("new certificate from (STAGING)"), "{text}");
    assert_eq!(host.leaf(SHOP).issuer, trusted.issuer);
    gate.set("/certZ", as_staging());
    claim(&host.store, "blog", &["blog.example.com"]);
    host.problem("blog.example.com", "clients do not trust");
    host.serves(SHOP);
    host.start(&mut host.with_acme(&host.pebble.directory()));
    host.serves("blog.example.com");
    assert_eq!((host.leaf(SHOP), host.pebble.counts()), (trusted, (4, 4)));
    assert_eq!(host.certs(&["delete", SHOP]).0, 0);
    assert!(!host.certs(&[]).1.contains("STAGING"));
}

#[test]
fn a_certificate_without_a_root_of_the_system_counts_as_one_of_a_test_ca() {
    let (mut host, gate) = behind_gate();
    let roots = host.folder.path().join("roots.pem");
    let files = [host.pebble.api_ca(), host.pebble.root()].map(|file| std::fs::read(file).unwrap());
    std::fs::write(&roots, files.join(&b'\n')).unwrap();
    let start = |host: &mut Host, directory: &str| {
        let mut command = host.command();
        command.args(["--acme=ann@example.com", "--acme-directory", directory]);
        host.start(
            command
                .env("SSL_CERT_FILE", &roots)
                .env_remove("SSL_CERT_DIR"),
        );
    };
    let production = host.pebble.directory();
    start(&mut host, &production);
    claim(&host.store, "shop", &[SHOP]);
    host.serves(SHOP);
    let trusted = host.leaf(SHOP);
    start(&mut host, &gate.directory);
    gate.set("/certZ", issued_by(b"Other  In"));
    claim(&host.store, "blog", &["blog.example.com"]);
    host.row("blog.example.com", |row| {
        row["source"] == "acme" && row["proxies"] != json!([])
    });
    gate.set("/certZ", issued_by(b"Other  In"));
    let (_, text) = host.certs(&["renew", SHOP]);
    assert!(text.contains("clients do not trust"), "{text}");
    start(&mut host, &production);
    host.serves("blog.example.com");
    host.serves(SHOP);
    assert_eq!((host.leaf(SHOP), host.pebble.counts()), (trusted, (4, 4)));
}

#[test]
fn an_own_ca_serves_the_private_domains_that_are_named() {
    let mut host = Host::prepare(Release::Distribution, &json!({}));
    host.start(
        host.with_acme(&host.pebble.directory())
            .env("MUSTER_ACME_DOMAINS", "corp, .LAN,git.internal"),
    );
    let names = [
        "wiki.corp",
        "nas.lan",
        "git.internal",
        "other.internal",
        "tv.home",
    ];
    claim(&host.store, "all", &names);
    for name in &names[..3] {
        host.serves(name);
        host.row(name, |row| row["source"] == "acme");
    }
    host.row("other.internal", |row| row["source"] == "local");
    assert_eq!(host.pebble.counts(), (3, 3));
}

#[test]
fn the_ca_is_reached_through_https_proxy_or_else_directly() {
    // It leads to this host, but is not exempt from the proxy as loopback is. Only the proxy leads to its port 1.
    const CA: &str = "0.0.0.0";
    let mut host = Host::prepare(Release::Distribution, &json!({}));
    let holder = Holder {
        hosts: &[CA],
        ..Holder::default()
    };
    let identity = Authority::new(host.folder.path(), "gate-ca").issue("gate", holder);
    let server = Gate::with_identity(&host.pebble, &identity).address;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let head = read_request(&client).unwrap_or_default().0;
            if !head.starts_with(&format!("CONNECT {CA}:1 "))
                || !head.contains("Proxy-Authorization: Basic YTpiQGM=\r\n")
            {
                let _ =
                    client.write_all(response("407 Proxy Authentication Required", "").as_bytes());
                continue;
            }
            let _ = client.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n");
            let server = TcpStream::connect(server).unwrap();
            for (from, to) in [(&client, &server), (&server, &client)] {
                let [mut from, mut to] = [from, to].map(|one| one.try_clone().unwrap());
                std::thread::spawn(move || {
                    let _ = std::io::copy(&mut from, &mut to);
                    let _ = to.shutdown(Shutdown::Write);
                });
            }
        }
    });
    let start = |host: &mut Host, port: u16, password: &str| {
        let mut command = host.command();
        command.args(["--acme=ann@example.com", "--acme-ca"]);
        command.arg(host.folder.path().join("gate-ca.pem"));
        command.arg(format!("--acme-directory=https://{CA}:{port}/dir"));
        command.env("NO_PROXY", "other.test");
        host.start(command.env("HTTPS_PROXY", format!("http://a:{password}@{proxy}")));
    };
    start(&mut host, 1, "wrong");
    claim(&host.store, "shop", &[SHOP]);
    host.problem(
        SHOP,
        &format!("the proxy {proxy}: it answered \"HTTP/1.1 407"),
    );
    start(&mut host, 1, "b%40c");
    host.serves(SHOP);
    start(&mut host, server.port(), "b%40c");
    claim(&host.store, "blog", &["blog.example.com"]);
    host.serves("blog.example.com");
}
