//! A worker's agents and commands work through the store's restrictions, and every other call is refused. The rules
//! themselves have tables in `up/fleet/src/worker/tests.rs`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use end_to_end::confdir::Confdir;
use end_to_end::docker::{Engine, Spec};
use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::{http, port, wait, web};
use serde_json::{Value, json};

use super::Host;
use super::commands::prints;

const SECRET: &str = "/muster/certificates/served/imported/a";

/// A host with a played engine.
struct Machine {
    host: Host,
    engine: FakeEngine,
}

impl Machine {
    fn new(name: &str, flags: &[&str]) -> Self {
        let (mut host, engine) = (Host::new(name).with(flags), FakeEngine::start());
        host.flags
            .push(format!("--docker-host={}", engine.address()));
        Self { host, engine }
    }

    fn member() -> Self {
        let mut member = Self::new("m", &["--without=confd"]);
        member
            .host
            .flags
            .push(format!("--ip={}", member.host.address));
        member.host.start();
        member
    }

    fn worker(&self, name: &str, limits: &[&str], flags: &[&str]) -> Self {
        let mut worker = Self::new(name, flags);
        worker
            .host
            .join(&self.host.invite(&[&["--worker"], limits].concat()));
        worker
    }

    /// Starts a container that publishes the ports 80 and 81. Only a port with a service name is registered.
    fn run(&self, digit: char, mut labels: Value) {
        let id = digit.to_string().repeat(64);
        let mut container = fake_engine::container(&id, &format!("c{digit}"), "172.17.0.2", None);
        if labels["SERVICE_81_NAME"].is_null() {
            labels["SERVICE_81_IGNORE"] = json!("true");
        }
        let published = |port: &str| json!([{"HostIp": "0.0.0.0", "HostPort": port}]);
        container["NetworkSettings"]["Ports"] =
            json!({"80/tcp": published("8080"), "81/tcp": published("8081")});
        container["Config"]["Labels"] = labels;
        self.engine.put(container);
        self.engine.emit_action("start", &id);
    }

    /// The keys below a prefix, with their revisions, values and leases.
    fn pairs(&self, prefix: &str) -> BTreeMap<String, Value> {
        let listed = self
            .host
            .try_run(&["ctl", "get", "--prefix", prefix, "-w", "json"]);
        let listed: Value = serde_json::from_str(&listed.expect("a listing")).expect("JSON");
        let pairs = listed["kvs"].as_array().into_iter().flatten();
        pairs
            .map(|pair| (decoded(&pair["key"]), pair.clone()))
            .collect()
    }

    #[track_caller]
    fn await_keys(&self, prefix: &str, expected: &[&str]) {
        wait::until(&format!("{expected:?} below {prefix}"), wait::LONG, || {
            let keys = Vec::from_iter(self.pairs(prefix).into_keys());
            let is_expected =
                |(key, start): (&String, &&str)| key[prefix.len()..].starts_with(*start);
            let is_equal =
                keys.len() == expected.len() && keys.iter().zip(expected).all(is_expected);
            is_equal.then_some(()).ok_or_else(|| format!("{keys:?}"))
        });
    }

    fn address(&self) -> SocketAddr {
        self.host.endpoint["http://".len()..]
            .parse()
            .expect("an address")
    }

    fn ask(&self, request: &str, body: &Value) -> http::Response {
        http::ask(self.address(), request, &body.to_string(), wait::LONG).expect("a response")
    }

    fn await_line(&mut self, text: &str) {
        self.host
            .process
            .as_mut()
            .expect("a running host")
            .wait_line(text, wait::LONG);
    }
}

fn encoded(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

fn decoded(value: &Value) -> String {
    let bytes = BASE64_STANDARD.decode(value.as_str().expect("text"));
    String::from_utf8(bytes.expect("base64")).expect("UTF-8")
}

fn shop() -> Value {
    json!({"SERVICE_80_NAME": "shop", "muster.route": "shop.test"})
}

#[test]
fn a_workers_agents_and_commands_work_without_warnings() {
    let member = Machine::member();
    member.host.put("/services-old", "private");
    member.run('a', shop());
    member.await_keys("/muster/routes/services/", &["shop.test/", "shop.test/#m"]);

    let confdir = Confdir::new();
    let template =
        r#"{% for one in services(name="shop", state="all") %}{{ one.node }} {% endfor %}"#;
    confdir.add("list", "/services", template, "");
    let dns = port::free();
    let flags = [
        format!("--confdir={}", confdir.path().display()),
        format!("--dns=127.0.0.1:{dns}"),
    ];
    let mut worker = member.worker("w", &[], &[&flags[0], &flags[1], "--route-hold=6s"]);
    worker.run('b', shop());
    worker.run(
        'c',
        json!({"SERVICE_80_NAME": "blog", "muster.route": "blog.test"}),
    );
    member.await_keys("/services/", &["blog/w-", "shop/m-", "shop/w-"]);
    let locks = [
        "blog.test/",
        "blog.test/#w",
        "shop.test/",
        "shop.test/#m",
        "shop.test/#w",
    ];
    member.await_keys("/muster/routes/services/", &locks);
    member.await_keys(
        "/muster/status/",
        &["confd/w/", "dns/w/", "registrator/m", "registrator/w"],
    );
    confdir.becomes("list", "m w ");
    wait::until("the worker's DNS", wait::LONG, || {
        let found = crate::dns::dig(&format!("@127.0.0.1 -p {dns} +short blog.muster.internal"));
        (found.trim() == worker.host.address.to_string())
            .then_some(())
            .ok_or(found)
    });

    for command in ["services", "routes", "agents", "hosts", "status"] {
        let shown = worker
            .host
            .try_run(&[command])
            .unwrap_or_else(|shown| shown);
        assert!(
            shown.lines().count() > 1 && !shown.contains("denied"),
            "{command}: {shown}"
        );
    }
    for path in ["/health", "/version", "/ui/"] {
        assert_eq!(
            http::get(worker.address(), path).unwrap().status,
            200,
            "{path}"
        );
    }
    let tree = worker
        .host
        .try_run(&["ctl", "get", "/services", "/services0"])
        .unwrap();
    assert!(tree.contains("blog") && !tree.contains("private"), "{tree}");
    // It keeps the lock of a service that it shares.
    let lock = &member.pairs("/muster/routes/services/")["/muster/routes/services/shop.test/"];
    let lease = format!("{:x}", lock["lease"].as_i64().unwrap());
    worker
        .host
        .try_run(&["ctl", "lease", "keep-alive", "--once", &lease])
        .unwrap();

    let engine = [
        format!("--docker-host={}", worker.engine.address()),
        format!("--endpoints={}", worker.host.endpoint),
    ];
    let drained =
        worker
            .host
            .try_run(&["drain", &"c".repeat(64), "--for=1h", &engine[0], &engine[1]]);
    assert!(drained.is_ok(), "{drained:?}");
    member.await_keys("/muster/overrides/", &["container/w/cc"]);
    for verb in ["drain", "undrain"] {
        let words = [verb, "service/shop", &engine[0], &engine[1]];
        let shown = prints(
            &worker.host,
            &words,
            &[1],
            &["worker w may not write", "hint: run this on a member"],
        );
        assert!(!shown.contains("grpc"), "{shown}");
    }
    let lines = worker.host.process.as_ref().unwrap().lines().join("\n");
    assert!(
        !lines.contains("denied") && !lines.contains("WARN"),
        "{lines}"
    );

    // A restart finds its leases again, and rewrites nothing.
    let before = member.pairs("/services/shop/");
    worker.host.stop();
    member.await_keys("/muster/status/", &["registrator/m"]);
    worker.host.start();
    member.await_keys(
        "/muster/status/",
        &["confd/w/", "dns/w/", "registrator/m", "registrator/w"],
    );
    assert_eq!(member.pairs("/services/shop/"), before);

    member.host.ask(&["hosts", "remove", "w"]);
    member.await_keys("/services/", &["shop/m-"]);
    member.await_keys("/muster/overrides/", &[]);
}

#[test]
fn a_refused_record_is_reported_and_stops_no_other() {
    let member = Machine::member();
    let limits = ["--routes=*.team.test", "--services=web,api"];
    let mut worker = member.worker("w", &limits, &["--without=confd"]);
    worker.run(
        'a',
        json!({"SERVICE_80_NAME": "api", "muster.route": "bank.test"}),
    );
    worker.await_line("allows routes and certificates only for *.team.test");
    worker.run(
        'b',
        json!({"SERVICE_80_NAME": "web", "SERVICE_81_NAME": "db"}),
    );
    worker.await_line("allows only the services web, api");
    worker.run(
        'c',
        json!({"SERVICE_80_NAME": "api", "muster.route": "api.team.test"}),
    );
    member.await_keys("/services/", &["api/w-c", "web/w-b"]);
    member.await_keys(
        "/muster/routes/services/",
        &["api.team.test/", "api.team.test/#w"],
    );

    worker.await_line("registrator: 2 instances registered");
    prints(
        &member.host,
        &["agents"],
        &[0],
        &["2 services, 2 instances"],
    );
    let engine = format!("--docker-host={}", member.engine.address());
    let texts = [
        "ca on w gets no requests",
        "only for *.team.test",
        "a new invitation",
    ];
    prints(
        &member.host,
        &["explain", "bank.test", &engine],
        &[1],
        &texts,
    );
    let engine = format!("--docker-host={}", worker.engine.address());
    let words = ["explain", &"b".repeat(64), "--node=w", &engine];
    prints(
        &worker.host,
        &words,
        &[1],
        &["allows only the services web, api"],
    );
}

#[test]
fn a_members_stopped_container_binds_a_workers_options_until_it_is_removed() {
    let member = Machine::member();
    let mut worker = member.worker("w", &[], &["--without=confd"]);
    member.run('a', shop());
    member.await_keys("/muster/routes/services/", &["shop.test/", "shop.test/#m"]);
    let id = "a".repeat(64);
    let mut stopped = fake_engine::container(&id, "ca", "172.17.0.2", None);
    stopped["State"]["Running"] = json!(false);
    stopped["State"]["Status"] = json!("exited");
    member.engine.put(stopped);
    member.engine.emit_action("die", &id);
    member.await_keys("/services/", &[]);

    let mut labels = shop();
    labels["muster.route.allow"] = json!("10.1.0.0/16");
    worker.run('b', labels);
    worker.await_line("same options as on host m, until its container there is removed");
    worker.run('c', shop());
    member.await_keys("/services/", &["shop/w-c"]);
    member.engine.emit_action("destroy", &id);
    member.await_keys("/services/", &["shop/w-b", "shop/w-c"]);
}

#[test]
fn a_worker_with_a_new_fleet_address_registers_its_ports_there_at_the_first_start() {
    let member = Machine::member();
    let mut worker = member.worker("w", &[], &["--without=confd"]);
    worker.run('a', shop());
    member.await_keys("/services/", &["shop/w-"]);
    worker.host.stop();
    worker.host.address = super::host::free_address();
    worker.host.start();
    prints(
        &member.host,
        &["services"],
        &[0],
        &[&format!("{}:8080", worker.host.address)],
    );
}

#[test]
fn forbidden_calls_are_refused_and_change_nothing() {
    let member = Machine::member();
    let [worker, other] = ["w", "x"].map(|name| member.worker(name, &[], &["--without=confd"]));
    member.host.put(SECRET, "private");
    member.run('a', shop());
    other.run(
        'b',
        json!({"SERVICE_80_NAME": "blog", "muster.route": "blog.test"}),
    );
    worker.run('c', json!({"SERVICE_80_NAME": "own"}));
    member.await_keys("/services/", &["blog/x-", "own/w-", "shop/m-"]);
    member.await_keys(
        "/muster/routes/services/",
        &["blog.test/", "blog.test/#x", "shop.test/", "shop.test/#m"],
    );
    let state = || {
        let mut all = member.pairs("/");
        all.retain(|key, _| !key.contains("/status/"));
        all
    };
    let before = state();
    let pair = |prefix: &str| {
        before
            .iter()
            .find(|(key, _)| key.starts_with(prefix))
            .unwrap()
    };
    let (own_key, own) = pair("/services/own/");
    let (own_lease, own_value) = (own["lease"].as_i64().unwrap(), decoded(&own["value"]));

    let refused = |words: &[&str], path: &str, body: Value| {
        let shown = worker
            .host
            .try_run(&[&["ctl"], words].concat())
            .unwrap_or_else(|shown| shown);
        assert!(
            shown.contains("permission denied: ") && !shown.contains("private"),
            "{words:?}: {shown}"
        );
        let response = worker.ask(&format!("POST /v3/{path}"), &body);
        assert!(
            response.body.contains("permission denied: "),
            "{path} {body}: {response:?}"
        );
    };
    let put = |key: &str, value: &str, lease: i64| {
        let body =
            json!({"key": encoded(key), "value": encoded(value), "lease": lease.to_string()});
        refused(
            &["put", &format!("--lease={lease:x}"), key, value],
            "kv/put",
            body,
        );
    };
    for prefix in [
        "/services/shop/",
        "/services/blog/",
        "/muster/routes/services/s",
        "/muster/routes/services/b",
        "/muster/agents/x",
    ] {
        let (key, pair) = pair(prefix);
        put(key, &decoded(&pair["value"]), own_lease);
        refused(
            &["del", key],
            "kv/deleterange",
            json!({"key": encoded(key)}),
        );
        let lease = pair["lease"].as_i64().unwrap();
        put(own_key, &own_value, lease);
        let id = format!("{lease:x}");
        let body = json!({"ID": lease.to_string()});
        refused(&["lease", "revoke", &id], "lease/revoke", body.clone());
        refused(
            &["lease", "keep-alive", "--once", &id],
            "lease/keepalive",
            body,
        );
    }
    for address in [
        member.host.address,
        other.host.address,
        [127, 0, 0, 1].into(),
    ] {
        put(
            own_key,
            &own_value.replace(&worker.host.address.to_string(), &address.to_string()),
            own_lease,
        );
    }
    put(own_key, &own_value, 0);
    for key in ["/muster/overrides/node/m", "/muster/fleet/hosts/w", "/app"] {
        put(key, "{}", own_lease);
    }
    let all = json!({"key": encoded("/services/"), "range_end": encoded("/services0")});
    refused(&["del", "--prefix", "/services/"], "kv/deleterange", all);

    let secret = json!({"key": encoded(SECRET)});
    let wide = json!({"key": encoded("/muster/"), "range_end": encoded("/muster0")});
    refused(&["get", SECRET], "kv/range", secret.clone());
    refused(&["get", "--prefix", "/muster/"], "kv/range", wide);
    refused(
        &["del", "--prev-kv", SECRET],
        "kv/deleterange",
        secret.clone(),
    );
    refused(
        &["compaction", "2"],
        "kv/compaction",
        json!({"revision": 2}),
    );
    refused(&["endpoint", "hashkv"], "maintenance/hashkv", json!({}));
    refused(&["defrag"], "maintenance/defragment", json!({}));
    refused(
        &["member", "remove", "1"],
        "cluster/member/remove",
        json!({"ID": 1}),
    );
    refused(
        &["role", "add", "root"],
        "auth/role/add",
        json!({"name": "root"}),
    );
    let file = worker.host.data().join("snapshot");
    refused(
        &["snapshot", "save", file.to_str().unwrap()],
        "maintenance/snapshot",
        json!({}),
    );
    let read = json!([{"request_range": secret}]);
    for (request, body) in [
        (
            "POST /v3/kv/txn",
            json!({"compare": [{"key": encoded(SECRET), "target": "VALUE", "value": ""}]}),
        ),
        ("POST /v3/kv/txn", json!({"failure": read})),
        (
            "POST /v3/kv/txn",
            json!({"success": [{"request_txn": {"success": read}}]}),
        ),
        (
            "POST /v3/kv/txn",
            json!({"failure": [{"request_delete_range": secret}]}),
        ),
        (
            "POST /v3/maintenance/alarm",
            json!({"action": "ACTIVATE", "alarm": "NOSPACE"}),
        ),
        (
            "POST /v3/lock/lock",
            json!({"name": encoded("/services/a")}),
        ),
        (
            "POST /v3/election/leader",
            json!({"name": encoded("/muster/certificates")}),
        ),
        ("GET /debug/vars", json!({})),
    ] {
        let response = worker.ask(request, &body);
        assert_eq!(response.status, 403, "{request} {body}: {response:?}");
    }
    assert_ne!(
        worker
            .ask(&format!("GET /v2/keys{SECRET}"), &json!({}))
            .status,
        200
    );
    let watched = worker.host.try_run(&["ctl", "watch", "--rev=1", SECRET]);
    assert!(
        watched
            .as_ref()
            .is_err_and(|shown| shown.contains("permission denied: ")),
        "{watched:?}"
    );
    assert_eq!(state(), before);

    // A lease's keys are listed only within the catalogue.
    let lease = pair("/muster/agents/m").1["lease"].as_i64().unwrap();
    let id = format!("{lease:x}");
    member
        .host
        .try_run(&["ctl", "put", "--lease", &id, "/private", "1"])
        .unwrap();
    let keys = worker
        .host
        .try_run(&["ctl", "lease", "timetolive", "--keys", &id])
        .unwrap();
    assert!(
        keys.contains("/services/shop/") && !keys.contains("private"),
        "{keys}"
    );
}

#[test]
fn a_members_front_end_serves_a_workers_container() {
    let front = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let mut member = Machine::new("m", &["--proxy=nginx", &format!("--proxy-listen={front}")]);
    member.host.start();
    // Other tests' containers are on the same engine, and outside these limits.
    let engine = Engine::of_machine();
    let service = format!("worker-{}", front.port());
    let route = format!("{service}.test");
    let _container = web::start_with(&engine, &Spec::web(&service).label("muster.route", &route));
    let mut worker = Host::new("w").with(&["--proxy=nginx"]);
    worker.join(&member.host.invite(&["--worker", "--services", &service]));
    wait::until("the container's response", wait::LONG, || {
        let response = http::get_from(front, &route, "/")?;
        (response.status == 200).then_some(()).ok_or(response.body)
    });
    member.await_keys(
        "/muster/status/",
        &["confd/m/", "registrator/m", "registrator/w"],
    );
    for words in [&["routes"][..], &["routes", "--json"]] {
        let shown = prints(&member.host, words, &[0], &["m/proxy"]);
        assert!(
            !shown.contains("w/proxy") && !shown.contains("skipped"),
            "{shown}"
        );
    }
    worker.stop();
    member.host.stop();
}
