//! Every view is asked about every state of a route, with and without clients, before and after the route's hold.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};

use end_to_end::fake_engine::{FakeEngine, container};
use end_to_end::{http, wait};
use serde_json::{Value, json};

use crate::grants::store::{await_text, run};
use crate::relay::loopback;
use crate::routes::node::{Ask, Node};
use crate::routes::service::{Service, put};

/// The container, whether its route serves, and whether that is a warning.
const STATES: [(&str, bool, bool); 9] = [
    ("fine", true, false),
    ("weightless", false, false),
    ("drained", false, false),
    ("stopped", false, false),
    ("removed", false, false),
    ("closed", false, true),
    ("crashed", false, true),
    ("looping", false, true),
    // It had died before muster started.
    ("earlier", false, false),
];

struct Site {
    node: Node,
    metrics: SocketAddr,
    engine: String,
}

/// A container with the route `NAME.test`, in the engine's state `status`.
fn inspection(name: &str, port: u16, (status, code): (&str, u8)) -> Value {
    let mut found = container(name, name, "127.0.0.1", None);
    let mut labels = json!({"muster.name": name, "muster.route": format!("{name}.test")});
    let mut ports = json!({format!("{port}/tcp"): null});
    match name {
        "weightless" => labels["muster.weight"] = "0".into(),
        "closed" => {
            labels = json!({"muster.name": name, "traefik.http.routers.a.rule": "Host(`closed.test`)",
                "traefik.http.routers.a.middlewares": "unknown"});
        }
        "worker" | "job" => {
            (labels, ports) = (json!({"com.docker.compose.oneoff": "False"}), json!({}));
        }
        _ => {}
    }
    found["NetworkSettings"]["Ports"] = ports.clone();
    for value in ports.as_object_mut().unwrap().values_mut() {
        *value = json!({});
    }
    found["Config"]["ExposedPorts"] = ports;
    found["Config"]["Labels"] = labels;
    found["State"] = json!({"Status": status, "Running": status != "exited", "ExitCode": code, "StartedAt": found["State"]["StartedAt"]});
    found
}

fn any(list: &Value, is_wanted: impl Fn(&Value) -> bool) -> bool {
    list.as_array().unwrap().iter().any(is_wanted)
}

impl Site {
    fn new(name: &str, engine: &str) -> Self {
        let (mut node, metrics) = (Node::new(name, Some("nginx")), loopback());
        node.flags.push(format!("--metrics-listen={metrics}"));
        node.flags
            .extend(crate::routes::ALL_LABELS.map(str::to_owned));
        Self {
            node,
            metrics,
            engine: format!("--docker-host={engine}"),
        }
    }

    fn print(&self, line: &str) -> String {
        let output = self.node.command(&Vec::from_iter(line.split(' '))).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    }

    fn json(&self, line: &str) -> Result<Value, String> {
        serde_json::from_str(&self.print(line)).map_err(|error| format!("{line}: {error}"))
    }

    /// The report that the page draws.
    fn page(&self) -> Result<Value, String> {
        let prefixes = [
            "/services/",
            "/muster/status/",
            "/muster/routes/",
            "/muster/fleet/",
        ];
        let listed = prefixes
            .map(|prefix| self.print(&format!("ctl get --prefix {prefix}")))
            .concat();
        let lines = Vec::from_iter(listed.lines());
        let keys = Vec::from_iter(
            lines
                .as_chunks()
                .0
                .iter()
                .map(|[key, value]| json!([key, value, 1])),
        );
        let question = json!({"registry": "/services/", "keys": keys}).to_string();
        let address = self.node.endpoint["http://".len()..].parse().unwrap();
        let body = http::ask(address, "POST /ui/report", &question, wait::LONG)?.body;
        serde_json::from_str(&body).map_err(|_| body)
    }

    fn is_on_board(&self, subject: &str) -> bool {
        let lines = self.node.process.as_ref().unwrap().lines();
        let count = |start| {
            lines
                .iter()
                .filter(|line| line.starts_with(start) && line.contains(subject))
                .count()
        };
        count("wrong: ") > count("no longer: ")
    }

    /// Fails with the first view that differs from `states`. The board shows only the containers of its own engine.
    fn compare(&self, states: &[(&str, bool, bool)], has_board: bool) -> Result<(), String> {
        let (routes, page) = (self.json("routes --json")?, self.page()?);
        let doctor = self.json(&format!("doctor --json {}", self.engine))?;
        let (services, metrics) = (
            self.print("services"),
            http::get(self.metrics, "/metrics")?.body,
        );
        for &(name, serves, warns) in states {
            let route = &format!("{name}.test");
            let in_routes = |field: &str, value: Value| {
                any(&routes, |one| one["host"] == *route && one[field] == value)
            };
            let on_page = |tone: &str| {
                any(&page["routes"], |one| {
                    one["text"] == *route && one["tone"] == tone
                })
            };
            let is_named = |one: &Value| {
                one["severity"] != "note" && one["detail"].as_str().unwrap().starts_with(route)
            };
            let subject = if has_board { route } else { "h2" };
            let explained = run(&self.node, &format!("explain {route} {}", self.engine));
            for (view, found, expected) in [
                ("routes: ready", in_routes("ready", json!(true)), serves),
                ("routes: state", in_routes("state", json!("failing")), warns),
                ("page: green", on_page("good"), serves),
                ("page: red", on_page("bad"), warns),
                (
                    "doctor",
                    any(&doctor, |one| is_named(one) && one["ok"] == false),
                    warns,
                ),
                (
                    "doctor: subject",
                    any(&doctor, |one| is_named(one) && one["subject"] != subject),
                    false,
                ),
                (
                    "services",
                    services.contains(&format!("problem: {route}")),
                    warns,
                ),
                (
                    "metric: serving",
                    metrics.contains(&format!("serving{{route=\"{route}\"}} 1")),
                    serves,
                ),
                (
                    "metric: problem",
                    metrics.contains(&format!("subject=\"{subject}\"}} 1")),
                    warns,
                ),
                (
                    "board",
                    has_board && self.is_on_board(route),
                    has_board && warns,
                ),
                ("explain", explained.is_ok(), serves),
            ] {
                if found != expected {
                    return Err(format!(
                        "{view} is {found} for {route}\n{services}{explained:?}\n{doctor}"
                    ));
                }
            }
        }
        Ok(())
    }
}

fn ask_every_view(
    hold: &str,
    dead_status: &str,
    states: &[(&str, bool, bool)],
) -> (Site, FakeEngine) {
    let (engine, service) = (FakeEngine::start(), Service::start("fine"));
    let set = |name: &str, state| engine.put(inspection(name, service.port, state));
    for name in STATES.map(|one| one.0).into_iter().chain(["worker", "job"]) {
        set(name, ("running", 0));
    }
    set("earlier", ("exited", 1));
    let mut site = Site::new("h1", &engine.address());
    site.node.flags[0] = format!("--route-hold={hold}");
    site.node.flags.push(site.engine.clone());
    site.node.start();
    for name in ["crashed", "looping", "stopped", "removed"] {
        await_text(
            &site.node,
            "ctl get --prefix /muster/routes/",
            &format!("/{name}.test/\n"),
        );
    }
    site.node.put(
        "/muster/overrides/service/drained",
        r#"{"state":"draining"}"#,
    );
    for (name, state, actions) in [
        ("crashed", ("exited", 1), "die"),
        ("looping", ("restarting", 1), "die"),
        ("stopped", ("exited", 1), "die stop"),
        ("worker", ("restarting", 1), "die"),
        ("job", ("exited", 0), "die"),
    ] {
        set(name, state);
        actions
            .split(' ')
            .for_each(|action| engine.emit_action(action, name));
    }
    engine.remove("removed");
    ["die", "destroy"]
        .iter()
        .for_each(|action| engine.emit_action(action, "removed"));
    wait::until("the hold", wait::LONG, || {
        let routes = site.json("routes crashed --json")?;
        let is_due = routes[0]["why"].is_string() && routes[0]["held"] == (dead_status == "503");
        is_due.then_some(()).ok_or(routes.to_string())
    });
    wait::until("one verdict without clients", wait::LONG * 2, || {
        site.compare(states, true)
    });
    site.node.answers(Ask::Get, "crashed", dead_status);
    wait::until("one verdict with clients", wait::LONG * 2, || {
        for &(name, serves, _) in states {
            let results = Ask::Get.results(site.node.plain, name);
            results
                .iter()
                .all(|one| (one == "fine") == serves)
                .then_some(())
                .ok_or(format!("{name}: {results:?}"))?;
        }
        site.compare(states, true)
    });
    (site, engine)
}

#[test]
fn all_views_agree_during_the_hold() {
    let (site, _engine) = ask_every_view("1h", "503", &STATES);
    let text = site.print(&format!("doctor --strict {}", site.engine));
    for line in [
        "WARN   routes       weightless.test is not served",
        "WARN   containers   worker on h1 has exited",
        "ok     routes       note: stopped.test is not served",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
    assert!(
        ["job", "removed.test is not served", "Early Hints"]
            .iter()
            .all(|word| !text.contains(word)),
        "{text}"
    );
    await_text(&site.node, "routes weightless", "1 with weight 0");
    // The proxy's errors within seconds of an instance's start do not count.
    wait::until("the note on the held route", wait::LONG, || {
        site.node.answers(Ask::Get, "removed", "503");
        let text = site.print(&format!("doctor {}", site.engine));
        let has_note = text.contains("note: removed.test has no instance any more");
        has_note.then_some(()).ok_or(text)
    });
    let metrics = http::get(site.metrics, "/metrics").unwrap().body;
    for (service, state, count) in [
        ("fine", "up", 1),
        ("drained", "up", 0),
        ("drained", "draining", 1),
        ("looping", "down", 1),
        ("crashed", "up", 0),
    ] {
        let labels = format!(r#"service="{service}",state="{state}""#);
        let line = format!("muster_service_instances{{{labels}}} {count}\n");
        assert!(metrics.contains(&line), "{line}{metrics}");
    }
}

#[test]
fn all_views_agree_after_the_hold_and_name_a_stopped_engine() {
    let states = [("stopped", false, false), ("crashed", false, true)];
    let (site, engine) = ask_every_view("5s", "404", &states);
    drop(engine);
    for line in ["doctor", "explain crashed.test"] {
        await_text(
            &site.node,
            &format!("{line} {}", site.engine),
            "the container engine on h1",
        );
    }
    await_text(
        &site.node,
        "services",
        "problem: the container engine on h1",
    );
    assert!(!site.is_on_board("hyper"));
}

#[test]
fn a_replacement_that_cannot_start_is_a_warning_also_after_a_restart() {
    let (engine, service) = (FakeEngine::start(), Service::start("fine"));
    let mut site = Site::new("h1", &engine.address());
    site.node.flags[0] = site.engine.clone();
    engine.put(inspection("replaced", service.port, ("running", 0)));
    site.node.start();
    site.node.answers(Ask::Get, "replaced", "fine");
    engine.remove("replaced");
    engine.emit_action("destroy", "replaced");
    let mut next = inspection("replaced", service.port, ("created", 127));
    next["Id"] = "next".into();
    next["State"] =
        json!({"Status": "created", "Running": false, "ExitCode": 127, "Error": "htpd: not found"});
    engine.put(next);
    let warning = "problem: replaced.test is not served: replaced on h1 has stopped: htpd";
    await_text(&site.node, "services", warning);
    site.node.stop();
    site.node.start();
    await_text(&site.node, "services", warning);
}

#[test]
fn front_ends_are_asked_together_and_all_views_agree_on_a_silent_host() {
    let engine = FakeEngine::start();
    let [mut first, mut second] = ["h1", "h2"].map(|name| Site::new(name, &engine.address()));
    first.node.start();
    second.node.join(&first.node.invite(&[]));
    run(&first.node, "grant add shop --read /shop/").unwrap();
    let (slow, far) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        Service::start("far"),
    );
    put(
        &first.node.endpoint,
        ("slow", "h1"),
        slow.local_addr().unwrap().port(),
        &json!({}),
    );
    put(&first.node.endpoint, ("far", "h2"), far.port, &json!({}));
    for site in [&first, &second] {
        site.node.answers(Ask::Get, "far", "far");
    }
    await_text(&first.node, "routes slow", "h1/proxy, h2/proxy");
    // It answers only when both requests wait.
    std::thread::spawn(move || {
        loop {
            for mut stream in [0; 2].map(|_| slow.accept().unwrap().0) {
                let _ = stream.read(&mut [0; 4096]);
                let _ = stream.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n");
            }
        }
    });
    let explained = first.print(&format!("explain slow.test {}", first.engine));
    assert_eq!(explained.matches("200 OK").count(), 2, "{explained}");

    second.node.stop();
    await_text(&first.node, "routes far", "1 silent");
    wait::until("one verdict", wait::LONG * 2, || {
        first.compare(&[("far", false, true)], false)
    });
    let text = first.print(&format!("doctor {}", first.engine));
    assert!(!text.contains("WARN   grants"), "{text}");

    run(&first.node, "ctl del --prefix /services/far/").unwrap();
    await_text(
        &first.node,
        "services",
        "problem: the host h2 does not answer",
    );
    await_text(
        &first.node,
        &format!("explain far.test {}", first.engine),
        "a silent host: h2",
    );
}

#[test]
fn the_death_of_200_routes_is_a_short_text() {
    let mut host = crate::fleet::Host::new("h1");
    host.start();
    let outages = (0..200).map(|at| {
        json!({"container": format!("c{at}"), "reason": "has stopped", "ending": "failed", "routes": [{"host": format!("s{at}.test"), "path": "/"}]})
    });
    let status = json!({"agent": "registrator", "version": 1, "node": "h1", "program": "", "since": "", "revision": 1,
        "containers": 0, "services": 0, "instances": 0, "pending": 0, "report": {"outages": Vec::from_iter(outages)}});
    host.put("/muster/status/registrator/h1", &status.to_string());
    let [text, json] = ["doctor", "doctor --json"].map(|line| run(&host, line).unwrap_err());
    assert!(text.contains("and 195 more"), "{text}");
    assert_eq!(
        [text, json].map(|one| one.matches("is not served").count()),
        [5, 200]
    );
}
