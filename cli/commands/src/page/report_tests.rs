use certs::SealingKey;

use super::*;

const NOW: i64 = 1_800_000_000;
const ANN: &str = "$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a";

type Pair = (String, Value);

fn record(service: &str, number: u8, state: &str, route: &Value) -> Pair {
    let value = json!({"version": 1, "id": format!("{service}-{number}"), "instance": format!("i{number}"), "name": service,
        "node": "n1", "address": format!("10.0.0.{number}"), "addresses": [{"address": "10.0.0.1", "family": "ipv4"}], "port": 80,
        "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "state": state, "tags": [], "meta": {},
        "routes": [route], "updated_at": "t"});
    (format!("/services/{service}/i{number}"), value)
}

fn route(host: &str) -> Value {
    json!({"host": host, "path": "/"})
}

fn front_end(mut proxy: Value) -> Pair {
    proxy["registry"] = "/services/".into();
    let value = json!({"agent": "confd", "version": 1, "node": "n1", "program": "", "since": "", "confdir": "", "revision": 1,
        "resources": [{"name": "proxy", "dest": "nginx.conf", "state": "current", "revision": 1, "proxy": proxy}]});
    ("/muster/status/confd/n1/etc".to_owned(), value)
}

/// Service, number, state and host of each instance.
fn withheld(all: &[(&str, u8, &str, &str)]) -> Pair {
    let all = all.iter().map(|(service, number, state, host)| {
        json!({"container": format!("{service}-{number}"), "service": service, "address": format!("10.0.0.{number}:80"),
            "state": state, "reason": "its check says no", "routes": [route(host)]})
    });
    let value = json!({"agent": "registrator", "version": 1, "node": "n1", "program": "", "since": "", "revision": 1,
        "containers": 1, "services": 1, "instances": 1, "pending": 0, "withheld": Vec::from_iter(all)});
    ("/muster/status/registrator/n1".to_owned(), value)
}

fn ask(pairs: &[Pair], route: &str, denied: &[&str]) -> Result<Value, ReportError> {
    let keys = pairs.iter().zip(1..);
    let keys = Vec::from_iter(keys.map(|((key, value), at)| json!([key, value.to_string(), at])));
    let question =
        json!({"registry": "/services/", "keys": keys, "route": route, "denied": denied});
    report(question.to_string().as_bytes(), NOW)
}

/// The given fields of each object, as lines.
fn lines(list: &Value, fields: &[&str]) -> Vec<String> {
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    let line = |one: &Value| Vec::from_iter(fields.iter().map(|name| text(&one[name]))).join(" ");
    list.as_array().unwrap().iter().map(line).collect()
}

#[test]
fn routes_are_listed_worst_first_with_their_cause() {
    let pairs = [
        record("fine", 1, "up", &route("a.test")),
        record("half", 2, "up", &route("b.test")),
        record("first", 3, "up", &route("c.test")),
        record("second", 4, "up", &route("c.test")),
        record("long", 5, "up", &route("z.test")),
        (
            "/muster/routes/services/h.test/".to_owned(),
            json!({"service": "gone"}),
        ),
        (
            "/muster/routes/services/s.test/".to_owned(),
            json!({"service": "sick"}),
        ),
        front_end(json!({"left_out": {"z.test/": "too long"}})),
        withheld(&[
            // It has a record by now.
            ("fine", 1, "starting", "a.test"),
            ("half", 6, "down", "b.test"),
            ("new", 7, "starting", "n.test"),
            ("sick", 8, "down", "s.test"),
        ]),
    ];
    let report = ask(&pairs, "", &[]).unwrap();
    assert_eq!(
        lines(
            &report["routes"],
            &["state", "text", "service", "up", "total"]
        ),
        [
            "failing h.test gone 0 0",
            "failing s.test sick 0 1",
            "failing z.test long 1 1",
            "warning b.test half 1 2",
            "warning c.test first 1 1",
            "starting n.test new 0 1",
            "routed a.test fine 1 1",
        ]
    );
    let causes = [
        "has no instance",
        "says no",
        "too long",
        "says no",
        "had it before",
        "says no",
        "[]",
    ];
    for (problem, cause) in lines(&report["routes"], &["problems"]).iter().zip(causes) {
        assert!(problem.contains(cause), "{problem}");
    }
    assert_eq!(
        lines(
            &report["services"]["rows"],
            &["name", "state", "tone", "up"]
        ),
        [
            "sick down bad 0",
            "gone missing bad 0",
            "long failing bad 1",
            "half warning warn 1",
            "fine up good 1",
            "first up good 1",
            "new starting warn 0",
            "second up good 1",
        ]
    );
}

#[test]
fn a_route_is_described_without_its_secrets() {
    let mut guarded = route("a.test");
    guarded["options"] =
        json!({"auth": {"users": {"ann": ANN}}, "request_headers": {"x-token": "secret"}});
    let pairs = [
        record("web", 1, "up", &guarded),
        front_end(json!({"http": "0.0.0.0:8080"})),
    ];
    let report = ask(&pairs, "a.test", &[]).unwrap();
    let found = &report["route"];
    assert_eq!(found["url"], "http://a.test:8080/");
    assert_eq!(
        lines(&found["front_ends"], &["name", "problems"]),
        ["n1/proxy []"]
    );
    assert!(
        found["options"]
            .as_array()
            .unwrap()
            .contains(&json!(["Basic auth", "only for ann"])),
        "{found}"
    );
    assert_eq!(
        lines(&found["steps"], &["verdict", "name", "text"])
            .pop()
            .unwrap(),
        "note response not checked: this page sends no request"
    );
    let text = report.to_string();
    assert!(!text.contains(ANN) && !text.contains("secret"), "{text}");
    assert_eq!(ask(&pairs, "b.test", &[]).unwrap()["route"], Value::Null);
}

#[test]
fn a_route_lacks_a_certificate_only_if_all_sources_are_known() {
    let required = |host: &str| json!({"host": host, "path": "/", "options": {"tls": "required"}});
    let folder = tempfile::tempdir().unwrap();
    let key = SealingKey::read_or_create(&folder.path().join("key")).unwrap();
    let authority = certs::authority::certificate(&key, &[]).unwrap();
    let pairs = [
        record("private", 1, "up", &required("a.test")),
        record("public", 2, "up", &required("example.com")),
        front_end(json!({"http": "0.0.0.0:80", "https": "0.0.0.0:443", "authority": authority})),
    ];
    let routes = |denied| {
        lines(
            &ask(&pairs, "", denied).unwrap()["routes"],
            &["state", "url", "https"],
        )
    };
    assert_eq!(
        routes(&[]),
        [
            "failing http://example.com/ none",
            "routed https://a.test/ local"
        ]
    );
    assert_eq!(
        routes(&[certificate::PREFIX]),
        [
            "routed https://a.test/ local",
            "routed http://example.com/ null"
        ]
    );
}

#[test]
fn a_held_route_keeps_its_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let key = SealingKey::read_or_create(&folder.path().join("key")).unwrap();
    let authority = certs::authority::certificate(&key, &[]).unwrap();
    let pairs = [
        (
            "/muster/routes/services/h.test/".to_owned(),
            json!({"service": "gone"}),
        ),
        front_end(json!({"http": "0.0.0.0:80", "https": "0.0.0.0:443", "authority": authority})),
    ];
    let report = ask(&pairs, "", &[]).unwrap();
    assert_eq!(
        lines(&report["routes"], &["state", "url", "https"]),
        ["failing https://h.test/ local"]
    );
    assert_eq!(
        lines(&report["certificates"], &["names"]),
        [r#"["h.test"]"#]
    );
}

#[test]
fn an_instance_on_a_host_without_a_proxy_is_reached_through_its_relay() {
    let host = json!({"version": 1, "id": "1", "name": "n1", "role": "worker", "address": "10.1.0.1", "port": 4380,
        "certificate": "", "joined_at": ""});
    let pairs = [
        record("web", 1, "up", &route("a.test")),
        ("/muster/fleet/hosts/n1".to_owned(), host),
        (
            "/muster/fleet/status/n1".to_owned(),
            json!({"silent_since": "2020-01-01T00:00:00.000Z"}),
        ),
    ];
    for (count, verdict, state) in [(2, "ok hop", "joining"), (3, "failed hop", "silent")] {
        let report = ask(&pairs[..count], "a.test/", &[]).unwrap();
        let steps = lines(&report["route"]["steps"], &["verdict", "name"]);
        assert!(steps.iter().any(|step| step == verdict), "{steps:?}");
        assert_eq!(lines(&report["hosts"], &["state"]), [state]);
    }
}

#[test]
fn a_route_whose_requests_fail_is_failing_unless_it_is_drained() {
    let keys = [("a.test", "up"), ("b.test", "up"), ("c.test", "draining")].map(|(host, state)| {
        let (key, value) = record(&host[..1], 1, state, &route(host));
        json!([key, value.to_string(), 1])
    });
    let failing = ["b.test", "c.test"]
        .map(|route| json!({"route": route, "instances": [{"problem": "all failed"}]}));
    let question = json!({"registry": "/services/", "keys": keys, "traffic": {"routes": failing}});
    let report = report(question.to_string().as_bytes(), NOW).unwrap();
    assert_eq!(report["routes"][0]["problems"][0]["text"], "all failed");
    let mut states = lines(&report["routes"], &["text", "state"]);
    states.sort();
    assert_eq!(states[1..], ["b.test failing", "c.test drained"]);
    assert_ne!(states[0], "a.test failing");
}

#[test]
fn the_hint_of_a_drained_route_has_the_one_command_that_ends_the_drain() {
    let draining = json!({"state": "draining"});
    for (state, target, stored, command) in [
        ("draining", "node/n1", &draining, "node/n1`"),
        ("draining", "service/web", &draining, "service/web`"),
        ("draining", "node/n2", &draining, "web-1` on n1"),
        ("draining", "node/n1", &json!({"weight": 5}), "web-1` on n1"),
        ("maintenance", "node/n1", &draining, "web-1` on n1"),
        ("up", "service/web", &json!({"weight": 0}), "service/web`"),
    ] {
        let mut instance = record("web", 1, state, &route("a.test"));
        instance.1["weight"] = 0.into();
        let pairs = [
            instance,
            (format!("/muster/overrides/{target}"), stored.clone()),
        ];
        let report = ask(&pairs, "a.test", &[]).unwrap();
        let hint = lines(&report["route"]["problems"], &["hint"]).concat();
        assert!(
            hint.contains(&format!("`muster undrain {command}")),
            "{hint}"
        );
    }
}

#[test]
fn services_have_dns_names_while_a_dns_server_runs() {
    let dns = json!({"agent": "dns", "version": 1, "node": "n1", "program": "", "since": "", "revision": 1,
        "domains": ["muster.internal"], "services": 1});
    let pairs = [
        record("Shop_API", 1, "up", &route("a.test")),
        record("a_b", 2, "up", &route("b.test")),
        record("a-b", 3, "up", &route("c.test")),
        ("/muster/status/dns/n1/53".to_owned(), dns),
    ];
    let expected =
        json!({"Shop_API": ["shop-api.muster.internal"], "a-b": ["a-b.muster.internal"]});
    assert_eq!(ask(&pairs, "", &[]).unwrap()["dns"], expected);
    assert_eq!(ask(&pairs[..3], "", &[]).unwrap()["dns"], json!({}));
}

#[test]
fn an_invalid_route_gets_no_link_and_too_many_get_no_report() {
    let odd = record("odd", 1, "up", &route("evil.test@a.test"));
    let report = ask(&[odd], "", &[]).unwrap();
    assert_eq!(
        lines(&report["routes"], &["state", "url"]),
        ["failing null"]
    );
    let mut many = record("many", 1, "up", &route("a.test"));
    many.1["routes"] = vec![route("a.test"); CLAIMS_MAX + 1].into();
    assert!(matches!(
        ask(&[many], "", &[]),
        Err(ReportError::TooLarge(..))
    ));
}

#[test]
fn a_route_names_its_restrictions_and_its_protected_paths() {
    let guarded =
        |path: &str, options: Value| json!({"host": "a.test", "path": path, "options": options});
    let pairs = [
        record("web", 1, "up", &route("a.test")),
        record(
            "web",
            2,
            "up",
            &guarded("/office", json!({"allow": ["10.0.0.0/8"]})),
        ),
        record(
            "web",
            3,
            "up",
            &guarded(
                "/shut",
                json!({"auth": {"users": {}, "reason": "its allowlist is invalid"}}),
            ),
        ),
        (
            "/muster/routes/services/a.test/admin".to_owned(),
            json!({"service": "admin", "held_by": {"host": "n1", "container": "admin-1"}}),
        ),
        (
            "/muster/routes/services/a.test/open".to_owned(),
            json!({"service": "open"}),
        ),
    ];
    let paths = ask(&pairs, "a.test", &[]).unwrap()["route"]["protected_paths"].take();
    assert_eq!(
        lines(&paths, &["up", "text", "notes"]),
        [
            "0 a.test/admin ",
            "1 a.test/office  (IP allowlist)",
            "1 a.test/shut  (closed)"
        ]
    );
    for (name, option, text) in [
        (
            "a.test/office",
            "IP allowlist",
            "only clients from 10.0.0.0/8",
        ),
        ("a.test/shut", "Closed", "its allowlist is invalid"),
    ] {
        let options = ask(&pairs, name, &[]).unwrap()["route"]["options"].take();
        assert!(
            options.as_array().unwrap().contains(&json!([option, text])),
            "{options}"
        );
        assert!(!options.to_string().contains("Basic auth"), "{options}");
    }
}

#[test]
fn only_the_port_without_a_listener_is_down() {
    let of_container = |service: &str, port: u16| {
        let (key, mut value) = record(service, 1, "up", &route(&format!("{service}.test")));
        value["container"] =
            json!({"id": "c", "name": "shop-1", "image": "i", "port": port, "started_at": ""});
        (key, value)
    };
    let (key, mut status) = withheld(&[]);
    status["report"] = json!({"outages": [{"container": "shop-1", "services": ["web", "admin"], "reason": "does not listen",
        "fix": "set its label muster.port=8080", "ports": [9999], "routes": [route("web.test")], "ending": "failed",
        "state": "not_listening"}]});
    let pairs = [
        of_container("web", 9999),
        of_container("admin", 81),
        (key, status),
    ];
    let report = ask(&pairs, "web.test", &[]).unwrap();
    assert_eq!(
        lines(&report["services"]["rows"], &["name", "state", "up"]),
        ["web down 0", "admin up 1"]
    );
    assert_eq!(lines(&report["route"]["instances"], &["state"]), ["down"]);
    let steps = lines(&report["route"]["steps"], &["verdict", "name", "text"]);
    assert!(
        steps.contains(&"note instances 10.0.0.1:80 on n1 is down".to_owned()),
        "{steps:?}"
    );
    let hints = lines(&report["route"]["problems"], &["hint"]);
    assert!(
        hints[0].starts_with("on n1, set its label muster.port=8080; "),
        "{hints:?}"
    );
}

#[test]
fn a_paused_container_is_stopped_and_stays_listed_beside_a_replica() {
    let (key, mut status) = withheld(&[]);
    status["report"] = json!({"outages": [{"container": "web-2", "services": ["web"], "reason": "is paused",
        "routes": [route("a.test")], "ending": "stopped", "state": "paused"}]});
    let pairs = [
        front_end(json!({})),
        (key, status),
        record("web", 1, "up", &route("a.test")),
    ];
    for (count, route_state, service_state, states) in [
        (2, "stopped", "stopped", &["stopped"][..]),
        (3, "routed", "up", &["stopped", "up"]),
    ] {
        let lock = (
            "/muster/routes/services/a.test/".to_owned(),
            json!({"service": "web"}),
        );
        let report = ask(&[&pairs[..count], &[lock]].concat(), "a.test", &[]).unwrap();
        let (route, service) = (&report["route"], &report["services"]["rows"][0]);
        assert_eq!(
            [&route["state"], &service["state"]],
            [route_state, service_state]
        );
        assert_eq!(lines(&route["instances"], &["state"]), states);
        assert_eq!(lines(&service["instances"], &["state"]), states);
    }
}

#[test]
fn without_the_records_no_route_or_service_is_said_to_fail() {
    let lock = (
        "/muster/routes/services/h.test/".to_owned(),
        json!({"service": "web"}),
    );
    let report = ask(&[lock, withheld(&[])], "", &["/services/"]).unwrap();
    assert_eq!(lines(&report["hosts"], &["name", "state"]), ["n1 ok"]);
    assert!(!report["marks"].to_string().contains("true"), "{report}");
}

#[test]
fn a_stale_file_marks_the_hosts_unless_an_operator_has_rolled_it_back() {
    for (state, step, is_marked) in [
        ("retrying", "render", true),
        ("rolled-back", "restore", false),
    ] {
        let (key, mut status) = front_end(json!({}));
        status["resources"] = json!([{"name": "app", "dest": "app.conf", "state": state, "revision": 1,
            "failure": {"step": step, "message": "no port"}}]);
        let report = ask(&[(key, status)], "", &[]).unwrap();
        assert_eq!(report["marks"]["hosts"], is_marked);
        let hint = lines(&report["hosts"][0]["problems"], &["hint"]).concat();
        assert_eq!(hint.starts_with("correct the value"), is_marked, "{hint}");
    }
}

#[test]
fn a_failing_link_marks_the_grants() {
    let usage = |problem: Option<&str>| json!({"grants": {"app": {"services": {"db": {"failure": problem}}}}});
    for (problem, state) in [(None, "ready"), (Some("the instance refuses"), "failing")] {
        let pairs = [
            (
                "/muster/grants/rights/app".to_owned(),
                json!({"version": 1, "connect": ["db"]}),
            ),
            ("/muster/grants/usage/n1".to_owned(), usage(problem)),
        ];
        let report = ask(&pairs, "", &[]).unwrap();
        assert_eq!(lines(&report["grants"]["rows"], &["state"]), [state]);
        assert_eq!(report["marks"]["grants"], problem.is_some());
    }
}

#[test]
fn a_change_that_no_agent_has_checked_yet_counts_no_agents() {
    let running = json!({"number": 1, "keys": ["/a"]}).to_string();
    let question =
        json!({"log": {"pairs": {"/muster/config/running": [running, 2]}, "revisions": {}}});
    let report = report(question.to_string().as_bytes(), NOW).unwrap();
    assert_eq!(
        report["changes"][0]["lines"],
        json!(["in progress, waiting for the agents", "/a"])
    );
}

#[test]
fn a_closed_route_names_its_container_and_is_listed_only_under_that_host() {
    let mut closed = route("a.test");
    let reason = "muster.route.alow: did you mean allow?";
    closed["options"] = json!({"auth": {"users": {}, "reason": reason}});
    let mut mistyped = record("wiki", 2, "up", &closed);
    mistyped.1["node"] = "n2".into();
    let pairs = [
        record("wiki", 1, "up", &route("a.test")),
        mistyped,
        front_end(json!({})),
    ];
    let report = ask(&pairs, "a.test/", &[]).unwrap();
    let problems = &report["route"]["problems"];
    assert_eq!(
        lines(problems, &["text", "hint"]),
        [
            "a.test is served only by the other instances: the route is closed by wiki-2 on n2: muster.route.alow: did you mean allow? \
          on n2, correct that label, policy or flag; `muster registrator lint wiki-2` there lists all"
        ]
    );
    assert_eq!(
        lines(&report["hosts"], &["name", "problems"]),
        [format!("n2 {problems}"), "n1 []".to_owned()]
    );
    let service = &report["services"]["rows"][0];
    assert_eq!(&service["problems"], problems);
    assert_eq!(
        lines(&service["instances"], &["container", "has_finding"]),
        ["wiki-1 false", "wiki-2 true"]
    );
}
