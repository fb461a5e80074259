//! A route whose owner has no instance, or that a setting closes, keeps its requests away from wider routes.

use std::net::SocketAddr;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::docker::{Engine, Spec};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, wait, web};

use super::{Fixture, MUSTER, echo};

/// Waits for a status, and fails if the wider route serves a request meanwhile.
#[track_caller]
pub(super) fn becomes(proxy: SocketAddr, host: &str, path: &str, status: u16) {
    wait::until(&format!("{status} for {host}{path}"), wait::LONG, || {
        let response = http::get_from(proxy, host, path)?;
        assert!(status == 200 || response.status != 200, "{response:?}");
        (response.status == status)
            .then_some(())
            .ok_or(format!("{response:?}"))
    });
}

fn a_restart_gives_503(proxy: &str) {
    let fixture = Fixture::start(proxy);
    let host = format!("held-{}.localhost", fixture.proxy.port());
    let start = |spec: Spec| web::start_with(&Engine::of_machine(), &spec);
    let api = start(
        Spec::web(&format!("api-{host}"))
            .label("muster.route", &format!("{host}/api"))
            .label("muster.route.strip", "true")
            .label(
                "muster.route.auth",
                "ann:$5$salt$kpa26zwgX83BPSR8d7w93OIXbFt/d3UOTZaAu5vsTM6",
            ),
    );
    becomes(fixture.proxy, &host, "/api/x", 401);
    let site = start(Spec::web(&host).label("muster.route", &host));
    fixture.answers(&host, "/", &site, "/");
    api.docker(&["kill"]);
    becomes(fixture.proxy, &host, "/api/x", 503);
    assert_eq!(
        fixture.get(&host, "/API/x").expect("a response").status,
        400
    );
    fixture.answers(&host, "/apix", &site, "/apix");
    fixture.prints(
        &["explain", &format!("{host}/api")],
        1,
        &["FAILED instances", "holds"],
    );
    fixture.prints(
        &["routes", &format!("{host}/api"), "--json"],
        0,
        &["\"ready\":false"],
    );
    api.docker(&["start"]);
    becomes(fixture.proxy, &host, "/api/x", 401);

    api.docker(&["kill"]);
    becomes(fixture.proxy, &host, "/api/x", 503);
    let lock = format!("/muster/routes/services/{host}/api");
    drop(api);
    fixture.prints(&["ctl", "get", &lock], 0, &["\"strip\":true}"]);
    fixture.prints(&["ctl", "del", &lock], 0, &[]);
    fixture.answers(&host, "/api/x", &site, "/api/x");
    fixture.stop();
}

#[test]
fn nginx_answers_503_while_the_only_instance_restarts() {
    a_restart_gives_503("nginx");
}

#[test]
fn haproxy_answers_503_while_the_only_instance_restarts() {
    a_restart_gives_503("haproxy");
}

fn a_protected_route_is_held_until_its_container_is_removed(proxy: &str) {
    let mut fixture = Fixture::start_with(proxy, None, &["--route-hold=6s".to_owned()]);
    let host = format!("kept-{}.localhost", fixture.proxy.port());
    let start = |spec: Spec| web::start_with(&Engine::of_machine(), &spec);
    let part = |name: &str| {
        Spec::web(&format!("{name}-{host}"))
            .label("muster.route", &format!("{host}/{name}"))
            .option(&format!("--name={name}-{host}"))
    };
    let protected = |name: &str| start(part(name).label("muster.route.allow", "192.0.2.1"));
    let [killed, paused, missed] = ["killed", "paused", "missed"].map(protected);
    let crashed = start(
        part("crashed")
            .label("muster.route.allow", "192.0.2.1")
            .option("--rm"),
    );
    let paths = ["/killed", "/paused", "/crashed", "/missed"];
    for path in paths {
        becomes(fixture.proxy, &host, path, 403);
    }
    let site = start(Spec::web(&host).label("muster.route", &host));
    let open = start(part("open"));
    // A stopped trial must not take that route while its owner is down.
    fixture.answers(&host, "/open", &open, "/open");
    let trial = Spec::web(&format!("trial-{host}")).label("muster.route", &format!("{host}/open"));
    let trial = start(trial.label("muster.route.allow", "192.0.2.1"));
    fixture.prints(
        &["routes", &host],
        0,
        &[&format!("service open-{host} had it before")],
    );
    trial.docker(&["kill"]);
    // The unprotected route shows when a hold that began later has ended.
    let outlast_hold = |fixture: &Fixture| {
        fixture.answers(&host, "/open", &open, "/open");
        open.docker(&["kill"]);
        fixture.answers(&host, "/open", &site, "/open");
        open.docker(&["start"]);
    };
    killed.docker(&["kill"]);
    paused.pause();
    // Only the end of a container that has been seen working is a crash.
    wait::until("the container to be expected", wait::LONG, || {
        let files = std::fs::read_dir(fixture.data.path()).unwrap().flatten();
        let mut lists =
            files.filter(|file| file.file_name().to_string_lossy().starts_with("expected-"));
        let list = lists
            .next()
            .and_then(|file| std::fs::read_to_string(file.path()).ok());
        let list = list.unwrap_or_default();
        list.contains(crashed.id()).then_some(()).ok_or(list)
    });
    let pid = crashed.inspect("{{.State.Pid}}").unwrap();
    let killer = std::process::Command::new("kill")
        .args(["-KILL", pid.trim()])
        .status();
    assert!(killer.unwrap().success());
    outlast_hold(&fixture);
    for path in &paths[..3] {
        becomes(fixture.proxy, &host, path, 503);
    }
    let texts = [
        &*format!("container killed-{host} exists"),
        &*format!("docker rm --force killed-{host}"),
    ];
    fixture.prints(&["routes", &host], 0, &texts);
    fixture.prints(&["explain", &format!("{host}/killed/x")], 1, &texts);
    fixture.prints(&["doctor"], 1, &texts);

    fixture.restart(|| missed.docker(&["kill"]));
    outlast_hold(&fixture);
    for path in paths {
        becomes(fixture.proxy, &host, path, 503);
    }
    let (name, dismissal) = (
        format!("crashed-{host}"),
        format!("run `muster drain crashed-{host}`"),
    );
    fixture.prints(&["routes", &host], 0, &[&dismissal]);
    fixture.prints(&["drain", &name], 0, &[]);
    killed.docker(&["rm"]);
    fixture.answers(&host, "/killed", &site, "/killed");
    fixture.answers(&host, "/crashed", &site, "/crashed");
    becomes(fixture.proxy, &host, "/missed", 503);

    // The trial protects the route while no other container has it.
    drop(open);
    fixture.prints(
        &[
            "ctl",
            "get",
            &format!("/muster/routes/services/{host}/open"),
        ],
        0,
        &["\"provisional\":true"],
    );
    // The wider route may answer between the end of the unprotected owner's hold and the proxy's next reload.
    wait::until("the trial's hold", wait::LONG, || {
        let status = fixture.get(&host, "/open")?.status;
        (status == 503).then_some(()).ok_or(status.to_string())
    });
    let recreated = start(part("open"));
    fixture.answers(&host, "/open", &recreated, "/open");
    fixture.stop();
}

#[test]
fn nginx_holds_a_protected_route_until_its_container_is_removed() {
    a_protected_route_is_held_until_its_container_is_removed("nginx");
}

#[test]
fn haproxy_holds_a_protected_route_until_its_container_is_removed() {
    a_protected_route_is_held_until_its_container_is_removed("haproxy");
}

#[test]
fn other_hosts_renew_the_locks_of_an_absent_hosts_protected_route_and_forward_auth() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let (engine, host) = (Engine::of_machine(), format!("away-{}.test", store.port()));
    let start = |node: &str, paths: &[&str]| {
        let routes: Vec<String> = paths.iter().map(|path| format!("{host}/{path}")).collect();
        Agent::registrator_at(MUSTER, &engine.address(), &store.endpoint(), node)
            .with(&["--route-hold=6s", "--routes", &routes.join(",")])
            .started()
    };
    let prefix = format!("/muster/routes/services/{host}");
    let locks = |expected: &str| {
        wait::until(expected, wait::LONG, || {
            let keys = store
                .client()
                .run(&["get", "--prefix", "--keys-only", &prefix]);
            let paths = keys.lines().filter_map(|key| key.strip_prefix(&prefix));
            let found: Vec<&str> = paths.filter(|path| !path.contains('#')).collect();
            (found.join(" ") == expected)
                .then_some(())
                .ok_or_else(|| keys.clone())
        });
    };
    let spec = |name: &str| {
        Spec::web(&format!("{name}-{host}")).label("muster.route", &format!("{host}/{name}"))
    };
    let specs = [
        spec("admin").label("muster.route.allow", "192.0.2.1"),
        spec("login"),
        spec("open"),
        spec("app").label(
            "muster.route.forward-auth",
            &format!("http://{host}/login/check"),
        ),
    ];
    let _containers = specs.map(|spec| web::start_with(&engine, &spec));
    let mut away = start("away", &["admin", "login", "open"]);
    let _other = start("other", &["app"]);
    locks("/admin /app /login /open");
    away.stop();
    locks("/admin /app /login");
}

#[test]
fn only_an_unprotected_route_falls_through_on_request() {
    let fixture = Fixture::start_with("nginx", None, &["--route-fall-through".to_owned()]);
    let host = format!("through-{}.localhost", fixture.proxy.port());
    let start = |spec: Spec| web::start_with(&Engine::of_machine(), &spec);
    let beta = || Spec::web(&format!("beta-{host}")).label("muster.route", &format!("{host}/beta"));
    let lock = format!("/muster/routes/services/{host}/beta");
    let site = start(Spec::web(&host).label("muster.route", &host));
    let open = start(beta());
    fixture.answers(&host, "/beta", &open, "/beta");
    fixture.prints(&["ctl", "get", &lock], 0, &["fall_through"]);
    open.docker(&["kill"]);
    fixture.answers(&host, "/beta", &site, "/beta");
    fixture.prints(&["ctl", "get", &lock], 0, &[&format!("beta-{host}")]);

    // The same service gets a protection while its lock is open.
    let guarded = start(beta().label("muster.route.allow", "127.0.0.1"));
    fixture.answers(&host, "/beta", &guarded, "/beta");
    fixture.prints(
        &["ctl", "get", &lock],
        0,
        &[&format!("beta-{host}\",\"held_by")],
    );
    guarded.docker(&["kill"]);
    becomes(fixture.proxy, &host, "/beta", 503);
    fixture.stop();
}

#[test]
fn a_protected_route_is_held_although_its_check_has_never_passed() {
    let fixture = Fixture::start("nginx");
    let host = format!("sick-{}.localhost", fixture.proxy.port());
    let start = |spec: Spec| web::start_with(&Engine::of_machine(), &spec);
    let sick = |name: &str| {
        Spec::web(&format!("{name}-{host}"))
            .label("muster.route", &format!("{host}/{name}"))
            .option("--health-cmd=false")
    };
    let _open = start(sick("open"));
    let _admin = start(sick("admin").label("muster.route.allow", "192.0.2.1"));
    becomes(fixture.proxy, &host, "/admin", 503);
    let site = start(Spec::web(&host).label("muster.route", &host));
    fixture.answers(&host, "/open", &site, "/open");
    becomes(fixture.proxy, &host, "/admin", 503);
    fixture.stop();
}

#[test]
fn a_protected_route_is_held_although_its_container_cannot_be_registered() {
    let fixture = Fixture::start("nginx");
    let host = format!("lost-{}.localhost", fixture.proxy.port());
    let start = |spec: Spec| web::start_with(&Engine::of_machine(), &spec);
    let part = |name: &str| {
        Spec::web(&format!("{name}-{host}")).label("muster.route", &format!("{host}/{name}"))
    };
    let protected = |name: &str| part(name).label("muster.route.allow", "127.0.0.1");
    let _open = start(part("open").label("muster.network", "missing"));
    let _network = start(protected("network").label("muster.network", "missing"));
    let named = start(protected("named").label("muster.name", "{{ missing }}"));
    for path in ["/network", "/named"] {
        becomes(fixture.proxy, &host, path, 503);
    }
    let site = start(Spec::web(&host).label("muster.route", &host));
    fixture.answers(&host, "/open", &site, "/open");
    becomes(fixture.proxy, &host, "/network", 503);

    drop(named);
    let corrected = start(protected("named"));
    fixture.answers(&host, "/named", &corrected, "/named");
    fixture.stop();
}

#[test]
fn a_custom_template_gets_the_hold_of_a_protected_route_without_asking() {
    let (store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    echo::register(&store.endpoint(), "site", 1, &["a.test/"]);
    let template = "{% for route in routes(enforces='internal') %}{{ route.path }}={{ route.serving }} {% endfor %}";
    confdir.add("routes", "/services", template, "");
    let mut confd = Agent::confd(MUSTER, confdir.path(), &store.endpoint()).started();
    confdir.becomes("routes", "/=1 ");
    for (path, lock) in [
        ("open", r#"{"service":"open"}"#),
        (
            "admin",
            r#"{"service":"admin","held_by":{"host":"h1","container":"admin-1"}}"#,
        ),
    ] {
        let key = format!("/muster/routes/services/a.test/{path}");
        let _ = store.client().run(&["put", &key, lock]);
    }
    confdir.becomes("routes", "/admin=0 /=1 ");
    confd.stop();
}

#[test]
fn a_front_end_that_may_not_read_the_locks_serves_and_names_the_grant() {
    let (store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    echo::register(
        &store.endpoint(),
        "site",
        echo::service("site"),
        &["a.test/"],
    );
    let ctl = |line: &str| drop(store.client().run(&line.split(' ').collect::<Vec<_>>()));
    for line in [
        r#"put /muster/routes/services/a.test/api {"service":"api"}"#,
        "role add confd",
        "role grant-permission confd read /services --prefix",
        "user add confd:secret",
        "user grant-role confd confd",
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
    ] {
        ctl(line);
    }
    let proxy = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let flags = [
        "--user",
        "confd:secret",
        "--proxy",
        "nginx",
        "--proxy-listen",
        &format!("{proxy},127.0.0.1:{}", port::free()),
    ];
    let mut confd = Agent::confd(MUSTER, confdir.path(), &store.endpoint())
        .with(&flags)
        .started();
    becomes(proxy, "a.test", "/api", 200);
    confd.process().wait_line(
        "grant-permission ROLE read /muster/certificates/served/ --prefix",
        wait::LONG,
    );
    confd.process().wait_line(
        "grant-permission ROLE read /muster/routes/ --prefix",
        wait::LONG,
    );
    ctl("--user root:secret role grant-permission confd read /muster/routes/ --prefix");
    wait::until("the held route", wait::LONG, || {
        match http::get_from(proxy, "a.test", "/api")? {
            response if response.status == 503 => Ok(()),
            response => Err(response.body),
        }
    });
    confd.stop();
}

#[test]
fn client_certificates_of_another_proxy_close_the_route_with_a_reason() {
    let flags = [
        "--labels=traefik,nginx-proxy,caddy",
        "--require-traefik-enable",
    ];
    let fixture = Fixture::start_with("nginx", None, &flags.map(str::to_owned));
    let host = |name: &str| format!("{name}-{}.localhost", fixture.proxy.port());
    let spec = |name: &str| Spec::web(&host(name));
    let router = |name: &str| {
        spec(name).label(
            "traefik.http.routers.a.rule",
            &format!("Host(`{}`)", host(name)),
        )
    };
    let verify = "com.github.nginx-proxy.nginx-proxy.ssl_verify_client";
    let caddy = spec("caddy")
        .label("caddy", &host("caddy"))
        .label("caddy.reverse_proxy", "{{upstreams 8080}}");
    let unlisted = web::start_with(&Engine::of_machine(), &router("unlisted"));
    for (name, spec, label, value) in [
        (
            "traefik",
            router("traefik").label("traefik.enable", "true"),
            "traefik.http.routers.a.tls.options",
            "mtls@file",
        ),
        (
            "caddy",
            caddy,
            "caddy.tls.client_auth.mode",
            "require_and_verify",
        ),
        (
            "np",
            spec("np").env("VIRTUAL_HOST", &host("np")),
            verify,
            "on",
        ),
    ] {
        let container = web::start_with(&Engine::of_machine(), &spec.label(label, value));
        becomes(fixture.proxy, &host(name), "/", 403);
        let reason = label
            .trim_start_matches("caddy.")
            .trim_start_matches("traefik.http.routers.a.");
        fixture.prints(&["routes", &host(name)], 0, &["(closed)", reason]);
        fixture.prints(&["explain", &host(name)], 1, &["FAILED auth", reason]);
        fixture.prints(
            &["registrator", "lint", container.id()],
            1,
            &["closes the route", reason],
        );
    }
    becomes(fixture.proxy, &host("unlisted"), "/", 404);
    fixture.prints(
        &["explain", unlisted.id()],
        1,
        &["--require-traefik-enable"],
    );
    fixture.stop();
}
