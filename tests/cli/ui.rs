//! The web page in a headless Chromium: how it shows real agents, that it updates automatically, that a keyboard and a phone are
//! enough, which users may write, and that `muster ui` serves it for an etcd to one browser alone.

mod broken;
mod keys;
mod place;
mod routes;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::browser::{Browser, DESKTOP, LARGE_PHONE, PHONE, key};
use end_to_end::cluster::Cluster;
use end_to_end::confdir::Confdir;
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, wait};
use serde_json::json;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// The views, and something that only its own one shows.
const VIEWS: [(&str, &str); 5] = [
    ("service/shop", "image registry.example.com/shop:1.4"),
    ("agents", "n1"),
    ("store", "Members"),
    ("keys/", "/config/"),
    ("key//config/app", "History"),
];

/// An invalid record, as a foreign writer might store it.
const ODD_RECORD: &str = r#"{"name":"web","instance":"odd","address":167772161,"port":80}"#;
/// An instance of a shop, which claims a host name.
const SHOP: &str = r#"{"version":1,"id":"shop-1","proto":"tcp","priority":10,"updated_at":"",
"name":"shop","instance":"n4-1","node":"a-host-with-a-long-name.example.com","address":"10.0.0.4",
"addresses":[{"address":"10.0.0.4","family":"ipv4"},{"address":"fd00::4","family":"ipv6"}],"port":80,"port_name":"web",
"weight":100,"state":"up","tags":["v2"],"meta":{"region":"eu"},"routes":[{"host":"shop.example.com","path":"/"}],
"container":{"id":"1","port":80,"name":"shop-1","image":"registry.example.com/shop:1.4","started_at":"2026-12-01T00:00:00Z"}}"#;
const ODD_STATUS: &str = r#"{"agent":"confd","node":"n0"}"#;

fn run_commands(store: &Store, commands: &[&[&str]]) {
    for words in commands {
        let _ = store.client().run(words);
    }
}

/// Lists what does not fit the window. A page that is wider is moved sideways to be read, and a letter on each line fits any window.
const MISFITS: &str = r"
const found = [], main = document.querySelector('main');
if (document.documentElement.scrollWidth > innerWidth) found.push('the page is too wide');
for (const box of main.querySelectorAll('td, th, div:not(.chain, .plot *)')) {
  const style = getComputedStyle(box);
  if (style.overflowX !== 'visible' && box.scrollWidth > box.clientWidth + 1) found.push(`cut off: ${box.textContent}`);
  if (box.matches('td') && box.textContent.length > 3 && box.offsetHeight > 2 * box.offsetWidth) found.push(`too high: ${box.textContent}`);
}
const texts = document.createTreeWalker(main, NodeFilter.SHOW_TEXT), range = new Range();
while (texts.nextNode()) {
  const node = texts.currentNode;
  for (const word of node.parentElement.closest('pre') ? [] : node.data.matchAll(/\b[a-z]{2,20}\b/gi)) {
    range.setStart(node, word.index);
    range.setEnd(node, word.index + word[0].length);
    if (new Set([...range.getClientRects()].filter((box) => box.width > 0).map((box) => box.top)).size > 1) found.push(`split: ${word[0]}`);
  }
}
return found";

/// Navigates within the page.
fn go(browser: &Browser, view: &str) {
    browser.run(&format!("location.hash = '#/{view}'"));
}

/// Opens each view at each width and in each colour scheme, and saves its picture.
fn all_sizes_fit(browser: &Browser, views: &[(&str, &str)]) {
    for (scheme, size) in [
        ("light", DESKTOP),
        ("dark", DESKTOP),
        ("light", PHONE),
        ("dark", LARGE_PHONE),
    ] {
        browser.prefer(scheme);
        browser.resize(size);
        for (view, seen) in views {
            go(browser, view);
            browser.wait("main", seen);
            assert_eq!(browser.run(MISFITS), json!([]), "{view} {size:?}");
            let name = view.split('/').next().unwrap_or(view);
            browser.screenshot(&format!("{name}-{scheme}-{}", size.0));
        }
    }
    browser.resize(DESKTOP);
}

/// A held route, a route of two Compose projects, and a route that a front end rejects.
fn route_problems_are_shown(store: &Store, browser: &Browser) {
    let [one, two] = ["one", "two"].map(|project| {
        SHOP.replace("n4-1", project)
            .replace(r#""image""#, &format!(r#""project":"{project}","image""#))
    });
    let status = r#"{"agent":"confd","version":1,"node":"n9","program":"","since":"","confdir":"","revision":1,
        "resources":[{"name":"proxy","dest":"","state":"current","revision":1,
        "proxy":{"registry":"/services/","left_out":{"shop.example.com/":"too long"}}}]}"#;
    let pairs = [
        (
            "/muster/routes/services/wiki.example.com/",
            r#"{"service":"wiki"}"#,
        ),
        ("/muster/status/confd/n9/etc", status),
        ("/services/shop/one", &one),
        ("/services/shop/two", &two),
    ];
    for (key, value) in pairs {
        run_commands(store, &[&["put", key, value]]);
    }
    for text in [
        "held wiki.example.com wiki none",
        "n9/proxy leaves out shop.example.com: too long",
    ] {
        browser.wait("main table.routes", text);
    }
    browser.click("main [data-key='shop.example.com/'] a.row");
    browser.wait(
        "main .steps",
        "another Compose project with the image of shop",
    );
    browser.wait("main .front-ends", "failing n9/proxy");
    for (key, _) in pairs {
        run_commands(store, &[&["del", key]]);
    }
}

/// Waits until a service is not in the list.
fn vanishes(browser: &Browser, service: &str) {
    wait::until("a service to go", wait::LONG, || {
        let seen = browser.text("main .services");
        if seen.contains(service) {
            Err(seen)
        } else {
            Ok(())
        }
    });
}

/// As if its tab went into the background, or came back.
fn hide(browser: &Browser, hidden: bool) {
    browser.run(&format!(
        "Object.defineProperty(document, 'hidden', {{ configurable: true, value: {hidden} }}); \
         document.dispatchEvent(new Event('visibilitychange'))"
    ));
}

#[test]
fn services_agents_and_keys_are_shown_and_stay_live() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let endpoint = store.endpoint();
    let confdir = Confdir::new();
    confdir.add("good", "/config", "{{ getv(key='/config/app') }}", "");
    confdir.add("bad", "/config", "x", "check_cmd: 'false'");
    run_commands(
        &store,
        &[
            &["put", "/config/app", r#"{"limit":1,"name":"a"}"#],
            &["put", "/config/app", r#"{"limit":2,"name":"a"}"#],
            &["put", "/services/db/n2:db:5432", "10.0.0.7:5432"],
            // The journal shows it again.
            &["put", "/services/web/odd", ODD_RECORD],
            &["del", "/services/web/odd"],
            &["put", "/muster/status/confd/n0", ODD_STATUS],
        ],
    );
    let services = "services:\n  - {name: web, address: 10.0.0.9, port: 80}\n";
    let mut registrator =
        Agent::registrator_of_file(MUSTER, confdir.path(), &endpoint, services).started();
    let name = ["--status-name", "n1"];
    let mut confd = Agent::confd(MUSTER, confdir.path(), &endpoint)
        .with(&name)
        .started();

    let browser = Browser::start();
    browser.open(&format!("{endpoint}/ui/#/services"));
    // Gone as soon as the page is reloaded.
    browser.run("window.mark = 'here'");
    browser.wait("main .services", "web 1 up 10.0.0.9:80 n1");
    browser.wait("main aside", "10.0.0.7:5432");

    let another: &[&str] = &["put", "/services/db/n3:db:5432", "10.0.0.8:5432"];
    run_commands(
        &store,
        &[&["put", "/services/web/odd", ODD_RECORD], another],
    );
    browser.wait("main .services", "db 2 up 10.0.0.7:5432");
    run_commands(&store, &[&["del", "/services/db/n2:db:5432"]]);
    browser.wait("main .services", "db 1 up 10.0.0.8:5432");
    browser.wait("main aside", "db 10.0.0.7:5432 gone");
    // For changes made while the page was hidden, only the end of that period is known.
    hide(&browser, true);
    run_commands(&store, &[&["del", "/services/db/n3:db:5432"], another]);
    hide(&browser, false);
    browser.wait("main aside li:first-child", "before");
    browser.wait("main .services", "db 1 up 10.0.0.8:5432");

    // A service and its routes; a later claim on the same route is reported.
    let late = SHOP
        .replace("\"shop\"", "\"copy\"")
        .replace("\"up\"", "\"down\"");
    run_commands(
        &store,
        &[
            &["put", "/services/shop/n4-1", SHOP],
            &["put", "/services/copy/n4-1", &late],
        ],
    );
    browser.wait("main .services", "shop 1 shop.example.com up 10.0.0.4:80");
    browser.click("main [data-key=shop] a.row");
    browser.wait("main .instances", "up 10.0.0.4:80 a-host-with-a-long-name");
    browser.wait("main .instances", "port web (80)");
    browser.wait("main .instances", "also at fd00::4");
    browser.wait("main .instances", "region eu");
    browser.wait("main ul.routes", "shop.example.com");
    browser.press(key::ESCAPE.to_string());
    browser.click("main .summary [data-name=down]");
    browser.wait("main .services", "copy 0 of 1 up");
    vanishes(&browser, "shop 1 shop.example.com");
    browser.click("main .summary [data-name=down]");
    browser.run("location.hash = '#/service/copy'");
    browser.wait(
        "main ul.routes",
        "does not count: service shop had it before",
    );
    browser.run("location.hash = '#/routes'");
    browser.wait("main table.routes", "warning shop.example.com shop 1 up");
    browser.wait("main table.routes", "service copy does not count");
    route_problems_are_shown(&store, &browser);
    browser.run("location.hash = '#/services'");
    browser.wait("main .services", "db 1 up 10.0.0.8:5432");

    // From here on without a mouse.
    browser.press("/n1");
    browser.wait("main .services", "web");
    vanishes(&browser, "db");
    browser.press([key::ESCAPE, key::ESCAPE, '3'].iter().collect::<String>());
    browser.wait("main table.hosts", "bad fails to check");
    browser.press([key::DOWN, key::ENTER].iter().collect::<String>());
    browser.wait("main .files", "current");
    browser.press("5");
    browser.wait("main .figures", "Leader default");
    browser.wait(
        "main .members",
        concat!("leader muster ", env!("CARGO_PKG_VERSION")),
    );
    browser.press("6");
    browser.wait("main .entries", "/config/ 1 key");
    browser.press([key::DOWN, key::ENTER].iter().collect::<String>());
    browser.wait("main .entries", "app");
    browser.press([key::DOWN, key::ENTER].iter().collect::<String>());
    browser.wait("main .history .diff", "- \"limit\": 1, + \"limit\": 2,");
    run_commands(
        &store,
        &[&["put", "/config/app", r#"{"limit":3,"name":"a"}"#]],
    );
    browser.wait("main .value", "\"limit\": 3");
    browser.press("?");
    browser.wait("#keyboard", "next and previous row");
    browser.press(key::ESCAPE.to_string());
    // No user is logged in.
    assert_eq!(browser.text("main button[data-do=edit]"), "");
    assert_eq!(browser.run("return window.mark"), "here");

    all_sizes_fit(&browser, &VIEWS);
    assert_eq!(browser.console_errors(), Vec::<String>::new());

    // The policy is in force: a picture from elsewhere does not belong to the page.
    browser.run("new Image().src = 'data:image/png;base64,AA=='");
    wait::until("a complaint", wait::LONG, || {
        let complaints = browser.console_errors().join("\n");
        match complaints.contains("Content Security Policy") {
            true => Ok(()),
            false => Err(complaints),
        }
    });
    confd.stop();
    registrator.stop();
}

#[test]
fn only_users_with_write_permission_can_edit() {
    let store = Store::prepare(StoreKind::Muster(MUSTER.into()));
    // Strong password hashing is slow, and is not under test here.
    let mut store = store.with_option("--bcrypt-cost=4");
    store.restart();
    run_commands(
        &store,
        &[
            &["put", "/config/app", "one"],
            &["put", "/other", "x"],
            &["user", "add", "root:secret"],
            &["user", "grant-role", "root", "root"],
            &["user", "add", "reader:secret"],
            &["user", "add", "writer:secret"],
            &["user", "add", "guest:secret"],
            &["role", "add", "reads"],
            &["role", "add", "writes"],
            &["role", "add", "sees"],
            &["role", "grant-permission", "sees", "read", "/config/app"],
            &["user", "grant-role", "guest", "sees"],
            &["role", "grant-permission", "reads", "--prefix", "read", "/"],
            &[
                "role",
                "grant-permission",
                "writes",
                "--prefix",
                "write",
                "/config/",
            ],
            &["user", "grant-role", "reader", "reads"],
            &["user", "grant-role", "writer", "reads"],
            &["user", "grant-role", "writer", "writes"],
            &["auth", "enable"],
        ],
    );
    let browser = Browser::start();
    let log_in = |name: &str, password: &str| {
        browser.wait("#login[open]", "Log in");
        browser.run(
            "document.querySelectorAll('#login input').forEach((input) => (input.value = ''))",
        );
        browser.click("#login [name=name]");
        browser.press(name);
        browser.click("#login [name=password]");
        browser.press(format!("{password}{}", key::ENTER));
    };
    browser.open(&format!("{}/ui/#/key//config/app", store.endpoint()));
    log_in("reader", "wrong");
    browser.wait("#login-problem", "authentication failed");
    log_in("reader", "secret");
    browser.wait("#account", "reader · read only");
    browser.wait("main .value", "one");
    assert_eq!(browser.text("main button[data-do=edit]"), "");

    browser.run("location.hash = '#/keys/'");
    browser.wait("main .entries", "/config/ 1 key");
    browser.run("history.back()");
    browser.wait("main .value", "one");

    // A user who may read only a single key sees that key.
    browser.click("#account");
    log_in("guest", "secret");
    browser.wait("main .value", "one");
    browser.run("location.hash = '#/services'");
    browser.wait(
        "#banner",
        "guest cannot read this: permission denied. Readable keys begin with /config/app",
    );
    browser.click("#banner a");
    browser.wait("main .value", "one");
    // Without a location in the URL, the page starts with the keys that the user may read.
    browser.open(&format!("{}/ui/", store.endpoint()));
    browser.wait("main .value", "one");

    browser.click("#account");
    log_in("writer", "secret");
    browser.wait("main button[data-do=edit]", "Edit");
    browser.click("main button[data-do=edit]");
    browser.click("main textarea");
    browser.press(" and a half");
    let root = |words: &[&str]| {
        let login = ["--user", "root:secret"];
        store.client().run(&[&login, words].concat())
    };
    // With a byte order mark, which is part of the text.
    let _ = root(&["put", "/config/app", "\u{feff}two"]);
    browser.click("main button[type=submit]");
    browser.wait("main form .error", "the key changed after you opened it");
    keys::an_edit_outlasts_a_conflict_and_other_views(&browser, &root);

    forms_keep_what_is_written_and_can_be_left(&browser, &root, &log_in);
    browser.run("location.hash = '#/key//other'");
    browser.wait("main .value", "x");
    assert_eq!(browser.text("main button[data-do=edit]"), "");

    // A draft is kept for the user who was writing it, and is not shown to other users.
    browser.run("location.hash = '#/key//config/app'");
    browser.wait("main button[data-do=edit]", "Edit");
    browser.click("main button[data-do=edit]");
    browser.wait("main form", "as writer");
    let _ = root(&["user", "delete", "writer"]);
    let _ = root(&["put", "/config/app", "y"]);
    browser.wait("#login-reason", "session of writer is no longer valid");
    log_in("reader", "secret");
    browser.wait("main .value", "y");
    assert_eq!(browser.text("main form"), "");

    store.kill();
    browser.wait("#link", "not connected");
    browser.wait("#banner", "The store is not responding");
    store.restart();
    // Its logins outlive it.
    browser.wait("#link", "live");
    browser.wait_empty("#banner");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}

/// As the writer, who may change the key that is open.
fn forms_keep_what_is_written_and_can_be_left(
    browser: &Browser,
    root: &impl Fn(&[&str]) -> String,
    log_in: &impl Fn(&str, &str),
) {
    // Opening the form by keyboard focuses it: elsewhere the key 1 opens the services.
    browser.run("document.querySelector('main button[data-do=edit]').focus()");
    browser.press(key::ENTER.to_string());
    browser.wait("main form", "Save");
    browser.press("1, ");
    // A login that ends takes nothing with it that was written.
    let _ = root(&["user", "delete", "writer"]);
    let _ = root(&["put", "/config/other", "x"]);
    browser.wait("#login-reason", "session of writer is no longer valid");
    let _ = root(&["user", "add", "writer:secret"]);
    let _ = root(&["user", "grant-role", "writer", "reads"]);
    let _ = root(&["user", "grant-role", "writer", "writes"]);
    log_in("writer", "secret");
    browser.wait("#account", "writer · log out");
    browser.click("main button[type=submit]");
    browser.wait("main .value", "1, two");
    assert_eq!(
        root(&["get", "/config/app", "--print-value-only"]),
        "\u{feff}1, two\n"
    );

    // A key that is not made after all: Escape leaves the form, and so does a key in the list, also the one from before.
    browser.click("main button[data-do=new]");
    browser.wait("main form", "Key");
    browser.press(key::ESCAPE.to_string());
    browser.wait("main .detail", "Choose a key");
    for _ in 0..2 {
        browser.click("main .entries a");
        browser.wait("main .value", "1, two");
        browser.click("main button[data-do=new]");
        browser.wait("main form", "Key");
    }
    browser.click("main button[data-do=leave]");
    browser.wait("main .detail", "Choose a key");

    // A draft in the form of one folder does not appear in that of another.
    browser.run("location.hash = '#/new//config/'");
    browser.wait("main form", "Key");
    browser.press("new");
    browser.run("location.hash = '#/new//config/sub/'");
    browser.wait("main form:has([value='/config/sub/'])", "Key");
    let name = browser.run("return document.querySelector('main [name=key]').value");
    assert_eq!(name, "/config/sub/");
}

#[test]
fn the_page_shows_that_a_member_has_no_leader() {
    let mut cluster = Cluster::start(Path::new(MUSTER), 2);
    let client = cluster.client(0);
    let _ = client.run(&["put", "/services/db/n2:db:5432", "10.0.0.7:5432"]);
    let browser = Browser::start();
    browser.open(&format!("http://{}/ui/#/store", cluster.address(0)));
    browser.wait("main .members .good", "follower");
    browser.press("2");
    browser.wait("main .services", "10.0.0.7:5432");
    browser.wait("#link", "live");
    cluster.kill(1);
    browser.wait("#link", "no leader");
    browser.wait("#banner", "The data shown may be out of date.");
    cluster.restart(1);
    browser.wait("#link", "live");
    browser.wait_empty("#banner");
}

#[test]
fn the_keys_view_lists_and_opens_a_very_deep_key() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let folder = format!("/app{}/", "/a".repeat(60_000));
    run_commands(&store, &[&["put", &format!("{folder}end"), "deep value"]]);
    let browser = Browser::start();
    browser.open(&format!("{}/ui/#/keys//app/", store.endpoint()));
    browser.wait("main .entries", "a/");
    browser.run(&format!("location.hash = '#/keys/{folder}'"));
    browser.wait("main .entries", "end");
    browser.click("main .entries a");
    browser.wait("main .detail pre", "deep value");
    let crumbs = browser.run("return document.querySelectorAll('.crumbs a').length");
    assert_eq!(crumbs, 21);
}

#[test]
fn the_page_reloads_its_data_from_a_recreated_store() {
    let mut store = Store::start(StoreKind::Muster(MUSTER.into()));
    let old: &[&str] = &["put", "/services/db/n2:db:5432", "10.0.0.7:5432"];
    run_commands(&store, &[old, old]);
    let browser = Browser::start();
    browser.open(&format!("{}/ui/#/services", store.endpoint()));
    browser.wait("main .services", "db 1 up 10.0.0.7:5432");
    browser.wait("#link", "live · revision 3");
    store.kill();
    std::fs::remove_dir_all(store.data()).expect("remove the data folder");
    store.restart();
    run_commands(
        &store,
        &[&["put", "/services/db/n3:db:5432", "10.0.0.8:5432"]],
    );
    browser.wait("main .services", "db 1 up 10.0.0.8:5432");
    browser.wait("#link", "live · revision 2");
}

#[test]
fn an_etcd_is_shown_to_the_browser_that_has_the_key() {
    let browser = Browser::start();
    shown_by_muster_ui(&browser, StoreKind::Etcd, "3.5.1");
    let version = &end_to_end::programs::etcd_version_of_distribution();
    shown_by_muster_ui(&browser, StoreKind::EtcdOfDistribution, version);
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}

fn shown_by_muster_ui(browser: &Browser, store_kind: StoreKind, version: &str) {
    // Beside several browsers, a login at the usual cost can exceed etcd's timeout.
    let mut store = Store::start_with_fast_logins(store_kind);
    run_commands(
        &store,
        &[
            &["put", "/config/app", "one"],
            &["user", "add", "root:secret"],
            &["user", "grant-role", "root", "root"],
            &["auth", "enable"],
        ],
    );
    let mut command = Command::new(MUSTER);
    command.env_clear().args(["ui", "--user", "root:secret"]);
    command.args(["--endpoints", &store.endpoint()]);
    let mut served = Process::spawn("muster ui", &mut command);
    let url = served.wait_line("http://", wait::LONG);

    let address = url.split('/').nth(2).expect("an address");
    let address: SocketAddr = address.parse().expect("an address");
    let keyless = http::get(address, "/ui/").expect("an answer");
    assert_eq!(keyless.status, 403, "{keyless:?}");
    assert!(keyless.body.contains("has printed"), "{keyless:?}");

    browser.open(&url);
    browser.wait("#account:disabled", "root");
    assert_eq!(browser.text("#account"), "root");
    assert_eq!(browser.run("return location.search"), "");
    browser.wait("main", "No container claims a host name");
    run_commands(
        &store,
        &[&["--user", "root:secret", "put", "/services/shop/n4-1", SHOP]],
    );
    browser.wait("main table.routes", "shop.example.com shop 1 up");
    let lock = [
        "/muster/routes/services/held.test/",
        r#"{"service":"wiki"}"#,
    ];
    run_commands(
        &store,
        &[&["--user", "root:secret", "put", lock[0], lock[1]]],
    );
    browser.wait("main table.routes", "failing held.test");
    browser.press("5");
    browser.wait("main .members", &format!("default leader etcd {version}"));
    browser.run("location.hash = '#/key//config/app'");
    browser.wait("main .value", "one");
    // A restarted etcd accepts no earlier login; a client that has the password logs in again silently.
    store.kill();
    browser.wait("#link", "not connected");
    store.restart();
    browser.wait("#link", "live");
    browser.click("main button[data-do=edit]");
    browser.wait_true("document.activeElement.matches('textarea')");
    browser.press("just ");
    browser.click("main button[type=submit]");
    browser.wait("main .value", "just one");
    browser.click("main button[data-do=delete]");
    browser.click("main button[type=submit]");
    browser.wait("main", "This key was deleted.");
}

#[test]
fn a_member_that_hangs_is_passed_over() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let hangs = std::net::TcpListener::bind("127.0.0.1:0").expect("it takes connections");
    let address = hangs.local_addr().expect("its address");
    let mut command = Command::new(MUSTER);
    command.env_clear().arg("ui");
    command.args(["--endpoints", &format!("{address},{}", store.endpoint())]);
    let mut served = Process::spawn("muster ui", &mut command);
    let url = served.wait_line("http://", wait::LONG);
    let browser = Browser::start();
    browser.open(&url);
    browser.wait("#link", "live");
    browser.press("5");
    browser.wait("main .members", "leader muster");
}

#[test]
fn flags_can_disable_the_page() {
    for (option, status) in [
        ("--enable-ui", 200),
        ("--enable-ui=false", 404),
        ("--enable-grpc-gateway=false", 404),
    ] {
        let mut store = Store::prepare(StoreKind::Muster(MUSTER.into())).with_option(option);
        store.restart();
        let address = SocketAddr::from(([127, 0, 0, 1], store.port()));
        let page = http::get(address, "/ui/").expect("an answer");
        assert_eq!(page.status, status, "{option}");
        let policy = page.header("content-security-policy");
        assert_eq!(policy.is_some(), status == 200, "{option}");
    }
}
