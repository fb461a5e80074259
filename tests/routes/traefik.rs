//! A real Traefik serves claimed routes: from the keys of the layout `traefik`, and from the file of the shipped template.

use std::net::SocketAddr;
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::docker::{Engine, Spec};
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, programs, wait, web};

use super::MUSTER;

/// A store, a registrator and confd, and one Traefik for each provider: first etcd, then the file.
struct Fixture {
    engine: Engine,
    /// The addresses of the entry points `web` and `vpn`.
    proxies: [[SocketAddr; 2]; 2],
    traefiks: [Process; 2],
    _agents: (Agent, Agent, Store, Confdir),
}

impl Fixture {
    /// Containers may claim the hosts below `domain`. The Traefik that reads etcd has the middleware `nobody@file`.
    fn start(domain: &str) -> Self {
        let (store, engine, confdir) = (
            Store::start(StoreKind::Muster(MUSTER.into())),
            Engine::of_machine(),
            Confdir::new(),
        );
        let hosts = format!("*.{domain}");
        let registrator = Agent::registrator(MUSTER, &engine, &store.endpoint())
            .with(&["--layout", "native,traefik", "--routes", &hosts])
            .with(&super::ALL_LABELS)
            .started();
        wait::until("the layout's permanent key", wait::LONG, || {
            let value = store.client().value("traefik/muster")?;
            value.ok_or_else(String::new)
        });
        let file = confdir.path().join("dynamic.yaml");
        confdir.write("dynamic.yaml", "");
        confdir.write(
            "own.yaml",
            "http: {middlewares: {nobody: {ipAllowList: {sourceRange: [192.0.2.1]}}}}",
        );
        confdir.write(
            "templates/traefik.tera",
            include_str!("../../templates/traefik/traefik.yaml.tera"),
        );
        let resource = format!(
            "src: traefik.tera\ndest: {}\nkeys: [/services]\noutput_format: yaml\nvars: {{routes: []}}\n",
            file.display()
        );
        confdir.write("conf.d/traefik.yaml", &resource);
        let confd = Agent::confd(MUSTER, confdir.path(), &store.endpoint()).started();
        let free = |()| SocketAddr::from(([127, 0, 0, 1], port::free()));
        let proxies = [[(); 2]; 2].map(|points| points.map(free));
        let etcd = format!("--providers.etcd.endpoints=127.0.0.1:{}", store.port());
        let providers = [
            (proxies[0], confdir.path().join("own.yaml"), Some(etcd)),
            (proxies[1], file, None),
        ];
        let traefiks = providers.map(|([web, vpn], file, etcd)| {
            let mut command = Command::new(programs::peer("traefik/bin/traefik"));
            command.args(etcd).args([
                "--global.checknewversion=false",
                "--log.level=DEBUG",
                "--log.nocolor",
                "--providers.providersthrottleduration=100ms",
                &format!("--providers.file.filename={}", file.display()),
                &format!("--entrypoints.web.address={web}"),
                &format!("--entrypoints.vpn.address={vpn}"),
            ]);
            Process::spawn("traefik", &mut command)
        });
        Self {
            engine,
            proxies,
            traefiks,
            _agents: (registrator, confd, store, confdir),
        }
    }
}

/// Waits until a request with these header lines gets `status`.
#[track_caller]
fn gets(proxy: SocketAddr, address: &str, headers: &str, status: u16) -> http::Response {
    let (host, path) = address.split_at(address.find('/').expect("a path"));
    let text = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{headers}Connection: close\r\n\r\n");
    wait::until(
        &format!("{status} for {address}"),
        wait::LONG,
        || match http::request(proxy, &text)? {
            response if response.status == status => Ok(response),
            response => Err(format!("{} {}", response.status, response.body)),
        },
    )
}

#[test]
fn both_providers_serve_routes() {
    let fixture = Fixture::start("traefik.test");
    let proxies = fixture.proxies.map(|[web, _]| web);
    let api = Spec::web("api")
        .label("muster.route", "shop.traefik.test/api")
        .label("muster.route.strip", "true")
        .label("muster.route.timeout", "9s")
        .label("muster.route.body-max", "1k")
        .label("muster.route.response-header.X-Team", "a; 'b', c")
        .label("muster.route.response-header.X-Instance", "");
    let rest = Spec::web("rest").label("muster.route", "*.traefik.test");
    let containers = [&api, &api, &rest].map(|spec| web::start_with(&fixture.engine, spec));
    let answers = |path: &str, expected: &str| {
        proxies.map(|address| {
            wait::until(expected, wait::LONG, || {
                match http::get_from(address, "shop.traefik.test", path)? {
                    response if response.body.trim() == expected => Ok(response),
                    response => Err(response.body),
                }
            })
        })
    };
    for container in &containers[..2] {
        for response in answers("/api/x", &format!("{} answers /x", container.short_id())) {
            assert_eq!(
                (response.header("x-team"), response.header("x-instance")),
                (Some("a; 'b', c"), None)
            );
        }
    }
    let [first, second, rest] = containers;
    answers("/apix", &format!("{} answers /apix", rest.short_id()));
    drop((first, second));
    // The template holds the route; the layout's keys end with the instances.
    for (address, status) in proxies.into_iter().zip([200, 503]) {
        wait::until("the route without instances", wait::LONG, || {
            let response = http::get_from(address, "shop.traefik.test", "/api/x")?;
            let is_wider = response.body.starts_with(rest.short_id());
            match response.status == status && is_wider == (status == 200) {
                true => Ok(()),
                false => Err(response.body),
            }
        });
    }

    let site = super::auth::Site::start("auth.traefik.test");
    for address in proxies {
        site.is_served_by(address, &["bcrypt", "apr1", "sha1"], 401);
    }
}

#[test]
fn the_layout_passes_on_what_traefik_can_resolve() {
    let mut fixture = Fixture::start("passed.test");
    // No route exists yet.
    fixture.traefiks[0].wait_line("providerName=etcd", wait::LONG);
    let router = |name: &str, settings: &[(&str, &str)]| {
        let label = |setting: &str| format!("traefik.http.routers.{name}.{setting}");
        let spec = Spec::web(name).label(&label("rule"), &format!("Host(`{name}.passed.test`)"));
        let spec = settings.iter().fold(spec, |spec, (setting, value)| {
            spec.label(&label(setting), value)
        });
        web::start_with(&fixture.engine, &spec)
    };
    let _containers = [
        router("secure", &[("tls.certresolver", "acme")]),
        router("private", &[("entrypoints", "vpn")]),
        router("guarded", &[("middlewares", "nobody@file")]),
    ];
    let [[web, vpn], [template, _]] = fixture.proxies;
    gets(web, "guarded.passed.test/", "", 403);
    gets(template, "guarded.passed.test/", "", 401);
    gets(vpn, "private.passed.test/", "", 200);
    gets(web, "private.passed.test/", "", 404);
    fixture.traefiks[0].wait_line("certificateResolver=acme", wait::LONG);
    gets(web, "secure.passed.test/", "", 404);
    let log = fixture.traefiks[0].lines().concat();
    assert!(!log.contains("retrying in"), "{log}");
}

#[test]
fn both_providers_apply_the_options_of_a_route() {
    let fixture = Fixture::start("options.test");
    let start = |route: &str, options: &[(&str, &str)]| {
        let name = route.split('.').next().expect("a host");
        let spec = Spec::web(name).label("muster.route", route);
        let spec = options.iter().fold(spec, |spec, (option, value)| {
            spec.label(&format!("muster.route.{option}"), value)
        });
        web::start_with(&fixture.engine, &spec)
    };
    // Nothing listens on the second address.
    let (_login, port) = web::process("login");
    let logins = [port, port::free()].map(|port| format!("http://127.0.0.1:{port}/verify"));
    let sticky = [("sticky", "id"), ("compress", "true")];
    let containers = [
        start("sticky.options.test", &sticky),
        start("sticky.options.test", &sticky),
        start("near.options.test", &[("allow", "10.0.0.0/8,127.0.0.1")]),
        start("far.options.test", &[("allow", "10.0.0.0/8,192.0.2.1")]),
        start("known.options.test", &[("forward-auth", &logins[0])]),
        start("lost.options.test", &[("forward-auth", &logins[1])]),
        start("slow.options.test", &[("rate-limit", "1/h")]),
        start(
            "old.options.test/a/",
            &[("redirect", "https://new.test/b/*")],
        ),
    ];
    for [proxy, _] in fixture.proxies {
        for (name, status) in [
            ("near", 200),
            ("far", 403),
            ("known", 200),
            ("lost", 500),
            ("slow", 429),
        ] {
            gets(proxy, &format!("{name}.options.test/"), "", status);
        }
        let moved = gets(proxy, "old.options.test/a/x?y=1", "", 302);
        assert_eq!(moved.header("location"), Some("https://new.test/b/x?y=1"));
        gets(proxy, "old.options.test/%61/x", "", 302);
        let ask = |headers: &str| gets(proxy, "sticky.options.test/", headers, 200);
        for container in &containers[..2] {
            let first = wait::until("an answer from each instance", wait::LONG, || {
                match ask("") {
                    response if response.body.starts_with(container.short_id()) => Ok(response),
                    response => Err(response.body),
                }
            });
            let cookie = first.header("set-cookie").expect("a cookie");
            let cookie = format!("Cookie: {}\r\n", cookie.split(';').next().unwrap());
            assert!(cookie.starts_with("Cookie: id="), "{cookie}");
            assert!((0..4).all(|_| ask(&cookie).body == first.body));
        }
        // The answer repeats the path, and Traefik compresses from 1 KiB.
        let long = format!("sticky.options.test/{}", "x".repeat(2000));
        let packed = gets(proxy, &long, "Accept-Encoding: gzip\r\n", 200);
        assert_eq!(packed.header("content-encoding"), Some("gzip"));
    }
}
