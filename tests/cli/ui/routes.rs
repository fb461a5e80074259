//! The views that show verdicts, with a real registrator, proxy and DNS server.

use std::net::SocketAddr;

use end_to_end::agents::Agent;
use end_to_end::authority::{Authority, Holder};
use end_to_end::browser::{Browser, key};
use end_to_end::confdir::Confdir;
use end_to_end::fake_engine::{FakeEngine, container};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, wait};
use serde_json::{Value, json};

use super::{MUSTER, all_sizes_fit, go, run_commands};

const MARKUP: &str = "<img src=x onerror=alert(1)>";

/// The views, and something that only its own one shows.
const VIEWS: [(&str, &str); 7] = [
    ("routes", "wiki.test"),
    ("route/shop.test/", "Options"),
    ("services", "shop.muster.internal"),
    ("service/wiki", "not registered"),
    ("hosts", "all agents"),
    ("host/n1", "Agents"),
    ("certificates", "renewed automatically"),
];

fn inspection(number: u8, service: &str, host: &str, health: &str) -> Value {
    let (id, name) = (number.to_string().repeat(64), format!("{service}-{number}"));
    let mut found = container(&id, &name, &format!("127.0.0.{number}"), Some(health));
    found["Config"]["Labels"] =
        json!({"muster.name": service, "muster.route": host, "muster.route.timeout": "45s"});
    found
}

/// A fleet of `n1` and a silent `n2`, as its leader writes it.
fn add_fleet(store: &Store) {
    let silent = json!({"silent_since": "2020-01-01T00:00:00.000Z", "problem": MARKUP});
    for (name, role, status) in [
        ("n1", "member", json!({"vote": "leader"})),
        ("n2", "worker", silent),
    ] {
        let host = json!({"version": 1, "id": name, "name": name, "role": role, "address": "127.0.0.1", "port": 4380,
            "certificate": "", "joined_at": ""});
        for (folder, value) in [("hosts", host), ("status", status)] {
            let key = format!("/muster/fleet/{folder}/{name}");
            run_commands(store, &[&["put", &key, &value.to_string()]]);
        }
    }
}

#[test]
fn a_failing_check_leads_the_page_until_it_passes() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let (endpoint, confdir) = (store.endpoint(), Confdir::new());
    let engine = FakeEngine::start();
    engine.put(inspection(1, "shop", "shop.test", "healthy"));
    engine.put(inspection(2, "wiki", "wiki.test", "unhealthy"));
    engine.put(inspection(3, "blog", "blog.example.com", "starting"));
    let mut registrator =
        Agent::registrator_at(MUSTER, &engine.address(), &endpoint, "n1").started();
    let listen = format!("127.0.0.1:{}", port::free());
    let mut dns = Agent::dns(MUSTER, &listen, &endpoint, "off").started();

    let certificates = tempfile::tempdir().expect("a folder");
    let holder = Holder {
        hosts: &["blog.example.com"],
        ..Holder::default()
    };
    let pair = Authority::new(confdir.path(), "Example CA").issue("blog", holder);
    let both =
        [pair.certificate, pair.key].map(|file| std::fs::read_to_string(file).expect("read"));
    std::fs::write(certificates.path().join("blog.pem"), both.concat()).expect("written");
    let (plain, tls) = (port::free(), port::free());
    let mut confd = Agent::confd_flags(
        MUSTER,
        confdir.path(),
        &endpoint,
        &["--proxy", "nginx", "--status-name", "n1"],
    )
    .with(&[
        "--proxy-listen",
        &format!("127.0.0.1:{plain},127.0.0.1:{tls}"),
    ])
    .with(&["--proxy-certs", &certificates.path().display().to_string()])
    .started();

    let browser = Browser::start();
    browser.open(&format!("{endpoint}/ui/"));
    browser.wait(
        "main tbody:nth-of-type(1)",
        "failing wiki.test wiki 0 of 1 up",
    );
    browser.wait("main tbody:nth-of-type(1)", "its health check fails");
    browser.wait("main tbody:nth-of-type(2)", "starting blog.example.com");
    browser.wait(
        "main tbody:nth-of-type(3)",
        "routed shop.test shop 1 up local CA",
    );
    browser.wait(&format!("main a[href='https://shop.test:{tls}/']"), "open");

    // Without a mouse: into the first route, back to its row, and on to the third.
    let press = |keys: &[char]| browser.press(keys.iter().collect::<String>());
    press(&[key::DOWN, key::ENTER]);
    browser.wait("main .steps", "wiki-2");
    browser.wait("main .instances-of", "down wiki-2 127.0.0.2:80 n1");
    press(&[key::ESCAPE]);
    browser.wait("main a:focus", "wiki.test");
    press(&[key::DOWN, key::DOWN, key::ENTER]);
    browser.wait("main .steps", "ok owner service shop");
    browser.wait(
        "main .front-ends",
        &format!("ok n1/proxy 127.0.0.1:{plain}"),
    );
    browser.wait("main .certificate", "Issuer muster local CA");
    browser.wait("main .options", "Timeout 45 s");
    press(&['2']);
    browser.wait(
        "main tbody:nth-of-type(1)",
        "wiki 0 of 1 up wiki.test down 127.0.0.2:80 n1 wiki-2",
    );
    browser.wait("main [data-key=blog]", "has not passed yet");
    browser.wait("main [data-key=shop]", "shop.test shop.muster.internal");
    press(&['3']);
    browser.wait(
        "main table.hosts [data-key=n1]",
        "proxy, registrator 1 instance",
    );
    add_fleet(&store);
    browser.wait("main tbody:nth-of-type(1)", "silent n2 127.0.0.1 worker");
    browser.wait("main .problem", MARKUP);
    browser.wait("main [data-key=n1]", "member, leader");
    go(&browser, "hosts?q=shop-1");
    browser.wait_empty("main [data-key=n2]");
    browser.wait("main [data-key=n1]", "member, leader");
    go(&browser, "host/n1?q=nothing");
    browser.wait("main", "No results for “nothing”");
    engine.put(inspection(4, "docs", "https://docs.test/", "healthy"));
    engine.emit_action("start", &"4".repeat(64));
    browser.run("location.hash = '#/routes'");
    browser.wait("main .unrouted", "no route docs-4 n1");
    browser.wait("main .unrouted", "is a URL; write docs.test");
    all_sizes_fit(&browser, &VIEWS);

    engine.put(inspection(3, "blog", "blog.example.com", "healthy"));
    engine.emit_action("health_status: healthy", &"3".repeat(64));
    browser.wait(
        "main table.certificates",
        "ok blog.example.com file Example CA until",
    );
    browser.run("location.hash = '#/route/blog.example.com'");
    browser.wait("main .summary", "routed service blog");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
    confd.stop();
    dns.stop();
    registrator.stop();
}

#[test]
fn a_report_needs_a_login_and_shows_only_what_its_user_may_read() {
    let mut store = Store::prepare(StoreKind::Muster(MUSTER.into())).with_option("--bcrypt-cost=4");
    store.restart();
    let address = SocketAddr::from(([127, 0, 0, 1], store.port()));
    let status = |body: &str| {
        http::ask(address, "POST /ui/report", body, wait::LONG)
            .expect("a response")
            .status
    };
    let question = r#"{"registry":"/services/","keys":[]}"#;
    assert_eq!((status(question), status("{")), (200, 400));
    run_commands(
        &store,
        &[
            &["put", "/services/shop/n4-1", super::SHOP],
            &[
                "put",
                "/muster/routes/services/held.test/",
                r#"{"service":"wiki"}"#,
            ],
            &["user", "add", "root:secret"],
            &["user", "grant-role", "root", "root"],
            &["user", "add", "ann:secret"],
            &["role", "add", "services"],
            &[
                "role",
                "grant-permission",
                "services",
                "--prefix",
                "read",
                "/services/",
            ],
            &["user", "grant-role", "ann", "services"],
            &["auth", "enable"],
        ],
    );
    assert_eq!(status(question), 400);
    let browser = Browser::start();
    browser.open(&format!("{}/ui/", store.endpoint()));
    browser.wait("#login[open]", "Log in");
    browser.press(format!("ann{}secret{}", key::TAB, key::ENTER));
    browser.wait("main .summary", "1 route 1 routed");
    browser.click("main a.row");
    browser.wait("main .steps", "this user may not read /muster/status/");
    browser.wait_empty("#banner");
    for view in ["hosts", "grants", "changes"] {
        go(&browser, view);
        browser.wait("#banner", "ann cannot read this: permission denied");
        go(&browser, "services");
        browser.wait("main .services", "shop 1 shop.example.com up");
        browser.wait_empty("#banner");
    }

    // The other way round: the hosts without the records.
    let status = r#"{"agent":"dns","version":1,"node":"n7","program":"","since":"","revision":1,"domains":[],"services":0}"#;
    for line in [
        &format!("put /muster/status/dns/n7/53 {status}"),
        "user add bob:secret",
        "role add status",
        "role grant-permission status --prefix read /muster/status/",
        "user grant-role bob status",
    ] {
        let words: Vec<&str> = line.split(' ').chain(["--user=root:secret"]).collect();
        run_commands(&store, &[&words]);
    }
    browser.run("sessionStorage.clear()");
    browser.reload();
    browser.wait("#login[open]", "Log in");
    browser.press(format!("bob{}secret{}", key::TAB, key::ENTER));
    browser.wait("#banner", "bob cannot read this: permission denied");
    go(&browser, "hosts");
    browser.wait("main table.hosts", "ok n7");
    browser.wait_empty("#banner");
}
