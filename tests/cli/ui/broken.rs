//! One host in ten broken states. Each view has the findings of `muster doctor --json`, with their hints.

use end_to_end::agents::Agent;
use end_to_end::browser::{Browser, DESKTOP, LARGE_PHONE};
use end_to_end::confdir::Confdir;
use end_to_end::docker::{Engine, Spec};
use end_to_end::fake_engine::{FakeEngine, container};
use end_to_end::{wait, web};
use serde_json::{Value, json};

use super::{MISFITS, MUSTER, go};
use crate::grants::store::{await_text, run};
use crate::routes::node::Node;
use crate::routes::service::Service;

/// The service, the state of its route `SERVICE.test`, its own state, the colour of both, and a part of the fix.
const ROUTED: [(&str, &str, &str, &str, &str); 6] = [
    (
        "port",
        "failing",
        "down",
        "bad",
        "set its label muster.port=8080",
    ),
    ("crashed", "failing", "down", "bad", "docker start"),
    ("looping", "failing", "down", "bad", "docker logs"),
    ("sick", "failing", "down", "bad", "docker inspect"),
    ("closed", "failing", "failing", "bad", "correct that label"),
    ("paused", "stopped", "stopped", "warn", "docker unpause"),
];
/// The containers whose label `muster.route` is mistyped, each with that label.
const MISTYPED: [(&str, &str); 2] = [("blog", "muster.rout"), ("wiki", "muster.routes")];
/// The ninth state is a worker that has crashed, and the tenth a template that rejects a value.
const OTHER_SUBJECTS: [&str; 2] = ["h1/shop-worker-1", "h1/confd"];

/// The findings of `muster doctor --json`.
struct Doctor<'a> {
    node: &'a Node,
    engine: String,
    /// The subject, and the text with its hint.
    findings: Vec<(String, String)>,
}

/// The web UI has no back quotes, and `doctor` joins a note and its hint with a semicolon.
fn plain(text: &str) -> String {
    let text = text.replace(['`', ';'], "");
    let lines = text
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.collect::<Vec<_>>().join("\n")
}

impl Doctor<'_> {
    fn ask(&mut self) {
        let output = self
            .node
            .command(&["doctor", "--json", &self.engine])
            .output()
            .unwrap();
        let all: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
        // The other kinds are checks of this machine.
        let kinds = [
            "route",
            "container",
            "label",
            "agent",
            "file",
            "proxy",
            "engine",
        ];
        let text = |finding: &Value, field: &str| finding[field].as_str().unwrap().to_owned();
        let found = all
            .iter()
            .filter(|finding| kinds.contains(&&*text(finding, "kind")) && finding["subject"] != "");
        let with_hint = |finding| {
            plain(&format!(
                "{} {}",
                text(finding, "detail"),
                text(finding, "advice")
            ))
        };
        self.findings = found
            .map(|finding| (text(finding, "subject"), with_hint(finding)))
            .collect();
    }

    /// Waits until a view agrees with the findings whose subject ends with a text.
    #[track_caller]
    fn agrees(
        &mut self,
        subject: &str,
        view: impl Fn() -> String,
        is_same: impl Fn(&str, &[&str]) -> bool,
    ) {
        wait::until(subject, wait::LONG, || {
            let own = self
                .findings
                .iter()
                .filter(|finding| finding.0.ends_with(subject));
            let own: Vec<&str> = own.map(|finding| &*finding.1).collect();
            let seen = plain(&view());
            if !own.is_empty() && is_same(&seen, &own) {
                return Ok(());
            }
            let difference = format!("the view has\n{seen}\nbut doctor\n{}", own.join("\n"));
            // A finding's text may change during its incident.
            self.ask();
            Err(difference)
        });
    }

    /// Waits until the elements contain the findings on a subject. A list leaves out how a route's finding begins.
    #[track_caller]
    fn is_shown(&mut self, browser: &Browser, selector: &str, subject: &str) {
        let has_all = |seen: &str, texts: &[&str]| {
            let start = format!("{subject} is not served: ");
            texts.iter().all(|text| {
                seen.replace('\n', " ")
                    .contains(text.trim_start_matches(&start))
            })
        };
        self.agrees(subject, || browser.text(selector), has_all);
    }
}

/// A running container of a service, whose port is that of a server on loopback.
fn running(service: &str, port: u16) -> Value {
    let health = (service == "sick").then_some("unhealthy");
    let mut found = container(service, &format!("shop-{service}-1"), "127.0.0.1", health);
    let mistyped = MISTYPED.iter().find(|(name, _)| *name == service);
    let label = mistyped.map_or("muster.route", |(_, label)| label);
    found["Config"]["Labels"] = json!({"muster.name": service, label: format!("{service}.test")});
    found["Config"]["ExposedPorts"] = json!({format!("{port}/tcp"): {}});
    found["NetworkSettings"]["Ports"] = json!({format!("{port}/tcp"): null});
    if service == "closed" {
        found["Config"]["Labels"]["muster.route.allow"] = "<img src=x>".into();
    } else if service == "admin" {
        found["Config"]["Labels"]["muster.route"] = "fine.test/admin".into();
        found["Config"]["Labels"]["muster.route.allow"] = "10.0.0.0/8".into();
    } else if service == "worker" {
        found["Config"]["Labels"] = json!({"com.docker.compose.oneoff": "False"});
        (
            found["Config"]["ExposedPorts"],
            found["NetworkSettings"]["Ports"],
        ) = (json!({}), json!({}));
    }
    found
}

fn break_containers(node: &Node, engine: &FakeEngine, port: u16) {
    for (service, status, action) in [
        ("crashed", "exited", "die"),
        ("looping", "restarting", "die"),
        ("paused", "paused", "pause"),
        ("worker", "restarting", "die"),
    ] {
        if service != "worker" {
            await_text(
                node,
                "ctl get --prefix /muster/routes/",
                &format!("/{service}.test/\n"),
            );
        }
        let mut found = running(service, port);
        found["State"] = json!({"Status": status, "Running": status != "exited", "Paused": status == "paused",
            "ExitCode": u8::from(action == "die"), "StartedAt": found["State"]["StartedAt"]});
        engine.put(found);
        engine.emit_action(action, service);
    }
}

fn lists_agree(browser: &Browser, doctor: &mut Doctor<'_>) {
    go(browser, "routes");
    for (service, state, _, tone, _) in ROUTED {
        let row = format!("main [data-key='{service}.test/']");
        browser.wait(&format!("{row} .state.{tone}"), state);
        doctor.is_shown(browser, &row, &format!("{service}.test"));
    }
    browser.wait("main [data-key='port.test/']", "0 of 1 up");
    browser.wait("main [data-key='fine.test/'] .state.good", "routed");
    for (service, label) in MISTYPED {
        doctor.is_shown(browser, "main .unrouted", &format!("h1/shop-{service}-1"));
        browser.wait(
            "main .unrouted",
            &format!("{label}: is unknown; did you mean muster.route?"),
        );
    }
    go(browser, "routes?q=wiki.test");
    browser.wait_true("document.querySelectorAll('main tbody').length === 1");
    browser.click("main .unrouted a.row");
    browser.wait("main .title", "h1");
    let are_same = |seen: &str, texts: &[&str]| {
        seen.lines().count() == texts.len() && seen.lines().all(|line| texts.contains(&line))
    };
    doctor.agrees("", || browser.text("main .finding"), are_same);
    browser.wait(
        "main .finding",
        "(the value of /shop/port) correct the value",
    );
    browser.wait("header nav a.marked", "Hosts");
    browser.wait("main .files .reason a", "/shop/port");
    browser.click("main .finding a");
    browser.wait("main .detail .value", "many");

    go(browser, "services");
    for (service, _, state, tone, _) in ROUTED {
        let row = format!("main .services [data-key={service}]");
        browser.wait(&format!("{row} .state.{tone}"), state);
        doctor.is_shown(browser, &row, &format!("{service}.test"));
    }
    browser.wait("main [data-key=port] .count.bad", "0 of 1 up");
    doctor.is_shown(browser, "main .finding", OTHER_SUBJECTS[0]);
    // The six come before all that work.
    let first = browser.text("main .services tbody:nth-of-type(-n + 6) th a");
    assert!(
        ROUTED
            .iter()
            .all(|state| first.lines().any(|name| name == state.0)),
        "{first}"
    );
    for tab in ["Routes", "Services"] {
        browser.wait("header nav a.marked", tab);
    }
}

/// The commands and the status display print doctor's findings on labels, which name the container and its host.
fn commands_agree(doctor: &Doctor<'_>) {
    for (subject, host, container) in [
        ("closed.test", "closed.test", "shop-closed-1 on h1"),
        ("h1/shop-blog-1", "blog.test", "shop-blog-1 on h1"),
    ] {
        let (_, finding) = doctor
            .findings
            .iter()
            .find(|finding| finding.0 == subject)
            .unwrap();
        assert!(finding.contains(container), "{finding}");
        let finding = finding.trim_start_matches("closed.test is not served: ");
        let has_finding = |view: &str| {
            let words = view
                .split_whitespace()
                .filter(|word| !["hint", "hint:"].contains(word));
            plain(&words.collect::<Vec<_>>().join(" ")).contains(finding)
        };
        for line in [
            "routes".to_owned(),
            "services".to_owned(),
            format!("explain {host} {}", doctor.engine),
        ] {
            let printed = run(doctor.node, &line).unwrap_or_else(|printed| printed);
            assert!(has_finding(&printed), "{line} lacks {finding}:\n{printed}");
        }
        wait::until("the status display", wait::LONG, || {
            let display = doctor.node.process.as_ref().unwrap().lines().join("\n");
            has_finding(&display).then_some(()).ok_or(display)
        });
    }
}

/// The page of each route and service begins with the cause and the fix.
fn pages_agree(browser: &Browser, doctor: &mut Doctor<'_>) {
    browser.resize(LARGE_PHONE);
    for (service, route_state, service_state, tone, fix) in ROUTED {
        let route = format!("{service}.test");
        for (kind, name, state) in [
            ("route", &*route, route_state),
            ("service", service, service_state),
        ] {
            go(browser, &format!("{kind}/{name}"));
            browser.wait(&format!("main .{kind} .summary .state.{tone}"), state);
            doctor.agrees(
                &route,
                || browser.text("main .finding:first-child"),
                |seen, texts| [seen] == texts,
            );
            browser.wait("main .finding:first-child", fix);
            browser.wait_true("document.querySelector('main .finding').getBoundingClientRect().bottom <= innerHeight");
        }
    }
}

fn a_protected_path_stays_listed(browser: &Browser, engine: &FakeEngine, port: u16) {
    let mut admin = running("admin", port);
    engine.put(admin.clone());
    engine.emit_action("start", "admin");
    go(browser, "route/fine.test");
    browser.wait(
        "main .protected",
        "routed fine.test/admin (IP allowlist) 1 up",
    );
    admin["State"]["Status"] = "exited".into();
    admin["State"]["Running"] = false.into();
    admin["State"]["ExitCode"] = 1.into();
    engine.put(admin);
    engine.emit_action("die", "admin");
    browser.wait("main .protected", "failing fine.test/admin none is up");
    for size in [DESKTOP, LARGE_PHONE] {
        browser.resize(size);
        browser.run("scrollTo(0, document.body.scrollHeight)");
        assert_eq!(browser.run(MISFITS), json!([]), "{size:?}");
        browser.screenshot(&format!("protected-{}", size.0));
    }
}

/// At the end of a route's page on a phone.
fn a_lost_connection_is_seen_anywhere(browser: &Browser) {
    browser.resize(LARGE_PHONE);
    browser.wait_true("document.querySelector('dd').offsetLeft > document.querySelector('dt').getBoundingClientRect().right");
    browser.run("scrollTo(0, document.body.scrollHeight)");
    browser.fail_requests(Some("v3"));
    browser.wait("#banner", "The data shown may be out of date");
    browser.wait_true(
        "scrollY > 200 && document.querySelector('#banner').getBoundingClientRect().top === 0",
    );
    browser.screenshot("not-connected-390");
    browser.fail_requests(None);
    browser.wait_empty("#banner");
}

fn drains_name_their_command(browser: &Browser, node: &Node, engine: &str) {
    go(browser, "route/fine.test");
    // The mock engine finds a container only by its id.
    for (target, shown) in [
        ("fine", "shop-fine-1"),
        ("service/fine", "service/fine"),
        ("node/h1", "node/h1"),
    ] {
        run(node, &format!("drain {target} {engine} --node=h1")).unwrap();
        browser.wait("main .finding code", &format!("muster undrain {shown}"));
        run(node, &format!("undrain {target} {engine} --node=h1")).unwrap();
        browser.wait("main .summary", "routed");
    }
}

#[test]
fn every_view_agrees_with_doctor_on_ten_broken_states() {
    // The registrator reads the sockets of a real container. A mock engine lists it, so that no other test's containers appear.
    let real = web::start_with(&Engine::of_machine(), &Spec::web("port"));
    let mut wrong: Value = serde_json::from_str(&real.inspect("{{json .}}").unwrap()).unwrap();
    wrong["Name"] = "/shop-port-1".into();
    wrong["Config"]["Labels"] =
        json!({"muster.name": "port", "muster.route": "port.test", "muster.port": "9999"});
    let (engine, server) = (FakeEngine::start(), Service::start("fine"));
    engine.put(wrong);
    for service in "fine crashed looping sick closed paused blog wiki worker".split(' ') {
        engine.put(running(service, server.port));
    }
    let (mut node, flag) = (
        Node::new("h1", Some("nginx")),
        format!("--docker-host={}", engine.address()),
    );
    node.flags[0].clone_from(&flag);
    node.start();
    node.put("/shop/port", "many");
    let confdir = Confdir::new();
    confdir.add(
        "app",
        "/shop",
        "{{ getv(key='/shop/port') | must_port }}",
        "",
    );
    let mut confd =
        Agent::confd(MUSTER, confdir.path(), &node.endpoint).with(&["--status-name", "h1"]);
    confd.start();
    break_containers(&node, &engine, server.port);

    let browser = Browser::start();
    browser.open(&format!("{}/ui/#/services", node.endpoint));
    browser.wait("main .services", "shop-fine-1");
    // The registrator gives a container half a minute to listen.
    wait::until("the wrong port", wait::LONG, || {
        let text = browser.text("main [data-key=port]");
        text.contains("muster.port=8080").then_some(()).ok_or(text)
    });
    let mut doctor = Doctor {
        node: &node,
        engine: flag,
        findings: Vec::new(),
    };
    doctor.ask();
    lists_agree(&browser, &mut doctor);
    pages_agree(&browser, &mut doctor);

    go(&browser, "route/port.test");
    browser.wait("main .steps", ":9999 on h1 is down");
    let services = run(&node, "services port").unwrap();
    assert!(plain(&services).contains("\nport down "), "{services}");
    let routes = run(&node, "routes port.test").unwrap();
    assert!(
        routes.contains("1 down") && !routes.contains("1 up"),
        "{routes}"
    );
    go(&browser, "service/blog");
    doctor.is_shown(&browser, "main .service .finding", "h1/shop-blog-1");
    let explained = run(&node, &format!("explain port.test {}", doctor.engine)).unwrap_err();
    assert!(explained.contains(ROUTED[0].4), "{explained}");
    await_text(&node, "agents", "(the value of /shop/port)");
    commands_agree(&doctor);

    a_protected_path_stays_listed(&browser, &engine, server.port);
    a_lost_connection_is_seen_anywhere(&browser);
    for size in [LARGE_PHONE, DESKTOP] {
        browser.resize(size);
        for (view, seen) in [
            ("routes", "with a missing route"),
            ("route/port.test", "Options"),
            ("services", "shop-fine-1"),
            ("service/closed", "all services"),
            ("hosts", "all agents"),
            ("host/h1", "Agents"),
            ("store", "Leases"),
        ] {
            go(&browser, view);
            browser.wait("main", seen);
            assert_eq!(browser.run(MISFITS), json!([]), "{view} {size:?}");
            assert_eq!(
                browser.run("return document.querySelectorAll('main img').length"),
                0
            );
            browser.screenshot(&format!(
                "broken-{}-{}",
                view.split('/').next().unwrap(),
                size.0
            ));
        }
    }
    drains_name_their_command(&browser, &node, &doctor.engine);
    assert_eq!(browser.console_errors(), [""; 0]);
    confd.stop();
}
